//! A status watch that survives the loss of its server, by sending the query to another one.
//!
//! The watch runs in a task of its own. So callers can stop waiting for an answer at any time, for example to update a
//! progress display, without interrupting a reconnection. Start at [`StatusWatch::next`].

use std::time::{Duration, Instant};

use proto::{
    reason::reason,
    v1::{self, Reason},
};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Code, Status, Streaming};

use crate::{connect::Client, error::Error, query::StatusQuery, status::ClusterStatus};

/// How long reconnecting may take: enough for the restart of a host.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Shorter interruptions are not reported to the user.
const REPORT_WAITS_AFTER: Duration = Duration::from_secs(2);
/// The pause of a stream after which its server is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the watch when it is dropped.
#[derive(Debug)]
pub struct StatusWatch {
    answers: mpsc::Receiver<Result<v1::StatusResponse, Status>>,
    _task: JoinSet<()>,
}

impl StatusWatch {
    /// Starts a watch. Any error before the first answer ends it.
    pub fn new(client: &Client, query: &StatusQuery) -> StatusWatch {
        StatusWatch::start(client, query, None)
    }

    /// Starts a watch after another request has succeeded. Connection errors are retried from the start.
    pub fn after_change(client: &Client, query: &StatusQuery) -> StatusWatch {
        StatusWatch::start(client, query, Some(Instant::now()))
    }

    fn start(client: &Client, query: &StatusQuery, last_answer_at: Option<Instant>) -> StatusWatch {
        let (send, answers) = mpsc::channel(1);
        let subscriber =
            Subscriber { client: client.clone(), request: query.request(), send, last_answer_at };
        StatusWatch { answers, _task: JoinSet::from_iter([subscriber.run()]) }
    }

    /// Returns the next status, initially and after each change. Fails if no server has answered for
    /// [`RECONNECT_TIMEOUT`], or if a server refuses the query.
    ///
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<ClusterStatus, Error> {
        match self.answers.recv().await {
            Some(Ok(answer)) => ClusterStatus::read(answer),
            Some(Err(status)) => Err(status.into()),
            None => Err(Error::new("the watch has ended")),
        }
    }
}

struct Subscriber {
    client: Client,
    request: v1::StatusRequest,
    send: mpsc::Sender<Result<v1::StatusResponse, Status>>,
    /// The time of the last known answer; `None` before the first one.
    last_answer_at: Option<Instant>,
}

impl Subscriber {
    /// Runs until a server refuses the query, reconnecting takes too long, or the receiver is dropped.
    async fn run(mut self) {
        let mut is_reported = false;
        loop {
            let last_answer_before = self.last_answer_at;
            let status = match self.forward_answers().await {
                Ok(()) => return,
                Err(status) => status,
            };
            is_reported &= self.last_answer_at == last_answer_before;
            let silent_for = self.last_answer_at.map(|last_answer_at| last_answer_at.elapsed());
            match silent_for.filter(|_| is_transient(&status)) {
                Some(silent_for) if silent_for < RECONNECT_TIMEOUT => {
                    if silent_for > REPORT_WAITS_AFTER && !is_reported {
                        let why = status.message();
                        (self.client.channel.on_wait)(&format!(
                            "waiting up to {} s for a server: {why}",
                            RECONNECT_TIMEOUT.as_secs()
                        ));
                        is_reported = true;
                    }
                }
                Some(_) | None => {
                    // Fails only if the receiver was dropped.
                    let _ = self.send.send(Err(status)).await;
                    return;
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Forwards answers to the receiver. Returns an error when the stream breaks, and `Ok` when the receiver was
    /// dropped.
    async fn forward_answers(&mut self) -> Result<(), Status> {
        let mut answers = self.client.watch(self.request.clone()).await?.into_inner();
        let ended = || Status::unavailable("the server ended the watch");
        let mut answer = answers.message().await?.ok_or_else(ended)?;
        loop {
            if self.send.send(Ok(answer)).await.is_err() {
                return Ok(());
            }
            let next = next_message(&self.client, &mut answers).await;
            // The connection was alive until now, even if nothing has changed for a long time.
            self.last_answer_at = Some(Instant::now());
            answer = next?.ok_or_else(ended)?;
        }
    }
}

/// Returns the next message of a stream that can be opened again. Fails with a transient error if its server is silent
/// while another one answers, which the connection would show only after half a minute.
///
/// Cancel safe.
pub async fn next_message<T>(client: &Client, stream: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let pool = &client.channel.pool;
    let server = pool.current_server();
    let switched = async {
        while pool.current_server() == server {
            tokio::time::sleep(PROBE_INTERVAL).await;
            // The request is hedged, so the pool switches to a server that answers. The answer does not matter.
            let _ = client.clone().get_version(v1::GetVersionRequest {}).await;
        }
    };
    tokio::select! {
        biased;
        message = stream.message() => message,
        () = switched, if pool.has_several() => Err(Status::unavailable("the server does not answer")),
    }
}

/// Whether the same query may succeed on a retry. Queries change nothing, so only refusals are final.
pub fn is_transient(status: &Status) -> bool {
    match reason(status) {
        Some(Reason::NoLeader | Reason::OutcomeUnknown | Reason::NodeSilent | Reason::Overloaded) => true,
        Some(_) => false,
        // A follower ends a forwarded stream with `Internal` if the connection to the leader breaks.
        None => matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal),
    }
}

#[cfg(test)]
mod tests {
    use proto::reason::refuse;

    use super::*;

    #[test]
    fn retries_after_a_lost_connection_but_not_after_a_refusal() {
        for status in [
            Status::internal("h2 protocol error: error reading a body from connection"),
            Status::unavailable("connection refused"),
            Status::unknown("transport error"),
            refuse(Reason::NoLeader, "no leader"),
            refuse(Reason::OutcomeUnknown, "the server is shutting down"),
        ] {
            assert!(is_transient(&status), "{status:?}");
        }
        for status in [
            Status::permission_denied("the token was revoked"),
            Status::unauthenticated("no token"),
            refuse(Reason::Invalid, "not a name"),
            refuse(Reason::NotFound, "no such service"),
        ] {
            assert!(!is_transient(&status), "{status:?}");
        }
    }
}

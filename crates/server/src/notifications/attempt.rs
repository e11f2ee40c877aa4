//! One attempt to deliver a message, the meaning of its result, and the pause before the next one.
//!
//! Reasons are stored, logged and listed. So they contain no part of the address, not even its host. They also lack
//! the body of an answer, which may be private, and may differ each time.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use backoff::Backoff;
use bytes::Bytes;
use hyper::{Response, StatusCode, header::RETRY_AFTER};
use model::{Notification, Reach, Receiver, ReceiverFormat};
use registry::{ConnectError, Problem, Timeouts};
use store::State;

use super::{formats, text};
use crate::{clock, receivers::reach};

/// The limit for a whole attempt. The Standard Webhooks specification recommends 15 to 30 seconds.
const DEADLINE: Duration = Duration::from_secs(15);
/// The limit of a response, which may be a whole web page.
const MAX_BODY_BYTES: usize = 1 << 20;
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// The body of the answer, if it may be quoted.
    pub(super) body: Option<String>,
    pub(super) cause: Cause,
}

impl Failure {
    fn new(cause: Cause, reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), body: None, cause }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Some(body) => write!(f, "{} (its answer: {body})", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The receiver is down or busy. It may state a pause.
    Unavailable(Option<Duration>),
    /// The address or a credential is wrong, so no message will pass.
    Refused,
    /// The receiver does not accept this message. It may accept others.
    Rejected,
}

impl Cause {
    /// Returns the pause after this number of consecutive failures. Only the receiver can ask for more than `limit`.
    pub(super) fn pause(self, failures: u32, limit: Duration) -> Duration {
        let doubled = |first: u64| Backoff::new(Duration::from_secs(first), limit).pause_after(failures);
        match self {
            Cause::Unavailable(stated) => doubled(1).min(HOUR / 12).max(stated.unwrap_or_default().min(HOUR)),
            // A reverse proxy also answers 404 for the moment in which its application restarts.
            Cause::Refused | Cause::Rejected => doubled(10).min(HOUR),
        }
    }
}

/// Returns the answer of the receiver in words. Follows no redirects.
pub(super) async fn attempt(
    state: State,
    receiver: &Receiver,
    message: &Notification,
) -> Result<String, Failure> {
    let refused = |reason: String| Failure::new(Cause::Refused, reason);
    let request =
        formats::request(receiver, message, clock::wall()).map_err(|invalid| refused(invalid.to_string()))?;
    let http = reach::client(&state, receiver, Timeouts::default()).map_err(refused)?;
    drop(state);
    match tokio::time::timeout(DEADLINE, http.send(request, MAX_BODY_BYTES)).await {
        Ok(Ok(response)) => judge(receiver, &response, SystemTime::now()),
        Ok(Err(problem)) => Err(unanswered(&problem)),
        Err(_) => Err(Failure::new(
            Cause::Unavailable(None),
            format!("it did not answer within {} s", DEADLINE.as_secs()),
        )),
    }
}

fn judge(receiver: &Receiver, response: &Response<Bytes>, now: SystemTime) -> Result<String, Failure> {
    let (status, body) = (response.status(), quotable(receiver, response.body()));
    if status.is_success() {
        return Ok(body.map_or_else(|| status.to_string(), |body| format!("{status}: {body}")));
    }
    let stated = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    // Discord may state fractions of a second.
    let seconds = stated.and_then(|value| Duration::try_from_secs_f64(value.parse().ok()?).ok());
    let stated = seconds.or_else(|| registry::parse_retry_after(stated?, now));
    let (cause, advice) = match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => (Cause::Unavailable(stated), ""),
        _ if status.is_server_error() => (Cause::Unavailable(stated), ""),
        StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => {
            (Cause::Rejected, "; check that the format and the secret are those that it expects")
        }
        _ if status.is_redirection() => {
            (Cause::Refused, "; redirects are not followed, so declare the final address")
        }
        _ => (Cause::Refused, "; check its address and credentials, and declare it again"),
    };
    Err(Failure { reason: format!("it answered {status}{advice}"), body, cause })
}

/// Returns the body of a response, unless it repeats any word of the address or of a secret, as error pages often do.
fn quotable(receiver: &Receiver, body: &[u8]) -> Option<String> {
    const MAX_QUOTED_BYTES: usize = 200;
    let secret = match &receiver.format {
        ReceiverFormat::Webhook { signing_secret } => Some(signing_secret),
        ReceiverFormat::Ntfy { token } => token.as_ref(),
        ReceiverFormat::Slack | ReceiverFormat::Discord | ReceiverFormat::Ping { .. } => None,
    };
    let body = std::str::from_utf8(body).ok().filter(|body| body.len() <= MAX_QUOTED_BYTES)?;
    let quoted = text::one_line(body, MAX_QUOTED_BYTES);
    let lower = quoted.to_lowercase();
    let secrets = [Some(&receiver.address), secret].into_iter().flatten();
    let mut words = secrets.flat_map(|secret| secret.0.split(|c: char| !c.is_ascii_alphanumeric()));
    let is_secret = words.any(|word| word.len() > 2 && lower.contains(&word.to_lowercase()));
    (receiver.reach == Reach::Anywhere && !is_secret && !quoted.is_empty()).then_some(quoted)
}

/// Describes a request without a response. The texts of the crate `registry` name the host, and options of agents.
fn unanswered(problem: &Problem) -> Failure {
    let unavailable = |reason: &str| Failure::new(Cause::Unavailable(None), reason);
    let refused = |reason: &str| Failure::new(Cause::Refused, reason);
    let Problem::Connect { source, .. } = problem else {
        return unavailable("the connection ended without a complete answer");
    };
    match &**source {
        ConnectError::Timeout(_) => unavailable("its host does not answer"),
        ConnectError::Tcp { source, .. } => {
            let first: &dyn std::error::Error = &**source;
            let causes = std::iter::successors(Some(first), |error| error.source());
            let cause = causes.filter_map(|error| error.downcast_ref::<std::io::Error>()).last();
            match cause {
                Some(cause) => unavailable(&format!("it cannot be reached: {cause}")),
                None => unavailable("it cannot be reached"),
            }
        }
        ConnectError::ProxyRefused { .. } | ConnectError::ProxyClosed { .. } => {
            unavailable("the HTTP proxy of the leader does not connect to it")
        }
        ConnectError::Handshake(_) => unavailable("the TLS handshake failed"),
        ConnectError::HostName(_) => refused("its address has no valid host name"),
        ConnectError::Certificate(_) => {
            refused("its certificate is not accepted; for a private CA, use `wharf notify add --ca FILE`")
        }
        ConnectError::NotTls => refused("it does not speak TLS; if it serves plain HTTP, use http://"),
        ConnectError::LinkLocal(_) => refused("its address is link-local, which needs HTTPS"),
        ConnectError::Forbidden(_) => refused(
            "its address is private or belongs to the cluster; only an administrator of the whole cluster can add such a \
             receiver",
        ),
    }
}

#[cfg(test)]
mod tests {
    use model::{DeliveryFailure, Outbox, Timestamp};

    use super::*;
    use crate::notifications::examples::receiver;

    fn answer(receiver: &Receiver, status: u16, pause: &str, body: &'static str) -> Result<String, Failure> {
        let response = Response::builder().status(status).header(RETRY_AFTER, pause);
        judge(receiver, &response.body(Bytes::from(body)).unwrap(), SystemTime::UNIX_EPOCH)
    }

    #[test]
    fn the_status_decides_whether_and_when_a_message_is_retried() {
        let seconds = |seconds| Some(Cause::Unavailable(Some(Duration::from_secs_f64(seconds))));
        for (status, pause, expected) in [
            (204, "", None),
            (429, "30", seconds(30.0)),
            (429, "1.5", seconds(1.5)),
            (503, "Thu, 01 Jan 1970 00:02:00 GMT", seconds(120.0)),
            (429, "-1e400", Some(Cause::Unavailable(None))),
            (500, "", Some(Cause::Unavailable(None))),
            (400, "", Some(Cause::Rejected)),
            (302, "", Some(Cause::Refused)),
            (410, "", Some(Cause::Refused)),
        ] {
            let failure = answer(&receiver(ReceiverFormat::Slack), status, pause, "").err();
            assert_eq!(failure.map(|failure| failure.cause), expected, "{status} {pause}");
        }
    }

    #[test]
    fn pauses_grow_up_to_a_limit_and_honour_the_receiver() {
        let pauses =
            |cause: Cause| [1, 2, 5, u32::MAX].map(|failures| cause.pause(failures, Duration::MAX).as_secs());
        assert_eq!(pauses(Cause::Unavailable(None)), [1, 2, 16, 300]);
        assert_eq!(pauses(Cause::Unavailable(Some(Duration::from_secs(9)))), [9, 9, 16, 300]);
        assert_eq!(pauses(Cause::Unavailable(Some(Duration::MAX))), [3_600; 4]);
        assert_eq!(pauses(Cause::Refused), [10, 20, 160, 3_600]);
        let of_ping = |stated| Cause::Unavailable(Some(Duration::from_secs(stated))).pause(99, HOUR / 60);
        assert_eq!([1, 90].map(|stated| of_ping(stated).as_secs()), [60, 90]);
    }

    #[test]
    fn a_refusal_is_a_problem_at_once_and_an_outage_after_a_minute() {
        let is_problem = |(is_refusal, seconds): (bool, u64)| {
            let failure = Some(DeliveryFailure { since: Timestamp(0), reason: String::new(), is_refusal });
            let outbox = Outbox { failure, ..Outbox::new(receiver(ReceiverFormat::Slack).key) };
            outbox.lasting_failure(Timestamp(seconds * 1_000)).is_some()
        };
        assert_eq!([(true, 0), (false, 59), (false, 60)].map(is_problem), [true, false, true]);
    }

    #[test]
    fn the_stored_reason_lacks_the_body() {
        let failure = answer(&receiver(ReceiverFormat::Slack), 503, "", "request 7").unwrap_err();
        assert_eq!(failure.reason, "it answered 503 Service Unavailable");
        assert!(failure.to_string().contains("request 7"));
    }

    #[test]
    fn answers_are_quoted_unless_they_repeat_the_address_or_the_receiver_is_restricted() {
        let slack = receiver(ReceiverFormat::Slack);
        assert_eq!(answer(&slack, 200, "", "ok\x1b\n").unwrap(), "200 OK: ok");
        assert_eq!(answer(&slack, 200, "", "Cannot POST %2FS3CRET").unwrap(), "200 OK");
        assert_eq!(answer(&Receiver { reach: Reach::Public, ..slack }, 200, "", "ok").unwrap(), "200 OK");
    }
}

//! A gRPC channel that retries requests after a change of the leader or the loss of a server.
//!
//! The channel sits below the gRPC clients, so that no caller has to retry by itself:
//!
//! - A request that a server did not execute for lack of a leader is retried for up to [`RETRY_TIMEOUT`]. If no server
//!   is reachable, the request fails at once.
//! - A request with an unknown outcome is retried only if it is idempotent.
//! - An idempotent request is *hedged*: it is also sent to a second server if the first is silent for [`HEDGE_DELAY`].
//!   The first server may be partitioned or switched off, which its connection does not show for a long time.
//! - A request that streams its messages is sent once.
//!
//! Waits of more than a moment are reported to [`OnWait`], with the reason. The channel adds the same headers to
//! each request, such as the access token. Start at [`send_with_retries`].

use std::{
    future::Future,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use proto::{reason::reason_of, v1::Reason};
use tokio::time::{sleep, timeout};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{self, HeaderMap},
    },
};
use tower::ServiceExt as _;

use self::Idempotency::{Idempotent, NotIdempotent};
use crate::server_pool::{ServerPool, Unreachable};

/// Enough for several elections, also on slow hosts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause before the first retry. It doubles with each further one, up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Shorter waits are not reported to the user.
const REPORT_WAITS_AFTER: Duration = Duration::from_secs(1);
/// How long a server may take to answer before another one is asked as well.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// The methods with a single request message.
const SINGLE_REQUEST_METHODS: [(&str, Idempotency); 44] = [
    ("/wharf.v1.Control/Apply", Idempotent),
    ("/wharf.v1.Control/Delete", NotIdempotent),
    ("/wharf.v1.Control/Scale", Idempotent),
    ("/wharf.v1.Control/Undo", NotIdempotent),
    ("/wharf.v1.Control/Restart", NotIdempotent),
    ("/wharf.v1.Control/Pause", NotIdempotent),
    ("/wharf.v1.Control/ListNamespaces", Idempotent),
    ("/wharf.v1.Control/ListValueSets", Idempotent),
    ("/wharf.v1.Control/ChangeNode", Idempotent),
    ("/wharf.v1.Control/Status", Idempotent),
    ("/wharf.v1.Control/Watch", Idempotent),
    ("/wharf.v1.Control/Logs", Idempotent),
    ("/wharf.v1.Control/ListImages", Idempotent),
    ("/wharf.v1.Control/RemoveImage", NotIdempotent),
    ("/wharf.v1.Control/PullImage", Idempotent),
    ("/wharf.v1.Control/Measure", Idempotent),
    ("/wharf.v1.Control/ListVolumes", Idempotent),
    ("/wharf.v1.Control/MoveVolume", NotIdempotent),
    ("/wharf.v1.Control/ChangeVolume", NotIdempotent),
    ("/wharf.v1.Control/RemoveVolume", NotIdempotent),
    ("/wharf.v1.Control/BackupVolume", NotIdempotent),
    ("/wharf.v1.Control/GetVersion", Idempotent),
    ("/wharf.v1.Cluster/GetCluster", Idempotent),
    ("/wharf.v1.Cluster/AddMember", Idempotent),
    ("/wharf.v1.Cluster/SetMemberPart", Idempotent),
    ("/wharf.v1.Cluster/TransferLeader", NotIdempotent),
    ("/wharf.v1.Cluster/GetSettings", Idempotent),
    ("/wharf.v1.Cluster/ChangeSettings", Idempotent),
    ("/wharf.v1.Cluster/GetAuthority", Idempotent),
    ("/wharf.v1.Cluster/RotateAuthority", NotIdempotent),
    ("/wharf.v1.Cluster/AbandonRotation", NotIdempotent),
    ("/wharf.v1.Cluster/CreateJoinToken", NotIdempotent),
    ("/wharf.v1.Cluster/ListJoinTokens", Idempotent),
    ("/wharf.v1.Cluster/RevokeJoinToken", NotIdempotent),
    ("/wharf.v1.Cluster/CreateAccessToken", NotIdempotent),
    ("/wharf.v1.Cluster/ListAccessTokens", Idempotent),
    ("/wharf.v1.Cluster/RevokeAccessToken", NotIdempotent),
    ("/wharf.v1.Cluster/PutRegistryLogin", Idempotent),
    ("/wharf.v1.Cluster/ListRegistryLogins", Idempotent),
    ("/wharf.v1.Cluster/RemoveRegistryLogin", NotIdempotent),
    ("/wharf.v1.Cluster/Backup", Idempotent),
    ("/wharf.v1.ImageRegistry/FindPart", Idempotent),
    ("/wharf.v1.ImageRegistry/PushImage", Idempotent),
    ("/wharf.v1.Join/Join", NotIdempotent),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Idempotency {
    /// Executing the request twice has the same effect and answer as executing it once.
    Idempotent,
    /// A second execution has a further effect, or is refused because of the first.
    NotIdempotent,
}

/// Receives a line for users when a wait takes more than a moment, such as `waiting up to 15 s: no leader`.
pub type OnWait = fn(&str);

#[derive(Clone, Debug)]
pub struct RetryChannel {
    pub(crate) pool: ServerPool,
    /// Added to every request.
    pub(crate) headers: HeaderMap,
    pub(crate) on_wait: OnWait,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// The connection broke before an answer came.
    #[error(transparent)]
    Broken(#[from] tonic::transport::Error),
}

type Answer = Result<http::Response<Body>, RequestError>;

impl Service<http::Request<Body>> for RetryChannel {
    type Response = http::Response<Body>;
    type Error = RequestError;
    type Future = Pin<Box<dyn Future<Output = Answer> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        // Each attempt waits until its own channel is ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let (pool, on_wait) = (self.pool.clone(), self.on_wait);
        request.headers_mut().extend(self.headers.clone());
        let method = SINGLE_REQUEST_METHODS.iter().find(|(path, _)| *path == request.uri().path());
        let idempotency = method.map(|(_, idempotency)| *idempotency);
        Box::pin(async move {
            match idempotency {
                Some(idempotency) => send_with_retries(&pool, request, idempotency, on_wait).await,
                None => send_once(&pool, request).await,
            }
        })
    }
}

async fn send_once(pool: &ServerPool, request: http::Request<Body>) -> Answer {
    let answer = pool.channel().await?.oneshot(request).await;
    if answer.is_err() {
        pool.discard_channel();
    }
    Ok(answer?)
}

async fn send_with_retries(
    pool: &ServerPool,
    request: http::Request<Body>,
    idempotency: Idempotency,
    on_wait: OnWait,
) -> Answer {
    let (head, body) = request.into_parts();
    // The request is encoded already, so reading it cannot fail.
    let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let began = Instant::now();
    let mut backoff = MIN_BACKOFF;
    let mut reported = String::new();
    loop {
        let answer = match idempotency == Idempotent && pool.has_several() {
            true => send_hedged(pool, || copy(&head, &body)).await,
            false => send_once(pool, copy(&head, &body)).await,
        };
        let is_last = began.elapsed() + backoff > RETRY_TIMEOUT;
        if is_last || !is_retryable(&answer, idempotency, pool.has_several()) {
            return answer;
        }
        let is_news = |message: &String| began.elapsed() > REPORT_WAITS_AFTER && *message != reported;
        if let Some(message) = refusal_message(&answer).filter(is_news) {
            on_wait(&format!("waiting up to {} s: {message}", RETRY_TIMEOUT.as_secs()));
            reported = message;
        }
        sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// Sends an idempotent request to one server, and also to another one if the first is silent. The server that answers
/// is used from then on.
async fn send_hedged(pool: &ServerPool, request: impl Fn() -> http::Request<Body>) -> Answer {
    let mut first = pin!(send_once(pool, request()));
    if let Ok(answer) = timeout(HEDGE_DELAY, &mut first).await {
        return answer;
    }
    let other_pool = pool.with_other_server();
    let mut second = pin!(send_once(&other_pool, request()));
    let is_final = |answer: &Answer| !is_retryable(answer, Idempotent, true);
    let answer = tokio::select! {
        answer = &mut first => if is_final(&answer) { return answer } else { second.await },
        answer = &mut second => match answer {
            Err(RequestError::Unreachable(_)) => return first.await,
            answer => answer,
        },
    };
    pool.switch_to(&other_pool);
    answer
}

fn copy(head: &http::request::Parts, body: &Bytes) -> http::Request<Body> {
    let mut request = http::Request::new(Body::new(Full::new(body.clone())));
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = head.uri.clone();
    *request.version_mut() = head.version;
    *request.headers_mut() = head.headers.clone();
    request
}

/// Whether a retry can succeed and is safe. If no server is reachable, or the only one is lost, users must be told at
/// once.
fn is_retryable(answer: &Answer, idempotency: Idempotency, has_several: bool) -> bool {
    match answer {
        Ok(answer) => match reason_of(answer.headers()) {
            Some(Reason::NoLeader) => true,
            // Agents take a moment to find a new leader.
            Some(Reason::OutcomeUnknown | Reason::NodeSilent) => idempotency == Idempotent,
            Some(_) | None => false,
        },
        Err(RequestError::Broken(_)) => has_several && idempotency == Idempotent,
        Err(RequestError::Unreachable(_)) => false,
    }
}

/// Returns the server's message if it refused the request.
fn refusal_message(answer: &Answer) -> Option<String> {
    let status = Status::from_header_map(answer.as_ref().ok()?.headers())?;
    Some(status.message().to_owned())
}

#[cfg(test)]
mod tests {
    use std::{
        path::Path,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    use dial::ServerEndpoint;
    use proto::{
        reason::refuse,
        v1::{self, join_server},
    };
    use tokio::net::UnixListener;
    use tokio_stream::wrappers::UnixListenerStream;
    use tonic::{Request, Response};

    use super::*;

    /// Generous, because the machine may be loaded.
    const TEST_TIMEOUT: Duration = Duration::from_secs(20);

    /// A server that counts its requests.
    #[derive(Clone, Default)]
    struct CountingServer(Arc<AtomicUsize>);

    #[tonic::async_trait]
    impl join_server::Join for CountingServer {
        async fn join(&self, _: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
            Err(Status::unimplemented("not for this test"))
        }

        async fn renew(&self, _: Request<v1::RenewRequest>) -> Result<Response<v1::RenewResponse>, Status> {
            Err(Status::unimplemented("not for this test"))
        }

        async fn announce(
            &self,
            _: Request<v1::AnnounceRequest>,
        ) -> Result<Response<v1::AnnounceResponse>, Status> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(Response::new(v1::AnnounceResponse {}))
        }
    }

    impl CountingServer {
        fn requests(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }

        fn serve(&self, socket: &Path) {
            let incoming = UnixListenerStream::new(UnixListener::bind(socket).unwrap());
            let service = join_server::JoinServer::new(self.clone());
            let server = tonic::transport::Server::builder().add_service(service);
            tokio::spawn(server.serve_with_incoming(incoming));
        }
    }

    fn request() -> http::Request<Body> {
        let message = Bytes::from_static(&[0; 5]);
        let request = http::Request::post("http://wharf.internal/wharf.v1.Join/Announce");
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        request.body(Body::new(Full::new(message))).unwrap()
    }

    #[tokio::test]
    async fn hedges_to_a_second_server_if_the_first_is_silent_and_switches_to_it() {
        let folder = tempfile::tempdir().unwrap();
        let (silent, healthy) = (folder.path().join("silent"), folder.path().join("healthy"));
        // The kernel accepts connections for this listener, as for a stopped process.
        let _listener = UnixListener::bind(&silent).unwrap();
        let server = CountingServer::default();
        server.serve(&healthy);
        let pool = ServerPool::new(vec![ServerEndpoint::Socket(silent), ServerEndpoint::Socket(healthy)]);
        assert!(timeout(2 * HEDGE_DELAY, send_once(&pool, request())).await.is_err());
        assert_eq!(server.requests(), 0, "requests that are not hedged go to one server");
        timeout(TEST_TIMEOUT, send_hedged(&pool, request)).await.unwrap().unwrap();
        // The pool has switched servers: the silent one never answers.
        timeout(TEST_TIMEOUT, send_once(&pool, request())).await.unwrap().unwrap();
        assert_eq!(server.requests(), 2);
    }

    #[test]
    fn retries_ambiguous_requests_only_if_idempotent() {
        let refused = |reason| Ok(refuse(reason, "for this test").into_http());
        let check = |reason, idempotent, not_idempotent| {
            assert_eq!(is_retryable(&refused(reason), Idempotent, false), idempotent, "{reason:?}");
            assert_eq!(is_retryable(&refused(reason), NotIdempotent, true), not_idempotent, "{reason:?}");
        };
        check(Reason::NoLeader, true, true);
        check(Reason::OutcomeUnknown, true, false);
        check(Reason::NodeSilent, true, false);
        check(Reason::Conflict, false, false);
    }

    #[test]
    fn reports_waits_with_the_message_of_the_server() {
        let refused = Ok(refuse(Reason::NodeSilent, "no node: \"join\" one").into_http());
        assert_eq!(refusal_message(&refused), Some("no node: \"join\" one".to_owned()));
        assert_eq!(refusal_message(&Ok(http::Response::new(Body::empty()))), None);
    }
}

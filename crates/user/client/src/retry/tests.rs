//! Retries against servers that fail in each phase of a response.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use dial::ServerEndpoint;
use futures_util::{StreamExt as _, stream};
use http_body_util::StreamBody;
use proto::v1::{self, control_client::ControlClient};
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;

use super::*;
use crate::methods::Idempotency::NotIdempotent;

/// A time on the paused clock. Shorter than [`RETRY_TIMEOUT`].
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The reaction of a server to every request.
#[derive(Clone, Copy, Debug)]
enum Behavior {
    Answers,
    Refuses(Reason),
    StepsDownAfter(Duration),
    Silent,
    SilentAfterHeaders,
    FailsAfterHeaders(Reason),
}

impl Behavior {
    async fn respond(self) -> http::Response<Body> {
        let ending = |status: Status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).unwrap();
            std::future::ready(Some(Ok(trailers)))
        };
        let empty_message = Full::new(Bytes::from_static(&[0; 5]));
        http::Response::new(match self {
            Behavior::Answers => Body::new(empty_message.with_trailers(ending(Status::ok("")))),
            Behavior::Refuses(reason) => return refuse(reason, "for this test").into_http(),
            Behavior::StepsDownAfter(time) => {
                sleep(time).await;
                return refuse(Reason::NoLeader, "for this test").into_http();
            }
            Behavior::Silent => std::future::pending().await,
            Behavior::SilentAfterHeaders => Body::new(StreamBody::new(
                http_body_util::BodyStream::new(empty_message).chain(stream::pending()),
            )),
            Behavior::FailsAfterHeaders(reason) => {
                Body::new(empty_message.with_trailers(ending(refuse(reason, "for this test"))))
            }
        })
    }
}

/// A client of several servers, which count their requests.
struct Fixture {
    client: ControlClient<RetryChannel>,
    requests: [Arc<AtomicUsize>; 2],
    _folder: TempDir,
}

impl Fixture {
    /// Starts a first server with this behavior, and a second one that answers.
    fn start(first: Behavior) -> Fixture {
        timing::step_clock();
        let folder = tempfile::tempdir().unwrap();
        let requests: [Arc<AtomicUsize>; 2] = Default::default();
        let mut endpoints = Vec::new();
        for (behavior, count) in [first, Behavior::Answers].into_iter().zip(requests.clone()) {
            let socket = folder.path().join(endpoints.len().to_string());
            let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
            let service = tower::service_fn(move |_: http::Request<Body>| {
                count.fetch_add(1, Ordering::Relaxed);
                async move { Ok::<_, Infallible>(behavior.respond().await) }
            });
            tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
            endpoints.push(ServerEndpoint::Socket(socket));
        }
        let channel = RetryChannel::new(ServerPool::new(endpoints), |_| {});
        Fixture { client: ControlClient::new(channel), requests, _folder: folder }
    }

    fn requests(&self) -> [usize; 2] {
        self.requests.each_ref().map(|count| count.load(Ordering::Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn hedges_to_a_second_server_if_the_first_is_silent_and_switches_to_it() {
    for first in [Behavior::Silent, Behavior::SilentAfterHeaders] {
        let mut fixture = Fixture::start(first);
        for _ in 0..2 {
            timeout(TEST_TIMEOUT, fixture.client.apply(v1::ApplyRequest::default())).await.unwrap().unwrap();
        }
        assert_eq!(fixture.requests(), [1, 2], "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_hedge_requests_that_are_not_idempotent() {
    let mut fixture = Fixture::start(Behavior::Silent);
    assert!(timeout(2 * HEDGE_DELAY, fixture.client.delete(v1::DeleteRequest::default())).await.is_err());
    assert_eq!(fixture.requests(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn leaves_a_server_that_has_no_leader() {
    for first in [Behavior::Refuses(Reason::NoLeader), Behavior::FailsAfterHeaders(Reason::NoLeader)] {
        let mut fixture = Fixture::start(first);
        timeout(TEST_TIMEOUT, fixture.client.delete(v1::DeleteRequest::default())).await.unwrap().unwrap();
        assert_eq!(fixture.requests(), [1, 1], "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_a_request_whose_leader_steps_down_after_long_work() {
    let mut fixture = Fixture::start(Behavior::StepsDownAfter(RETRY_TIMEOUT));
    fixture.client.delete(v1::DeleteRequest::default()).await.unwrap();
    assert_eq!(fixture.requests(), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn reports_an_unknown_outcome_at_the_end_of_a_response() {
    let mut fixture = Fixture::start(Behavior::FailsAfterHeaders(Reason::OutcomeUnknown));
    let status = fixture.client.delete(v1::DeleteRequest::default()).await.unwrap_err();
    assert_eq!(proto::reason::reason(&status), Some(Reason::OutcomeUnknown));
    assert_eq!(fixture.requests(), [1, 0]);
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
    assert_eq!(failure_message(&refused), Some("no node: \"join\" one".to_owned()));
    assert_eq!(failure_message(&Ok(http::Response::new(Body::empty()))), None);
}

#[tokio::test]
async fn concurrent_requests_and_their_hedges_share_one_connection_to_each_server() {
    let folder = tempfile::tempdir().unwrap();
    let sockets = ["first", "second"].map(|name| folder.path().join(name));
    let servers = sockets.each_ref().map(|socket| std::os::unix::net::UnixListener::bind(socket).unwrap());
    let pool = ServerPool::new(sockets.map(ServerEndpoint::Socket).into());
    let pools: Vec<ServerPool> = (0..10).flat_map(|_| [pool.clone(), pool.with_other_server()]).collect();
    futures_util::future::try_join_all(pools.iter().map(ServerPool::channel)).await.unwrap();
    for server in servers {
        server.set_nonblocking(true).unwrap();
        assert_eq!(server.incoming().take_while(Result::is_ok).count(), 1);
    }
}

//! Retries against servers that fail in each phase of a response, or are of an earlier release.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use dial::ServerEndpoint;
use futures_util::{StreamExt as _, stream};
use http_body_util::StreamBody;
use proto::v1;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;

use super::*;
use crate::{Client, methods::Idempotency::NotIdempotent};

/// A time on the paused clock. Shorter than [`RETRY_TIMEOUT`].
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

const OWN_LEVEL: u8 = levels::OWN as u8;

/// The reaction of a server to every request but that for its version.
#[derive(Clone, Copy, Debug)]
enum Behavior {
    Answers,
    Refuses(Reason),
    StepsDownAfter(Duration),
    Silent,
    SilentAfterHeaders,
    FailsAfterHeaders(Reason),
}

fn ending(status: Status) -> std::future::Ready<Option<Result<HeaderMap, Infallible>>> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).unwrap();
    std::future::ready(Some(Ok(trailers)))
}

/// Returns a `GetVersionResponse`, whose second field is the level, and whose third is the level in use.
fn version(level: u8, in_use: u8) -> http::Response<Body> {
    let message = Full::new(Bytes::from(vec![0, 0, 0, 0, 4, 0x10, level, 0x18, in_use]));
    http::Response::new(Body::new(message.with_trailers(ending(Status::ok("")))))
}

impl Behavior {
    async fn respond(self) -> http::Response<Body> {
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

/// The feature level of a server, and the numbers of its requests.
#[derive(Default)]
struct Server {
    level: AtomicU8,
    is_upgrading: AtomicBool,
    version_requests: AtomicUsize,
    other_requests: AtomicUsize,
}

impl Server {
    async fn respond(&self, request: http::Request<Body>, behavior: Behavior) -> http::Response<Body> {
        assert_eq!(request.headers()[LEVEL_HEADER], OWN_LEVEL.to_string());
        if request.uri().path().ends_with("/GetVersion") {
            self.version_requests.fetch_add(1, Ordering::Relaxed);
            let level = self.level.load(Ordering::Relaxed);
            return version(level, level - u8::from(self.is_upgrading.load(Ordering::Relaxed)));
        }
        self.other_requests.fetch_add(1, Ordering::Relaxed);
        behavior.respond().await
    }
}

/// A client of two servers.
struct Fixture {
    client: Client,
    servers: [Arc<Server>; 2],
    _folder: TempDir,
}

impl Fixture {
    /// Starts a first server with this behavior, and a second one that answers.
    fn start(first: Behavior) -> Fixture {
        timing::step_clock();
        let folder = tempfile::tempdir().unwrap();
        let servers = [(); 2].map(|()| Arc::new(Server { level: OWN_LEVEL.into(), ..Server::default() }));
        let mut endpoints = Vec::new();
        for (behavior, server) in [first, Behavior::Answers].into_iter().zip(servers.clone()) {
            let socket = folder.path().join(endpoints.len().to_string());
            let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
            let service = tower::service_fn(move |request: http::Request<Body>| {
                let server = server.clone();
                async move { Ok::<_, Infallible>(server.respond(request, behavior).await) }
            });
            tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
            endpoints.push(ServerEndpoint::Socket(socket));
        }
        let channel = RetryChannel::new(ServerPool::new(endpoints), |_| {});
        Fixture { client: Client::over(channel), servers, _folder: folder }
    }

    fn requests(&self) -> [usize; 2] {
        self.servers.each_ref().map(|server| server.other_requests.load(Ordering::Relaxed))
    }

    fn version_requests(&self) -> [usize; 2] {
        self.servers.each_ref().map(|server| server.version_requests.load(Ordering::Relaxed))
    }

    fn set_level(&self, server: usize, level: u8) {
        self.servers[server].level.store(level, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_server_gets_reads_and_no_changes_until_its_upgrade() {
    let mut fixture = Fixture::start(Behavior::Answers);
    fixture.set_level(0, OWN_LEVEL - 1);
    fixture.client.status(v1::StatusRequest::default()).await.unwrap();
    assert_eq!((fixture.requests(), fixture.version_requests()), ([1, 0], [0, 0]));

    let dry_run = v1::ApplyRequest { dry_run: true, ..Default::default() };
    let refusal = crate::Error::from(fixture.client.apply(dry_run).await.unwrap_err()).message;
    let levels = format!(
        "{}, and changes by this program need {}",
        model::FeatureLevel::PREVIOUS,
        model::FeatureLevel::NEWEST
    );
    assert!(refusal.contains(&levels) && refusal.contains("`wharf cluster upgrade`"), "{refusal}");
    let streamed = fixture.client.load_image(stream::empty()).await.unwrap_err();
    assert_eq!(streamed.message(), refusal);
    assert_eq!(fixture.requests(), [1, 0]);

    fixture.set_level(0, OWN_LEVEL);
    fixture.client.delete(v1::DeleteRequest::default()).await.unwrap();
    assert_eq!(fixture.requests(), [2, 0]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_and_later_changes_ask_a_server_for_its_level_once() {
    let fixture = Fixture::start(Behavior::Answers);
    let delete = async || fixture.client.clone().delete(v1::DeleteRequest::default()).await;
    tokio::try_join!(delete(), delete()).unwrap();
    delete().await.unwrap();
    assert_eq!((fixture.requests(), fixture.version_requests()), ([3, 0], [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_change_does_not_reach_an_older_leader_that_is_elected_during_an_upgrade() {
    let mut fixture = Fixture::start(Behavior::Answers);
    fixture.servers[0].is_upgrading.store(true, Ordering::Relaxed);
    fixture.client.delete(v1::DeleteRequest::default()).await.unwrap();
    fixture.set_level(0, OWN_LEVEL - 1);
    let refusal = fixture.client.delete(v1::DeleteRequest::default()).await.unwrap_err();
    assert_eq!((refusal.code(), fixture.requests()), (Code::FailedPrecondition, [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_retried_change_does_not_reach_an_older_server() {
    let mut fixture = Fixture::start(Behavior::Refuses(Reason::NoLeader));
    fixture.set_level(1, OWN_LEVEL - 1);
    let refusal = fixture.client.delete(v1::DeleteRequest::default()).await.unwrap_err();
    assert_eq!((refusal.code(), fixture.requests()), (Code::FailedPrecondition, [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn the_changes_of_an_upgrade_reach_an_older_server() {
    let fixture = Fixture::start(Behavior::Answers);
    fixture.set_level(0, OWN_LEVEL - 1);
    fixture.client.without_level_check().change_node(v1::ChangeNodeRequest::default()).await.unwrap();
    assert_eq!((fixture.requests(), fixture.version_requests()), ([1, 0], [0, 0]));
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

//! Replicas that fail, and idle connections that they close.

use std::{
    net::{Shutdown, TcpStream},
    time::{Duration, Instant},
};

use model::{RevisionNumber, Split};

use crate::{setup::Setup, wire::eventually};

/// Returns a setup in which replica 1 is busy, so that the next request goes to replica 2 first.
fn preferring_second() -> (Setup, impl Sized) {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /slow", "");
    let replica = setup.accept(1);
    setup.set_ready(&[1, 2]);
    (setup, (client, replica))
}

#[test]
fn a_post_goes_to_another_replica_if_the_connection_is_refused() {
    let (mut setup, _busy) = preferring_second();
    let _reserved = setup.refuse_connections(2);
    let mut client = setup.client();
    for _ in 0..2 {
        client.post();
        let mut replica = setup.accept(1);
        assert_eq!(replica.message().1, "order");
        replica.send("HTTP/1.1 204 X\nConnection: close\n\n");
        assert_eq!(client.status(), 204);
    }
    // The port has never been open, so the replica may still be starting.
    setup.expect_responses(&[(1, 2, 0)]);
}

#[test]
fn after_a_replica_broke_off_only_idempotent_requests_are_repeated() {
    let (mut setup, _busy) = preferring_second();
    let mut client = setup.client();
    client.post();
    setup.accept(2).message();
    assert_eq!(client.status(), 502);
    assert!(setup.pending().is_none());

    let mut client = setup.client();
    client.ask("PUT /", "Content-Length: 5\n").send("state");
    assert_eq!(setup.accept(2).message().1, "state");
    let mut other = setup.accept(1);
    assert_eq!(other.message().1, "state");
    other.reply(200, "");
    assert_eq!(client.status(), 200);
    setup.expect_responses(&[(1, 1, 0), (2, 2, 2)]);
}

#[test]
fn a_get_that_meets_the_end_of_an_idle_connection_is_repeated_and_not_counted_as_failed() {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut first = setup.accept(1);
    first.serve();
    assert_eq!(client.status(), 200);
    client.ask("GET /", "");
    first.head();
    drop(first);
    setup.accept(1).serve();
    assert_eq!(client.status(), 200);
    setup.expect_responses(&[(1, 2, 0)]);
}

#[test]
fn a_post_does_not_use_a_connection_that_the_replica_may_be_about_to_close() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut old = setup.accept(1);
    old.serve();
    assert_eq!(client.status(), 200);
    // The age is the subject. It also makes the client's connection give up its buffers.
    std::thread::sleep(Duration::from_millis(1200));
    client.post();
    setup.accept(1).serve();
    assert_eq!((client.status(), old.rest().as_str()), (200, ""));
}

#[test]
fn posts_get_new_connections_after_a_replica_has_closed_a_young_one() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.post();
    setup.accept(1).serve();
    let mut open = Vec::new();
    for _ in 0..2 {
        assert_eq!(client.status(), 200);
        client.post();
        open.push_mut(setup.accept(1)).serve();
    }
}

#[test]
fn posts_get_new_connections_if_a_change_of_routes_finds_a_young_one_closed() {
    // An attempt counts only if the proxy has found the connection closed while it was young.
    eventually(true, || {
        let mut setup = Setup::new();
        let (mut client, began) = (setup.client(), Instant::now());
        client.post();
        let mut closing = setup.accept(1);
        closing.serve();
        assert_eq!(client.status(), 200);
        closing.0.get_ref().shutdown(Shutdown::Write).unwrap();
        setup.change(|_| {});
        assert_eq!(closing.rest(), "");
        if began.elapsed() >= Duration::from_millis(500) {
            return false;
        }
        let mut open = Vec::new();
        for _ in 0..2 {
            client.post();
            open.push_mut(setup.accept(1)).serve();
            assert_eq!(client.status(), 200);
        }
        true
    });
}

#[test]
fn a_revision_without_a_share_gets_no_retries() {
    let mut setup = Setup::new();
    setup.service.split = Some(Split { new: RevisionNumber(2), old: RevisionNumber(1), percent: 0 });
    let _reserved = setup.refuse_connections(1);
    setup.change(|route| route.timeouts.hold = model::Millis(50));
    setup.set_ready(&[1, 2]);
    assert_eq!(setup.client().ask("GET /", "").status(), 502);
}

mod timed {
    use super::*;

    #[test]
    fn a_host_that_drops_packets_delays_a_post_briefly_and_does_not_count_against_the_revision() {
        let (mut setup, _busy) = preferring_second();
        let lost = setup.listeners.remove(&2).unwrap();
        rustix::net::listen(&lost, 0).unwrap();
        let _fills_the_queue = TcpStream::connect(lost.local_addr().unwrap()).unwrap();
        let (mut client, started) = (setup.client(), Instant::now());
        client.post();
        setup.accept(1).serve();
        assert_eq!(client.status(), 200);
        let limit = timing::promised(Duration::from_secs(7));
        assert!((Duration::from_millis(500)..limit).contains(&started.elapsed()));
        setup.expect_responses(&[(1, 1, 0)]);
    }
}

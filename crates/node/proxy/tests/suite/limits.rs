//! Slow, idle and oversized clients, and slow replicas.

use std::{io::Write, time::Duration};

use model::{Bytes, Millis};
use proxy::Limits;

use crate::{
    setup::Setup,
    wire::{BEATABLE, Wire, eventually},
};

const SHORT: Duration = Duration::from_millis(300);
const UNKNOWN_HOST: &str = "GET / HTTP/1.1\nHost: no.test\n\n";

#[test]
fn silent_and_idle_connections_are_closed() {
    let setup = Setup::with(
        1,
        Limits { handshake: BEATABLE, head: BEATABLE + SHORT * 2, keep_alive: BEATABLE, ..Limits::default() },
    );
    let (mut silent, mut handshake, mut idle) = (setup.client(), Wire::to(setup.https), setup.client());
    assert_eq!(idle.send(UNKNOWN_HOST).status(), 404);
    assert_eq!([silent.rest(), handshake.rest(), idle.rest()], ["", "", ""]);
}

#[test]
fn a_head_has_one_deadline_however_steadily_it_arrives() {
    let setup = Setup::with(1, Limits { head: BEATABLE, ..Limits::default() });
    let mut client = setup.client();
    assert_eq!(client.send(UNKNOWN_HOST).status(), 404);
    client.send("GET / HTTP/1.1\nX-Slow: ");
    client.0.get_ref().set_nonblocking(true).unwrap();
    eventually(Some(0), || client.send("a").0.get_ref().peek(&mut [0]).ok());
}

#[test]
fn oversized_heads_and_bodies_are_refused_and_do_not_count_against_the_revision() {
    let mut setup = Setup::new();
    setup.change(|route| route.max_body = Some(Bytes(4)));
    assert_eq!(setup.client().ask("GET /", &format!("X-Large: {}\n", "a".repeat(33_000))).status(), 431);
    assert_eq!(setup.client().ask("POST /", "Content-Length: 5\nExpect: 100-continue\n").status(), 413);
    assert!(setup.pending().is_none());
    let mut client = setup.client();
    client.ask("POST /", "Transfer-Encoding: chunked\n").send("4\nfour\n");
    let mut replica = setup.accept(1);
    replica.head();
    assert_eq!(replica.chunk(), b"four");
    assert_eq!((client.send("1\n!\n0\n\n").status(), replica.rest().as_str()), (413, ""));
    setup.expect_responses(&[]);
}

#[test]
fn timeouts_count_against_the_revision_only_if_the_replica_is_the_slow_side() {
    let mut setup = Setup::new();
    let limit = Millis::from_secs(BEATABLE.as_secs());
    setup.change(|route| (route.timeouts.response, route.timeouts.idle) = (limit, limit));
    let mut client = setup.client();
    client.ask("POST /", "Content-Length: 5\n").send("or");
    let _waiting = setup.accept(1);
    assert_eq!(client.status(), 408);

    let mut client = setup.client();
    client.ask("POST /", "Content-Length: 5\n").send("or");
    let mut abandoned = setup.accept(1);
    abandoned.head();
    drop(client);
    assert_eq!(abandoned.rest(), "or");
    setup.expect_responses(&[]);

    let mut client = setup.client();
    client.ask("GET /", "");
    let _silent = setup.accept(1);
    assert_eq!(client.status(), 504);
    // The next replica sends its head, so only the idle timeout may end its response.
    setup.change(|route| route.timeouts.response = Millis::from_secs(60));
    client.ask("GET /", "");
    let mut stalling = setup.accept(1);
    stalling.head();
    stalling.send("HTTP/1.1 200 OK\nContent-Length: 5\n\nab");
    assert_eq!((client.head().status(), client.rest().as_str()), (200, "ab"));
    setup.expect_responses(&[(1, 2, 2)]);
}

#[test]
fn a_client_that_does_not_read_slows_the_replica_and_is_then_closed() {
    let mut setup = Setup::new();
    setup.change(|route| route.timeouts.idle = Millis::from_secs(BEATABLE.as_secs()));
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 200 OK\n\n");
    let megabyte = vec![0; 1 << 20];
    assert!((0..100).any(|_| replica.0.get_mut().write_all(&megabyte).is_err()));
    setup.expect_responses(&[(1, 1, 0)]);
}

#[test]
fn connections_beyond_the_limit_wait_until_another_one_ends() {
    let setup = Setup::with(1, Limits { connections: 2, ..Limits::default() });
    let (first, _second, mut third) = (setup.client(), setup.client(), setup.client());
    third.send(UNKNOWN_HOST).0.get_ref().set_read_timeout(Some(SHORT)).unwrap();
    assert!(third.0.get_ref().peek(&mut [0]).is_err());
    drop(first);
    assert_eq!(Wire::new(third.0.into_inner()).status(), 404);
}

#[test]
fn a_client_that_gives_up_on_a_hanging_replica_counts_against_the_revision() {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client.post();
    let mut replica = setup.accept(1);
    replica.message();
    // The length of the silence is the subject.
    std::thread::sleep(Duration::from_secs(2));
    drop(client);
    setup.expect_responses(&[(1, 1, 1)]);
}

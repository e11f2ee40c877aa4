//! HTTP/2 peers whose behavior a library would not produce. The tests write their frames by hand (RFC 9113).

use std::io::Write;

use model::{BackendProtocol, Millis};

use crate::{
    setup::Setup,
    wire::{PATIENCE, Wire},
};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PREFACE: &str = "PRI * HTTP/2.0\n\nSM\n\n";
/// `POST http://shop.test/` and the status 200 in HPACK.
const POST: &[u8] = b"\x83\x86\x84\x01\x09shop.test";
const OK: &[u8] = b"\x88";

impl Wire {
    fn frame(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) -> &mut Wire {
        let header = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream];
        self.0.get_mut().write_all(&[&header, payload].concat()).unwrap();
        self
    }

    /// Returns the kind and the payload of the next frame.
    fn any_frame(&mut self) -> (u8, Vec<u8>) {
        let header = self.bytes(9);
        (header[3], self.bytes(u16::from_be_bytes([header[1], header[2]]).into()))
    }

    /// Skips frames up to one of this kind, and returns its payload.
    fn next(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let (found, payload) = self.any_frame();
            if found == kind {
                return payload;
            }
        }
    }
}

fn client(setup: &Setup, settings: &[u8]) -> Wire {
    let mut client = setup.client();
    client.send(PREFACE).frame(SETTINGS, 0, 0, settings).next(SETTINGS);
    client
}

/// Accepts a connection of the proxy, and reads the head of a request.
fn replica(setup: &Setup) -> Wire {
    let mut replica = setup.accept(1);
    replica.bytes(24);
    replica.frame(SETTINGS, 0, 0, &[]).next(HEADERS);
    replica
}

#[test]
fn a_request_that_was_queued_when_goaway_arrived_is_answered() {
    let setup = Setup::new();
    let mut client = client(&setup, &[]);
    let proxy = setup.proxy.clone();
    let retiring = std::thread::spawn(move || proxy.retire(PATIENCE));
    client.next(GOAWAY);
    assert_eq!(client.0.buffer(), b"", "the PING must not come with the GOAWAY");
    client.frame(HEADERS, END_HEADERS | END_STREAM, 1, POST);
    setup.accept(1).serve();
    assert_eq!(client.next(DATA), b"ok");
    drop(client);
    retiring.join().unwrap();
}

#[test]
fn an_upload_that_is_reset_without_an_error_stays_incomplete() {
    let setup = Setup::new();
    let mut client = client(&setup, &[]);
    client.frame(HEADERS, END_HEADERS, 1, POST).frame(DATA, 0, 1, b"half");
    let mut replica = setup.accept(1);
    replica.head();
    assert_eq!(replica.chunk(), b"half");
    client.frame(RST_STREAM, 0, 1, &[0; 4]);
    assert_eq!(replica.rest(), "");
}

#[test]
fn a_request_that_is_answered_before_its_body_arrives_is_not_reset() {
    let mut setup = Setup::new();
    setup.change(|route| route.redirect = Some("https://other.test".to_owned()));
    let mut client = client(&setup, &[]);
    client.frame(HEADERS, END_HEADERS, 1, POST).next(HEADERS);
    // A reset would follow the response at once, and so precede the answer to the second PING.
    for _ in 0..2 {
        client.frame(PING, 0, 0, &[0; 8]);
        let mut kinds = std::iter::repeat_with(|| client.any_frame().0);
        assert_eq!(kinds.find(|kind| [PING, RST_STREAM].contains(kind)), Some(PING));
    }
    client
        .frame(DATA, END_STREAM, 1, b"order")
        .frame(HEADERS, END_HEADERS | END_STREAM, 3, POST)
        .next(HEADERS);
}

#[test]
fn a_stream_without_a_window_is_reset_at_its_own_deadline() {
    let mut setup = Setup::new();
    setup.change(|route| route.timeouts.idle = Millis(100));
    let mut client = client(&setup, &[0, 4, 0, 0, 0, 0]);
    client.frame(HEADERS, END_HEADERS | END_STREAM, 1, POST);
    let _keeps_the_connection_open = setup.accept(1);
    client.frame(HEADERS, END_HEADERS | END_STREAM, 3, POST);
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 200 OK\nContent-Length: 9\n\npart");
    client.next(RST_STREAM);
    assert_eq!(replica.rest(), "");
}

#[test]
fn a_post_that_a_replica_has_not_processed_is_repeated() {
    let mut setup = Setup::new();
    setup.change(|route| route.protocol = BackendProtocol::Http2);
    let mut client = setup.client();
    client.post();
    let mut refusing = replica(&setup);
    refusing.frame(RST_STREAM, 0, 1, &[0, 0, 0, 7]);
    let mut closing = replica(&setup);
    closing.frame(GOAWAY, 0, 0, &[0; 8]);
    let mut working = replica(&setup);
    assert_eq!(working.next(DATA), b"order");
    working.frame(HEADERS, END_HEADERS | END_STREAM, 1, OK);
    assert_eq!(client.status(), 200);
    setup.expect_responses(&[(1, 1, 0)]);
}

#[test]
fn grpc_calls_to_a_replica_without_http2_do_not_count_against_it() {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client.ask("POST /", "Content-Type: application/grpc\n");
    drop(replica(&setup));
    assert_eq!(client.status(), 502);
    setup.expect_responses(&[]);
}

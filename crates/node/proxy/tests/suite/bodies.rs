//! Streaming, framing, compression and WebSockets.

use std::{
    io::{Read, Write},
    sync::mpsc::{self, TryRecvError},
    time::Duration,
};

use crate::{setup::Setup, wire::eventually};

#[test]
fn both_bodies_stream_at_the_same_time() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("POST /", "Transfer-Encoding: chunked\nExpect: 100-continue\n");
    let mut replica = setup.accept(1);
    assert_eq!((replica.head().get("expect"), client.head().status()), (None, 100));
    replica.send("HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n");
    assert_eq!(client.head().get("connection"), Some("close"), "the request is incomplete");
    for (chunk, data) in [("1\na\n", "a"), ("2\nbc\n", "bc"), ("0\n\n", "")] {
        client.send(chunk);
        assert_eq!(replica.chunk(), data.as_bytes());
        replica.send(chunk);
        assert_eq!(client.chunk(), data.as_bytes());
    }
}

#[test]
fn large_bodies_arrive_unchanged() {
    let setup = Setup::new();
    let body: String = (0..1_000_000).map(|number| format!("{number},")).collect();
    let mut client = setup.client();
    client.ask("PUT /", &format!("Content-Length: {}\n", body.len()));
    let mut replica = setup.accept(1);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let received = replica.message().1;
            replica.reply(200, &received);
        });
        assert!(client.send(&body).message().1 == body);
    });
}

#[test]
fn head_pipelining_and_http_1_0_keep_their_framing() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("HEAD /", "").send("HEAD / HTTP/1.1\nHost: no.test\n\nGET / HTTP/1.0\nHost: shop.test\n\n");
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 103 Early Hints\n\nHTTP/1.1 200 OK\nContent-Length: 99\n\n");
    assert_eq!((client.head().get("content-length"), client.head().status()), (Some("99"), 404));
    replica.head();
    replica.send("HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n2\nok\n0\n\n");
    assert_eq!((client.head().line(), client.rest().as_str()), ("HTTP/1.0 200 OK", "ok"));
}

#[test]
fn a_response_that_breaks_off_stays_incomplete_and_counts_as_failed() {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n1\na\n");
    assert_eq!((client.head().status(), client.chunk()), (200, b"a".to_vec()));
    drop(replica);
    assert_eq!(client.rest(), "");
    setup.expect_responses(&[(1, 1, 1)]);
}

#[test]
fn the_client_gets_the_response_of_a_replica_that_refuses_an_upload() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("POST /", "Content-Length: 1000000000\n");
    let mut sender = client.0.get_ref().try_clone().unwrap();
    // The client never stops sending, so the proxy has to end the connection. It slows down after the response.
    let (answered, answer) = mpsc::channel::<()>();
    let upload = std::thread::spawn(move || {
        while sender.write_all(&[0; 65536]).is_ok() {
            if answer.try_recv() == Err(TryRecvError::Disconnected) {
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    });
    let mut replica = setup.accept(1);
    replica.head();
    replica.reply(413, "too large");
    drop(replica);
    assert_eq!(client.message().1, "too large");
    drop(answered);
    upload.join().unwrap();
}

#[test]
fn compressed_parts_can_be_decoded_before_the_body_ends() {
    let mut setup = Setup::new();
    setup.change(|route| route.compress = true);
    for coding in ["gzip", "zstd"] {
        let mut client = setup.client();
        client.ask("GET /", &format!("Accept-Encoding: {coding}\n"));
        let mut replica = setup.accept(1);
        replica.head();
        replica.send("HTTP/1.1 200 OK\nContent-Type: text/html\nETag: \"1\"\n\nfirst");
        let head = client.head();
        let headers = ["content-encoding", "etag", "vary"].map(|name| head.get(name).unwrap());
        assert_eq!(headers, [coding, "W/\"1\"", "Accept-Encoding"]);
        let decode = |bytes: &[u8]| {
            let mut text = Vec::new();
            let result = match coding {
                "gzip" => flate2::read::GzDecoder::new(bytes).read_to_end(&mut text),
                _ => zstd::Decoder::new(bytes).unwrap().read_to_end(&mut text),
            };
            (String::from_utf8(text).unwrap(), result.is_ok())
        };
        let mut bytes = Vec::new();
        while decode(&bytes).0 != "first" {
            bytes.extend(client.chunk());
        }
        replica.send(" second");
        drop(replica);
        bytes.extend(
            std::iter::repeat_with(|| client.chunk()).take_while(|chunk| !chunk.is_empty()).flatten(),
        );
        assert_eq!(decode(&bytes), ("first second".to_owned(), true));
    }
}

#[test]
fn event_streams_are_not_compressed_and_outlast_the_removal_of_their_replica() {
    let mut setup = Setup::new();
    setup.change(|route| route.compress = true);
    let mut client = setup.client();
    client.ask("GET /", "Accept-Encoding: gzip\n");
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 200 OK\nContent-Type: text/event-stream\n\n");
    assert_eq!(client.head().get("content-encoding"), None);
    setup.set_ready(&[]);
    assert!(setup.proxy.draining().is_empty());
    replica.send("data");
    assert_eq!(client.chunk(), b"data");
}

#[test]
fn websockets_keep_early_bytes_and_outlast_the_removal_of_their_route() {
    let mut setup = Setup::new();
    let mut client = setup.client();
    client
        .send("GET / HTTP/1.1\nHost: shop.test\nConnection: keep-alive, Upgrade\nUpgrade: websocket\n\nping");
    let mut replica = setup.accept(1);
    assert_eq!(replica.head().get("upgrade"), Some("websocket"));
    replica.send("HTTP/1.1 101 Switching Protocols\nConnection: Upgrade\nUpgrade: websocket\n\npong");
    assert_eq!(client.head().get("connection"), Some("Upgrade"));
    assert_eq!((client.bytes(4), replica.bytes(4)), (b"pong".to_vec(), b"ping".to_vec()));
    setup.proxy.configure(Default::default());
    assert!(setup.proxy.draining().is_empty());
    client.send("more");
    assert_eq!(replica.bytes(4), b"more");
    replica.send("bye");
    drop(replica);
    assert_eq!(client.rest(), "bye");
    eventually(0, || setup.proxy.status().connections);
    setup.expect_responses(&[(1, 1, 0)]);
}

#[test]
fn an_upgrade_that_the_client_did_not_request_is_refused() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut replica = setup.accept(1);
    replica.head();
    replica.send("HTTP/1.1 101 Switching Protocols\nConnection: Upgrade\nUpgrade: h2c\n\n");
    assert_eq!(client.status(), 502);
}

#[test]
fn a_connection_with_surplus_bytes_or_an_unfinished_upload_serves_no_other_request() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut with_surplus = setup.accept(1);
    with_surplus.head();
    with_surplus.send("HTTP/1.1 200 OK\nContent-Length: 2\n\nokHTTP/1.1 200 OK\nContent-Length: 6\n\nsecret");
    assert_eq!(client.message().1, "ok");

    client.ask("PUT /", "Content-Length: 5\n").send("sta");
    let mut unfinished = setup.accept(1);
    unfinished.head();
    assert_eq!(unfinished.bytes(3), b"sta");
    unfinished.reply(200, "early");
    assert_eq!(client.message().1, "early");

    let mut client = setup.client();
    client.ask("GET /", "");
    setup.accept(1).serve();
    assert_eq!(
        (client.status(), with_surplus.rest(), unfinished.rest()),
        (200, String::new(), String::new())
    );
}

#[test]
fn a_connection_serves_further_requests_after_chunked_responses() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /", "");
    let mut replica = setup.accept(1);
    for trailers in ["", "sum: 1\n", ""] {
        assert_eq!(replica.head().line(), "GET / HTTP/1.1");
        replica.send(&format!("HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n1\na\n0\n{trailers}\n"));
        assert_eq!(
            (client.head().status(), client.chunk(), client.chunk()),
            (200, b"a".to_vec(), Vec::new())
        );
        client.ask("GET /", "");
    }
}

#[test]
fn an_invalid_or_endless_head_of_a_response_becomes_a_502() {
    let setup = Setup::new();
    let endless = format!("HTTP/1.1 200 OK\r\nA: {}", "a".repeat(64 << 10));
    for response in
        ["HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab", "SSH-2.0\r\n", &endless]
    {
        let mut client = setup.client();
        client.post();
        let mut replica = setup.accept(1);
        replica.message();
        replica.0.get_mut().write_all(response.as_bytes()).unwrap();
        assert_eq!((client.status(), replica.rest().as_str()), (502, ""));
    }
}

#[test]
fn trailers_and_reason_phrases_reach_the_other_side() {
    let setup = Setup::new();
    let mut client = setup.client();
    client
        .ask("POST /", "Transfer-Encoding: chunked\nTrailer: sum\nTE: trailers\n")
        .send("1\na\n0\nsum: 1\n\n");
    let mut replica = setup.accept(1);
    replica.head();
    assert_eq!((replica.chunk(), replica.head().get("sum")), (b"a".to_vec(), Some("1")));
    replica.send("HTTP/1.1 200 Fine\nTransfer-Encoding: chunked\nTrailer: sum\n\n1\nb\n0\nsum: 2\n\n");
    assert_eq!((client.head().line(), client.chunk()), ("HTTP/1.1 200 Fine", b"b".to_vec()));
    assert_eq!(client.head().get("sum"), Some("2"));
}

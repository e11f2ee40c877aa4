//! Unauthenticated connections to an open port, also with frames that no client of wharf sends.

use std::{sync::Arc, time::Duration};

use proto::v1::{AccessRole, control_client::ControlClient};
use rustls::time_provider::DefaultTimeProvider;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::Code;
use trust::{
    identity::any_server_name,
    tls::{ClientAuth, ServerTrust, client_config},
    token::access::AccessTokenText,
};

use crate::{
    fixture::{everything, in_time},
    founded::{Founded, bearer, with},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refuses_headers_above_the_limit() {
    let founded = Founded::start().await;
    let token = founded.token("ci", AccessRole::Viewer, &[], None).await;
    let shown = format!("Bearer {}", "x".repeat(12 << 10));
    let mut users = ControlClient::new(founded.over_tls(&token).await);
    let refused = users.status(with(everything(), &[("authorization", &shown)])).await.unwrap_err();
    // Request Header Fields Too Large (RFC 6585), for which gRPC has no code.
    assert_eq!(refused.code(), Code::Unknown, "{refused:?}");
    assert!(refused.message().contains("HTTP status code 431"), "{refused:?}");
}

/// Connections that are silent before or after the TLS handshake cost the server a limited time, and do not affect
/// users.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_do_not_block_users() {
    let founded = Founded::start().await;
    let token = founded.token("ci", AccessRole::Viewer, &[], None).await;
    let shown = bearer(&token);
    // More connections than may be in the TLS handshake at once, all of them silent.
    let mut silent = Vec::new();
    for _ in 0..130 {
        silent.push(TcpStream::connect(founded.address).await.unwrap());
    }
    let answer = async {
        let users = founded.over_tls(&token).await;
        ControlClient::new(users).status(with(everything(), &[("authorization", &shown)])).await
    };
    // The silent connections are closed for new ones long before they time out.
    in_time("a user is let in", answer).await.unwrap();
    let mut byte = [0];
    let closed = in_time("a silent connection is closed", silent[0].read(&mut byte)).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
}

/// Frame types, settings and error codes of HTTP/2 (RFC 9113, sections 6 and 7).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const REFUSED_STREAM: u32 = 7;
const ENHANCE_YOUR_CALM: u32 = 11;

/// An HTTP/2 client that sends any frame it is told to.
struct Frames(TlsStream<TcpStream>);

struct Frame {
    kind: u8,
    payload: Vec<u8>,
}

impl Frames {
    /// Completes the TLS handshake as a user does, and begins HTTP/2.
    async fn open(founded: &Founded, token: &AccessTokenText) -> Frames {
        let believe = ServerTrust::Pin(token.token.cluster, token.token.pin);
        let config =
            client_config(ClientAuth::NoCertificate, believe, Arc::new(DefaultTimeProvider)).unwrap();
        let tcp = TcpStream::connect(founded.address).await.unwrap();
        let name = any_server_name(founded.identity.cluster);
        let mut tls = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap();
        tls.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut frames = Frames(tls);
        frames.send(SETTINGS, 0, 0, &[]).await;
        frames
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
        frame.extend([kind, flags]);
        frame.extend(stream.to_be_bytes());
        frame.extend(payload);
        self.0.write_all(&frame).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Begins a call, and never sends its message.
    async fn begin(&mut self, stream: u32, path: &str) {
        const END_HEADERS: u8 = 4;
        // RFC 7541, appendix A: POST, http, and a path as a literal.
        let mut head = vec![0x83, 0x86, 0x04, path.len() as u8];
        head.extend(path.bytes());
        // The `:authority` header, as a literal.
        head.extend([0x01, 1, b'x']);
        self.send(HEADERS, END_HEADERS, stream, &head).await;
    }

    async fn receive(&mut self) -> std::io::Result<Frame> {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut payload = vec![0; length];
        self.0.read_exact(&mut payload).await?;
        Ok(Frame { kind: head[3], payload })
    }

    /// The limit of concurrent streams that the server announces.
    async fn streams(&mut self) -> u32 {
        loop {
            let frame = self.receive().await.unwrap();
            if frame.kind != SETTINGS {
                continue;
            }
            for setting in frame.payload.chunks(6) {
                if u16::from_be_bytes([setting[0], setting[1]]) == MAX_CONCURRENT_STREAMS {
                    return u32::from_be_bytes(setting[2..].try_into().unwrap());
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closes_connections_whose_headers_do_not_end() {
    let founded = Founded::start().await;
    let token = founded.token("ci", AccessRole::Viewer, &[], None).await;
    let mut client = Frames::open(&founded, &token).await;
    // RFC 7541, appendix A: POST.
    client.send(HEADERS, 0, 1, &[0x83]).await;
    // For its small limit of headers, the server accepts five of these frames.
    for _ in 0..6 {
        // The header `a: b`, as a literal.
        client.send(CONTINUATION, 0, 1, &[0, 1, b'a', 1, b'b']).await;
    }
    let closed = async {
        loop {
            let frame = client.receive().await.unwrap();
            if frame.kind == GOAWAY {
                return u32::from_be_bytes(frame.payload[4..8].try_into().unwrap());
            }
        }
    };
    assert_eq!(in_time("the connection is closed", closed).await, ENHANCE_YOUR_CALM);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_connections_may_open_few_streams() {
    let founded = Founded::start().await;
    let token = founded.token("ci", AccessRole::Viewer, &[], None).await;
    let mut client = Frames::open(&founded, &token).await;
    let may = in_time("the server's settings", client.streams()).await;
    assert!((64..=128).contains(&may), "{may} streams at once");
    // The client ignores the limit. Each of these calls waits for its message.
    for number in 0..=may {
        client.begin(1 + 2 * number, "/wharf.v1.Join/Join").await;
    }
    let refused = async {
        loop {
            let frame = client.receive().await.unwrap();
            if frame.kind == RST_STREAM {
                return u32::from_be_bytes(frame.payload[..].try_into().unwrap());
            }
        }
    };
    assert_eq!(in_time("a stream too many is refused", refused).await, REFUSED_STREAM);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_give_way_to_new_ones_and_authenticated_ones_are_kept() {
    let founded = Founded::start().await;
    let token = founded.token("ci", AccessRole::Viewer, &[], None).await;
    let shown = bearer(&token);
    let mut users = ControlClient::new(founded.over_tls(&token).await);
    let mut watch = users.watch(with(everything(), &[("authorization", &shown)])).await.unwrap().into_inner();
    watch.message().await.unwrap().unwrap();
    // More connections than one address may hold, all of them silent.
    let mut silent = Vec::new();
    for _ in 0..80 {
        silent.push(Frames::open(&founded, &token).await);
    }
    let mut newcomer = ControlClient::new(founded.over_tls(&token).await);
    let asked = newcomer.status(with(everything(), &[("authorization", &shown)]));
    in_time("a newcomer is answered", asked).await.unwrap();
    let oldest = async { while silent[0].receive().await.is_ok() {} };
    in_time("the oldest that is silent is gone", oldest).await;
    // Authenticated connections do not give way, and their streams continue.
    let again = users.status(with(everything(), &[("authorization", &shown)]));
    in_time("an answer over the connection that there was", again).await.unwrap();
    let continues = tokio::time::timeout(Duration::from_millis(300), watch.message()).await;
    assert!(!matches!(continues, Ok(Ok(None) | Err(_))), "{continues:?}");
}

//! The loopback form and the guards, with a server that only tells who the caller is.

use std::{convert::Infallible, os::unix::fs::MetadataExt as _};

use client::{Client, ConnectOptions, ConnectionTarget, Consistency, IfRefused};
use http_body_util::{BodyExt as _, Full};
use hyper::{HeaderMap, Request, Response, body::Bytes};
use tempfile::TempDir;
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Status, body::Body};

use super::*;
use crate::access::{Loopback, Port};

async fn answer_call(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    let message: &[u8] = match request.uri().path() {
        // The name `ada` and the first role.
        "/wharf.v1.Control/GetCaller" => b"\0\0\0\0\x07\x0a\x03ada\x10\x01",
        "/wharf.v1.Cluster/GetCluster" => &[0; 5],
        _ => return Ok(Status::unimplemented("").into_http()),
    };
    let mut trailers = HeaderMap::new();
    Status::ok("").add_header(&mut trailers).unwrap();
    let body = Full::new(Bytes::from_static(message)).with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(Response::new(Body::new(body)))
}

async fn bind(port: Port) -> (Result<Loopback, client::Error>, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
    tokio::spawn(
        tonic::transport::Server::builder().serve_with_incoming(tower::service_fn(answer_call), incoming),
    );
    let options = ConnectOptions {
        consistency: Consistency::Linearizable,
        if_refused: IfRefused::Fail,
        on_wait: |_| {},
    };
    let client = Client::connect(&ConnectionTarget::Socket(socket), options).await.unwrap();
    (Loopback::bind(client, "test".to_owned(), port).await, folder)
}

/// A browser that has opened the printed address.
struct Browser {
    port: u16,
    /// Header lines.
    host: String,
    cookie: String,
    key: String,
    _folder: TempDir,
}

async fn open(limits: Limits) -> Browser {
    let (dashboard, _folder) = bind(Port::Exactly(0)).await;
    let dashboard = dashboard.unwrap();
    let (port, address) = (dashboard.port(), dashboard.address().parse::<Uri>().unwrap());
    tokio::spawn(dashboard.serve_pages(pages(), limits));
    let (host, key) =
        (format!("host: {}", address.authority().unwrap()), address.query().unwrap().to_owned());
    let opened = send(port, &format!("GET /?{key}"), &[&host], "").await;
    assert_eq!((opened.status, opened.header("location")), (303, Some("/")));
    let (cookie, attributes) = opened.header("set-cookie").unwrap().split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Lax");
    Browser { port, host, cookie: format!("cookie: {cookie}"), key, _folder }
}

#[tokio::test]
async fn pages_need_the_key_of_this_run() {
    let Browser { port, host, cookie, key, _folder } = open(Limits::USUAL).await;
    let other = open(Limits::USUAL).await;
    assert_ne!(host.rsplit_once(':').unwrap().0, other.host.rsplit_once(':').unwrap().0);
    assert_eq!(send(port, "GET /", &[&host, &cookie], "").await.body, "page of ada");
    for wrong in [&other.cookie, &cookie[..cookie.len() - 1], "x: y"] {
        for line in ["GET /".to_owned(), "GET /unknown".to_owned(), format!("GET /?{}", other.key)] {
            let refused = send(port, &line, &[&host, wrong], "").await;
            assert_eq!((refused.status, refused.header("set-cookie")), (401, None), "{line}");
            assert!(refused.body.contains("wharf ui") && !refused.body.contains(&key), "{refused:?}");
        }
    }
    let background = send(port, "GET /", &[&host, "wharf-live: 1"], "").await;
    assert_eq!((background.status, background.body.as_str()), (401, ""));
    for (target, location) in [("/jobs?a=1&KEY&b=2", "/jobs?a=1&b=2"), ("//other.test/?KEY", "/")] {
        let moved = send(port, &format!("GET {}", target.replace("KEY", &key)), &[&host], "").await;
        assert_eq!(moved.header("location"), Some(location));
    }
}

#[tokio::test]
async fn refuses_other_hosts_and_origins() {
    let Browser { port, host, cookie, _folder, .. } = open(Limits::USUAL).await;
    let own = host.replace("host: ", "origin: http://");
    for (line, host, origin, status) in [
        ("POST /", host.as_str(), own.as_str(), 200),
        ("POST /", "host: localhost:9000", "origin: http://localhost:9000", 200),
        ("GET /", "host: [::1]:9000", "x: y", 200),
        ("GET /", "host: other.test", "x: y", 421),
        ("GET /", "host: localhost.other.test", "x: y", 421),
        ("GET /", "host: other.test@localhost", "x: y", 421),
        ("GET /", "x: y", "x: y", 421),
        ("POST /", &host, "x: y", 403),
        ("POST /", &host, "origin: null", 403),
        ("POST /", "host: localhost:9000", "origin: http://localhost:9001", 403),
        ("GET /", &host, "origin: http://other.test", 403),
    ] {
        assert_eq!(
            send(port, line, &[host, origin, &cookie], "").await.status,
            status,
            "{line} {host} {origin}"
        );
    }
}

#[tokio::test]
async fn all_responses_have_the_protective_headers() {
    let Browser { port, host, cookie, _folder, .. } = open(Limits::USUAL).await;
    let style = format!("GET {}", crate::assets::url("style.css"));
    for (line, headers, status) in [
        ("GET /", [host.as_str(), &cookie], 200),
        ("GET /unknown", [&host, &cookie], 404),
        ("GET /", [&host, "x: y"], 401),
        ("GET /", ["host: other.test", &cookie], 421),
        (&style, [&host, "x: y"], 200),
    ] {
        let answer = send(port, line, &headers, "").await;
        let policy = answer.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none';") && policy.contains("frame-ancestors 'none'"));
        assert_eq!((answer.status, answer.header("x-content-type-options")), (status, Some("nosniff")));
        assert_eq!(answer.header("referrer-policy"), Some("same-origin"));
        assert_eq!(answer.header("cache-control") == Some("no-store"), line != style, "{line}");
    }
}

#[tokio::test]
async fn limits_the_size_of_requests() {
    let Browser { port, host, cookie, _folder, .. } = open(Limits::USUAL).await;
    let headers = [host.as_str(), &cookie, &host.replace("host: ", "origin: http://")];
    assert_eq!(send(port, "POST /", &headers, &"x".repeat(64 << 10)).await.status, 200);
    assert_eq!(send(port, "POST /", &headers, &"x".repeat((64 << 10) + 1)).await.status, 413);
    let endless = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(64 << 10));
    assert_eq!(finish(begin(port, &endless).await).await.status, 431);
}

#[tokio::test(start_paused = true)]
async fn slow_requests_lose_their_connection_to_one_that_waits() {
    timing::step_clock();
    let limit = Duration::from_secs(1);
    let Browser { port, host, cookie, _folder, .. } =
        open(Limits { connections: 2, head: limit, body: limit }).await;
    let began = tokio::time::Instant::now();
    let slow_head = begin(port, "GET / HTTP/1.1\r\n").await;
    let slow_body = begin(port, &format!("GET / HTTP/1.1\r\n{host}\r\ncontent-length: 2\r\n\r\nx")).await;
    assert_eq!(send(port, "GET /", &[&host, &cookie], "").await.status, 200);
    assert!(began.elapsed() >= limit, "the third connection did not wait");
    assert_eq!((finish(slow_head).await.status, finish(slow_body).await.status), (0, 408));
}

#[tokio::test]
async fn a_ticket_works_once_and_only_for_its_user() {
    for (offset, statuses) in [(0, [303, 401]), (1, [401, 401])] {
        let (dashboard, folder) = bind(Port::Exactly(0)).await;
        let dashboard = dashboard.unwrap();
        let user = folder.path().metadata().unwrap().uid() + offset;
        let (port, address) = (dashboard.port(), dashboard.address());
        let ticket: Uri = dashboard.ticket_for(user).unwrap().parse().unwrap();
        tokio::spawn(dashboard.serve_pages(pages(), Limits::USUAL));
        assert_eq!(send(port, "GET /open/wrong", &["host: 127.0.0.1"], "").await.status, 401);
        for status in statuses {
            let answer = send(port, &format!("GET {}", ticket.path()), &["host: 127.0.0.1"], "").await;
            assert_eq!(
                (answer.status, answer.header("location")),
                (status, (status == 303).then_some(&*address))
            );
        }
    }
}

#[tokio::test]
async fn avoids_a_port_that_another_program_has_on_either_loopback_address() {
    for address in ["127.0.0.1:0", "[::1]:0"] {
        // The machine may have no IPv6.
        let Ok(other) = TcpListener::bind(address).await else { continue };
        let taken = other.local_addr().unwrap().port();
        assert!(bind(Port::Exactly(taken)).await.0.unwrap_err().help.unwrap().contains("--port"));
        assert_ne!(bind(Port::Preferably(taken)).await.0.unwrap().port(), taken);
    }
}

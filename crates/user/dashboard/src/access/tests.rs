//! Both forms of the dashboard over HTTP. `tests/suites/several_hosts/dashboard_access.rs` signs in with a real cluster.

mod loopback;
mod published;

use std::time::Duration;

use axum::{Extension, Router, http::Uri, routing::get};
use proptest::prelude::*;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{connections::Limits, guards::within_site};
use crate::session::Session;

/// Generous, because the machine may be loaded.
const SOON: Duration = Duration::from_secs(60);

fn pages() -> Router {
    let name =
        |Extension(session): Extension<Session>| async move { format!("page of {}", session.caller.name) };
    Router::new().route("/", get(name).post(name))
}

#[derive(Debug)]
struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

async fn begin(port: u16, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// Reads until the dashboard closes or resets the connection.
async fn finish(mut stream: TcpStream) -> Answer {
    let mut bytes = Vec::new();
    let _ = tokio::time::timeout(SOON, stream.read_to_end(&mut bytes)).await.expect("the connection ends");
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).map_or(0, |status| status.parse().unwrap());
    Answer { status, head: head.to_owned(), body: body.to_owned() }
}

/// `line` is the method and the target.
async fn send(port: u16, line: &str, headers: &[&str], body: &str) -> Answer {
    let (headers, length) = (headers.join("\r\n"), body.len());
    let text = format!(
        "{line} HTTP/1.1\r\n{headers}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    );
    finish(begin(port, &text).await).await
}

proptest! {
    #[test]
    fn visitors_return_only_to_paths_of_the_site(wanted in r"[/\\]{0,3}[\t\n /\\a.:@?é]{0,8}") {
        let path = within_site(&wanted);
        // As browsers read it, by the URL standard.
        let read = path.replace(['\t', '\n'], "").replace('\\', "/");
        prop_assert!(read.starts_with('/') && !read.starts_with("//"), "{path:?}");
        prop_assert!(read.parse::<Uri>().is_ok(), "{path:?}");
    }
}

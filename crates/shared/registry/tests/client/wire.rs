//! Servers that end connections in ways that HTTP libraries do not support.

use std::{net::SocketAddr, sync::atomic::AtomicUsize, sync::atomic::Ordering};

use image_name::Digest;
use registry::{Client, Config, Timeouts};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use crate::{
    blobs::content,
    config,
    documents::{MANIFEST, resolve},
    set, timeouts,
};

/// Responds to the first request of each connection with `answer`, which gets the number of the connection.
async fn start(answer: impl Fn(usize) -> Vec<u8> + Send + 'static, then: Then) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let count = AtomicUsize::new(0);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let answer = answer(count.fetch_add(1, Ordering::Relaxed));
            tokio::spawn(async move {
                read_head(&mut stream).await;
                stream.write_all(&answer).await.unwrap();
                if let Then::CloseAtNextRequest = then {
                    read_head(&mut stream).await;
                }
            });
        }
    });
    address
}

#[derive(Clone, Copy)]
enum Then {
    Close,
    /// Simulates a server that has just closed an idle connection.
    CloseAtNextRequest,
}

async fn read_head(stream: &mut TcpStream) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
}

fn client(server: SocketAddr, attempts: u32) -> Client {
    let timeouts = Timeouts { attempts, ..timeouts() };
    Client::new(Config { plain_http: set(&server.to_string()), timeouts, ..config() }).unwrap()
}

#[tokio::test]
async fn requests_on_closed_idle_connections_are_repeated() {
    let head =
        "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.oci.image.manifest.v1+json\r\nContent-Length";
    let answer = format!("{head}: {}\r\n\r\n{MANIFEST}", MANIFEST.len());
    let server = start(move |_| answer.clone().into_bytes(), Then::CloseAtNextRequest).await;
    let client = client(server, 1);
    for _ in 0..3 {
        resolve(&client, &format!("{server}/app")).await.unwrap();
    }
}

/// Without a length, only the blob's size distinguishes the end from a broken connection.
#[tokio::test]
async fn bodies_that_end_with_the_connection_are_resumed() {
    let content = content(1000);
    let served = content.clone();
    let answer = move |count: usize| {
        let length = [400, 700, 1000][count];
        [b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", &served[..length]].concat()
    };
    let server = start(answer, Then::Close).await;
    let mut blob =
        client(server, 2).blob(&format!("{server}/app"), &Digest::of(b""), 1000, None).await.unwrap();
    let mut all = Vec::new();
    while let Some(data) = blob.next().await.unwrap() {
        all.extend_from_slice(&data);
    }
    assert!(all == content);
}

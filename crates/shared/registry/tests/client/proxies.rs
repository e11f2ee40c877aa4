//! Requests through a proxy. `registry.test` has no address, so only the proxy can reach it.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use registry::{Client, Config, Proxies};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

use crate::{
    config,
    documents::{manifest, resolve},
    explain,
    server::{Authority, Reply, Server},
    set,
};

fn client(proxy: SocketAddr, authority: &Authority) -> Client {
    let read = |name: &str| name.ends_with("s_proxy").then(|| format!("http://me:secret@{proxy}"));
    let read =
        |name: &str| read(name).or_else(|| (name == "http_proxy").then(|| format!("me:secret@{proxy}")));
    let proxies = Proxies::from_variables(read).unwrap();
    let extra_authorities = authority.root.clone().into_bytes();
    Client::new(Config { proxies, extra_authorities, plain_http: set("plain.test"), ..config() }).unwrap()
}

/// Starts a proxy that opens all tunnels to `target`. Returns its address and the request heads that it receives.
async fn tunnel_to(target: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heads = Arc::new(Mutex::new(Vec::new()));
    let log = heads.clone();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await.unwrap());
            }
            log.lock().unwrap().push(String::from_utf8(head).unwrap());
            client.write_all(b"HTTP/1.1 200 Connection established\r\nVia: x\r\n\r\n").await.unwrap();
            let mut server = TcpStream::connect(target).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    (address, heads)
}

#[tokio::test]
async fn https_goes_through_a_tunnel() {
    let authority = Authority::new();
    let server = Server::start_tls(&authority, |_| manifest()).await;
    let (proxy, heads) = tunnel_to(server.address).await;
    resolve(&client(proxy, &authority), "registry.test/app").await.unwrap();
    let expected = "CONNECT registry.test:443 HTTP/1.1\r\nHost: registry.test:443\r\n\
                    Proxy-Authorization: Basic bWU6c2VjcmV0\r\n\r\n";
    assert_eq!(*heads.lock().unwrap(), [expected]);
    assert_eq!(server.seen()[0].header("proxy-authorization"), None);
}

#[tokio::test]
async fn names_servers_that_do_not_speak_tls() {
    let server = Server::start(|_| manifest()).await;
    let (proxy, _) = tunnel_to(server.address).await;
    let error = resolve(&client(proxy, &Authority::new()), "registry.test/app").await.unwrap_err();
    assert!(!error.is_temporary());
    let text = explain(error);
    assert!(
        text.ends_with("it does not speak TLS; if it serves plain HTTP, allow that for this registry"),
        "{text}"
    );
}

#[tokio::test]
async fn plain_http_is_sent_to_the_proxy() {
    let proxy = Server::start(|_| manifest()).await;
    resolve(&client(proxy.address, &Authority::new()), "plain.test/app").await.unwrap();
    assert_eq!(proxy.seen_uris(), ["http://plain.test/v2/app/manifests/latest"]);
    assert_eq!(proxy.seen()[0].header("proxy-authorization"), Some("Basic bWU6c2VjcmV0"));
    assert_eq!(proxy.seen()[0].header("host"), Some("plain.test"));
}

#[tokio::test]
async fn names_the_proxy_that_refuses() {
    let proxy = Server::start(|_| Reply::new(407, "")).await;
    let text =
        explain(resolve(&client(proxy.address, &Authority::new()), "registry.test/app").await.unwrap_err());
    let expected = "registry.test cannot be reached: the proxy 127.0.0.1:PORT does not connect: \
                    HTTP/1.1 407 Proxy Authentication Required";
    assert!(text.ends_with(expected), "{text}");
}

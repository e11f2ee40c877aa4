//! Orders through the proxy in `HTTPS_PROXY`.

use std::{
    env,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    process::Command,
};

use super::{Ca, Site};
use crate::fixture::Home;

const NAME: &str = "certificates::forward_proxy::orders_use_the_proxy_of_the_environment";
const IS_CHILD: &str = "WHARF_TEST_BEHIND_PROXY";
/// Loopback addresses never use a proxy. This one does, and a direct connection would not leave the host either.
const CA_HOST: &str = "0.0.0.0";

async fn tunnel(client: TcpStream, tunnels: Arc<AtomicU32>) {
    let (mut client, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert!(client.read_line(&mut head).await.unwrap() > 0);
    }
    let (port, _) = head.strip_prefix(&format!("CONNECT {CA_HOST}:")).unwrap().split_once(' ').unwrap();
    let mut ca = TcpStream::connect((Ipv4Addr::LOCALHOST, port.parse::<u16>().unwrap())).await.unwrap();
    tunnels.fetch_add(1, Ordering::SeqCst);
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    drop(copy_bidirectional(&mut client, &mut ca).await);
}

/// The test runs itself again, because all tests of a process share its environment.
#[tokio::test(flavor = "multi_thread")]
async fn orders_use_the_proxy_of_the_environment() {
    if env::var_os(IS_CHILD).is_some() {
        let site = Site::start_in(Home::new(), Arc::new(Ca::start_as(CA_HOST).await), Arc::default()).await;
        site.configure(&site.ca, None).await;
        site.apply("{host: shop.invalid}").await;
        site.until_valid().await;
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args([NAME, "--exact"])
        .env(IS_CHILD, "1")
        .env("HTTPS_PROXY", listener.local_addr().unwrap().to_string());
    child.env_remove("https_proxy").env_remove("no_proxy").env_remove("NO_PROXY");
    let tunnels = Arc::new(AtomicU32::new(0));
    let serve = async {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(tunnel(client, tunnels.clone()));
        }
    };
    tokio::select! {
        output = child.kill_on_drop(true).output() => {
            let output = output.unwrap();
            assert!(output.status.success() && tunnels.load(Ordering::SeqCst) > 0, "{output:?}");
        }
        () = serve => panic!("the proxy has stopped"),
    }
}

//! A host disappears without closing its connections. Other hosts stop using it long before it counts as down.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use tests::{Hosts, hosts::Cut, wait_for};

use crate::several_hosts::hello;

const PORT: u16 = 8080;
/// Longer than any response takes, but shorter than a client's second connection attempt.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(800);
/// The documented time is two seconds. The tests may run on a machine under load.
const MAX_FAILOVER_DURATION: Duration = Duration::from_secs(4);
/// Enough connections to reach every replica several times.
const CONSECUTIVE_REQUESTS: usize = 12;

fn connect(host: IpAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&SocketAddr::from((host, PORT)), RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(stream)
}

fn answers(host: IpAddr) -> bool {
    connect(host).and_then(ask).is_ok_and(|answer| answer.contains(" 200 "))
}

fn ask(mut stream: TcpStream) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Whether the server has ended the connection. It waits for a request otherwise.
fn has_ended(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).expect("an open socket");
    let seen = stream.peek(&mut [0]);
    stream.set_nonblocking(false).expect("an open socket");
    !seen.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

#[test]
fn new_connections_avoid_a_host_soon_after_its_loss() {
    let hosts = Hosts::start(3);
    hello(&hosts);
    let entrance = hosts.address(1);
    let all_answer = || match (0..CONSECUTIVE_REQUESTS).filter(|_| answers(entrance)).count() {
        CONSECUTIVE_REQUESTS => Ok(()),
        count => Err(count),
    };
    wait_for("every replica to answer", Duration::from_secs(30), all_answer);
    // The lost host may be the leader.
    let lost = if hosts.leader() == 1 { 2 } else { hosts.leader() };
    let mut waiting: Vec<TcpStream> =
        (0..CONSECUTIVE_REQUESTS).map(|_| connect(entrance).expect("a connection")).collect();
    hosts.cut(lost, Cut::Both);
    let began = Instant::now();
    assert!(all_answer().is_err(), "a third of the replicas cannot be reached");
    wait_for("connections to avoid the host", Duration::from_secs(30), all_answer);
    let took = began.elapsed();
    println!("connections avoid the lost host after {took:?}");
    assert!(took < timing::promised(MAX_FAILOVER_DURATION), "{took:?}");
    wait_for("the end of connections that only wait", Duration::from_secs(30), || {
        waiting.retain(|stream| !has_ended(stream));
        if waiting.len() == CONSECUTIVE_REQUESTS * 2 / 3 { Ok(()) } else { Err(waiting.len()) }
    });
    println!("connections to the lost host end after {:?}", began.elapsed());
    // The others continue.
    waiting.into_iter().for_each(|stream| assert!(ask(stream).is_ok_and(|answer| answer.contains(" 200 "))));
    hosts.reconnect(lost);
    hosts.wait_until_all_answer();
    hosts.end();
}

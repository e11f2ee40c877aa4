//! Both ends of a test of ports. A probe is the secret of the listener, and its answer is the complement.

use std::{io, time::Duration};

use cli::{Failure, steps::Probe};
use futures_util::{StreamExt as _, stream};
use model::{
    HostRole,
    reserved_ports::{OVERLAY, SERVERS},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};

/// Frees the ports if the connection to the workstation has broken unnoticed.
const MAX_LISTENING: Duration = Duration::from_secs(120);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RESEND_INTERVAL: Duration = Duration::from_millis(300);
/// Below the usual limit of open files.
const CONCURRENT_PROBES: usize = 500;

pub(super) async fn listen(secret: u64) -> Result<(), Failure> {
    let is_free = |role| super::join::identity(role).map(|it| it.is_none());
    for (role, port) in [(HostRole::Server, SERVERS), (HostRole::Agent, OVERLAY)] {
        // A daemon that restarts must get its port.
        if is_free(role)?
            && let Ok(listener) = TcpListener::bind(("0.0.0.0", port)).await
        {
            tokio::spawn(answer_connections(listener, secret));
        }
    }
    if is_free(HostRole::Agent)?
        && let Ok(socket) = UdpSocket::bind(("0.0.0.0", OVERLAY)).await
    {
        tokio::spawn(answer_packets(socket, secret));
    }
    cli::print("null\n")?;
    let _ = timeout(MAX_LISTENING, tokio::io::stdin().read_u8()).await;
    Ok(())
}

async fn answer_connections(listener: TcpListener, secret: u64) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(timeout(PROBE_TIMEOUT, async move {
            if stream.read_u64().await? == secret { stream.write_u64(!secret).await } else { Ok(()) }
        }));
    }
}

async fn answer_packets(socket: UdpSocket, secret: u64) {
    let mut packet = [0; 8];
    while let Ok((length, sender)) = socket.recv_from(&mut packet).await {
        if packet[..length] == secret.to_be_bytes() {
            let _ = socket.send_to(&(!secret).to_be_bytes(), sender).await;
        }
    }
}

pub(super) async fn probe(probes: Vec<Probe>) -> Vec<Probe> {
    let results = stream::iter(probes).map(async |probe| {
        matches!(timeout(PROBE_TIMEOUT, is_answered(&probe)).await, Ok(Ok(true))).then_some(probe)
    });
    results.buffer_unordered(CONCURRENT_PROBES).flat_map(stream::iter).collect().await
}

async fn is_answered(Probe { address, is_udp, secret }: &Probe) -> io::Result<bool> {
    let Some(secret) = *secret else { return TcpStream::connect(address).await.map(|_| true) };
    if !is_udp {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_u64(secret).await?;
        return Ok(stream.read_u64().await? == !secret);
    }
    // Not connected, because a host with several addresses can answer from another one.
    let (socket, mut answer) = (UdpSocket::bind("0.0.0.0:0").await?, [0; 8]);
    let target =
        tokio::net::lookup_host(address).await?.find(|it| it.is_ipv4()).ok_or(io::ErrorKind::NotFound)?;
    while answer != (!secret).to_be_bytes() {
        socket.send_to(&secret.to_be_bytes(), target).await?;
        let _ = timeout(RESEND_INTERVAL, socket.recv_from(&mut answer)).await;
    }
    Ok(true)
}

//! Sends one query to one upstream resolver, over UDP and if necessary over TCP.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use crate::{
    core::{
        Transport,
        message::Message,
        reply::{Query, Response},
    },
    tcp::{read_message, write_message},
};

/// The time for opening a connection, after which UDP has to suffice. Some firewalls drop DNS over TCP.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends the query to `server` and returns the answer, which is truncated only if the server does not answer over TCP.
/// The caller limits the time.
pub async fn ask(server: SocketAddr, query: &Query, transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp
        && let Ok(answer) = ask_over_tcp(server, query).await
    {
        return Ok(answer);
    }
    let (answer, is_truncated) = ask_over_udp(server, query).await?;
    if !is_truncated {
        return Ok(answer);
    }
    // A truncated answer is better than none, if the server has cut it at a record boundary.
    let is_usable = Message::parse(&answer).is_ok();
    ask_over_tcp(server, query).await.or_else(|error| if is_usable { Ok(answer) } else { Err(error) })
}

/// Returns the answer, and whether it is truncated.
///
/// Each query has its own port and id, so that forged answers are improbable (RFC 5452). The socket is connected, so
/// the kernel drops packets from other addresses, and reports a port on which nobody listens.
async fn ask_over_udp(server: SocketAddr, query: &Query) -> io::Result<(Vec<u8>, bool)> {
    let any: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    let id = random_id()?;
    socket.send(&query.for_upstream(id)).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let len = socket.recv(&mut buffer).await?;
        let answer = &buffer[..len];
        match query.check_response(id, answer) {
            Response::Complete => return Ok((answer.to_vec(), false)),
            Response::Truncated => return Ok((answer.to_vec(), true)),
            Response::Failed => return Err(io::ErrorKind::InvalidData.into()),
            Response::Unrelated => {}
        }
    }
}

async fn ask_over_tcp(server: SocketAddr, query: &Query) -> io::Result<Vec<u8>> {
    let mut stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await??;
    let id = random_id()?;
    write_message(&mut stream, &query.for_upstream(id)).await?;
    let answer = read_message(&mut stream, usize::from(u16::MAX)).await?;
    match query.check_response(id, &answer) {
        Response::Complete => Ok(answer),
        Response::Truncated | Response::Failed | Response::Unrelated => {
            Err(io::ErrorKind::InvalidData.into())
        }
    }
}

fn random_id() -> io::Result<u16> {
    let mut id = [0; 2];
    getrandom::fill(&mut id)?;
    Ok(u16::from_ne_bytes(id))
}

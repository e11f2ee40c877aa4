//! Queries over TCP, each with its length in front (RFC 7766).

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use error_chain::chain;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::{Id, JoinSet},
    time::timeout,
};

use crate::{
    core::{Decision, Transport},
    server::{ERROR_PAUSE, MAX_QUERY_LEN, Resolver},
};

/// The limit of open connections. Further ones wait until one is closed.
const MAX_CONNECTIONS: usize = 128;
/// The per-client limit, so that one replica cannot use all connections.
const MAX_CONNECTIONS_PER_CLIENT: usize = 16;
/// The time for one whole query to arrive, and for the client to accept the reply.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn serve(listener: TcpListener, resolver: Arc<Resolver>) {
    let mut connections = JoinSet::new();
    let mut clients: HashMap<Id, Ipv4Addr> = HashMap::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, SocketAddr::V4(client))) => {
                    let client = *client.ip();
                    if clients.values().filter(|&&other| other == client).count() < MAX_CONNECTIONS_PER_CLIENT {
                        let task = connections.spawn(serve_connection(stream, client, Arc::clone(&resolver)));
                        clients.insert(task.id(), client);
                    }
                }
                Ok((_, SocketAddr::V6(_))) => {}
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot accept connections for DNS queries");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            },
            Some(ended) = connections.join_next_with_id() => {
                clients.remove(&ended.map_or_else(|panic| panic.id(), |(id, ())| id));
            }
        }
    }
}

/// Answers the queries of one connection in their order, until it is closed or idle.
async fn serve_connection(mut stream: TcpStream, client: Ipv4Addr, resolver: Arc<Resolver>) {
    while let Ok(Ok(message)) = timeout(IDLE_TIMEOUT, read_message(&mut stream, MAX_QUERY_LEN)).await {
        let reply = match resolver.decide(client, &message, Transport::Tcp) {
            Decision::Reply(reply) => reply,
            Decision::Forward(query) => resolver.forward(client, &query).await,
            Decision::Ignore => return,
        };
        if !matches!(timeout(IDLE_TIMEOUT, write_message(&mut stream, &reply)).await, Ok(Ok(()))) {
            return;
        }
    }
}

pub async fn read_message(stream: &mut TcpStream, max_len: usize) -> io::Result<Vec<u8>> {
    let len = usize::from(stream.read_u16().await?);
    if len > max_len {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the DNS message is too long"));
    }
    let mut message = vec![0; len];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Sends length and message together, because some clients expect both in one packet.
pub async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let len = u16::try_from(message.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    stream.write_all(&[&len.to_be_bytes(), message].concat()).await
}

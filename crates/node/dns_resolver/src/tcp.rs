//! Queries over TCP, each with its length in front (RFC 7766).

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use error_chain::chain;
use supervision::contain;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::{Id, JoinSet},
    time::timeout,
};

use crate::{
    core::{Decision, Transport},
    server::{ERROR_PAUSE, MAX_QUERY_LEN, Resolver},
};

/// The limit of open connections. Further ones wait until one is closed.
const MAX_CONNECTIONS: usize = 1024;
/// The per-client limit, so that one replica cannot use all connections.
const MAX_CONNECTIONS_PER_CLIENT: usize = 128;
/// The unanswered queries of one connection. Further ones are read later.
const MAX_PIPELINED: usize = 16;
/// The time for one whole query to arrive, and for the client to accept the reply.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn serve(listener: TcpListener, resolver: Arc<Resolver>) {
    let mut connections = JoinSet::new();
    let mut clients: HashMap<Id, Ipv4Addr> = HashMap::new();
    loop {
        tokio::select! {
            // Connections that have ended must not count against the limit of a client.
            biased;
            Some(ended) = connections.join_next_with_id() => {
                clients.remove(&ended.map_or_else(|panic| panic.id(), |(id, _)| id));
            }
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, SocketAddr::V4(client))) => {
                    let client = *client.ip();
                    if clients.values().filter(|&&other| other == client).count() < MAX_CONNECTIONS_PER_CLIENT {
                        let task = connections.spawn(contain(serve_connection(stream, client, Arc::clone(&resolver))));
                        clients.insert(task.id(), client);
                    }
                }
                Ok((_, SocketAddr::V6(_))) => {}
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot accept connections for DNS queries");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            },
        }
    }
}

/// Answers the queries of one connection until it is closed or idle. A slow answer does not delay later ones (RFC 7766,
/// section 6.2.1.1).
async fn serve_connection(mut stream: TcpStream, client: Ipv4Addr, resolver: Arc<Resolver>) {
    let (mut reader, mut writer) = stream.split();
    let (replies, mut finished) = mpsc::channel(MAX_PIPELINED);
    let read = async move {
        while let Ok(Ok(message)) = timeout(IDLE_TIMEOUT, read_message(&mut reader, MAX_QUERY_LEN)).await {
            let Ok(reply_to) = replies.clone().reserve_owned().await else { return };
            match resolver.decide(client, &message, Transport::Tcp) {
                Decision::Reply(reply) => drop(reply_to.send(reply)),
                Decision::Forward(query) => {
                    let resolver = Arc::clone(&resolver);
                    // The task outlives a closed connection, because other clients may share its answer.
                    tokio::spawn(async move { drop(reply_to.send(resolver.forward(client, &query).await)) });
                }
                Decision::Ignore => return,
            }
        }
    };
    let write = async move {
        while let Some(reply) = finished.recv().await {
            if !matches!(timeout(IDLE_TIMEOUT, write_message(&mut writer, &reply)).await, Ok(Ok(()))) {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

pub async fn read_message(stream: &mut (impl AsyncRead + Unpin), max_len: usize) -> io::Result<Vec<u8>> {
    let len = usize::from(stream.read_u16().await?);
    if len > max_len {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the DNS message is too long"));
    }
    let mut message = vec![0; len];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Sends length and message together, because some clients expect both in one packet.
pub async fn write_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let len = u16::try_from(message.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    stream.write_all(&[&len.to_be_bytes(), message].concat()).await
}

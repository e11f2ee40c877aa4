//! The sockets on which replicas send their queries.

use std::{
    io, net,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use error_chain::chain;
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};
use supervision::{contain, contain_call};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::watch,
    task::JoinSet,
};

use crate::{
    core::{self, Decision, Transport, reply::Query, zone::Zone},
    forward::Forwarder,
    tcp,
};

/// The longest query that is read. Queries have one name and a few options.
pub const MAX_QUERY_LEN: usize = 4096;
/// The pause after an error of a socket, so that a persistent error does not cause a busy loop.
pub const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// The buffer for queries that are not read yet. The kernel's default holds only 256, and drops the rest of a burst.
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;

/// The sockets of a resolver. Queries wait in them until [`serve`] is called.
#[derive(Debug)]
pub struct Sockets {
    pub udp: net::UdpSocket,
    pub tcp: net::TcpListener,
}

impl Sockets {
    /// Binds both sockets to the same address. With port 0, the kernel chooses a port for UDP, which can be in use for
    /// TCP.
    pub fn bind(address: SocketAddrV4) -> io::Result<Sockets> {
        let udp = net::UdpSocket::bind(address)?;
        let tcp = net::TcpListener::bind(udp.local_addr()?)?;
        Ok(Sockets { udp, tcp })
    }
}

/// A running resolver. It stops when this is dropped.
#[derive(Debug)]
pub struct Server {
    address: SocketAddrV4,
    tasks: JoinSet<()>,
}

impl Server {
    /// The address with the port, also if the kernel chose it.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// Stops the resolver, and returns when its address is free again. After a drop, that takes a moment.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

/// The state that the tasks of a server share.
#[derive(Debug)]
pub struct Resolver {
    zone: watch::Receiver<Arc<Zone>>,
    forwarder: Forwarder,
}

impl Resolver {
    /// Decides how to answer a message. If that panics, the message is ignored, because a defect that one message
    /// triggers must not stop the resolver of the whole node.
    pub fn decide(&self, client: Ipv4Addr, message: &[u8], transport: Transport) -> Decision {
        let zone = Arc::clone(&self.zone.borrow());
        let random = fastrand::usize(..);
        let decide = || core::decide(&zone, client, message, transport, random);
        contain_call(decide).unwrap_or_else(|_| {
            tracing::error!(%client, "a DNS query caused a panic");
            Decision::Ignore
        })
    }

    pub async fn forward(&self, client: Ipv4Addr, query: &Query) -> Vec<u8> {
        let servers = self.zone.borrow().caller(client).map(|caller| caller.name_servers.clone());
        let answer =
            contain(Box::pin(self.forwarder.answer(client, &servers.unwrap_or_default(), query))).await;
        answer.unwrap_or_else(|_| core::conclude(query, None))
    }
}

/// Serves on these sockets until the result is dropped. Must be called within a tokio runtime.
///
/// `resolv_conf` is the file with the host's resolvers. It is read again when it changes.
pub fn serve(
    Sockets { udp, tcp }: Sockets,
    zone: watch::Receiver<Arc<Zone>>,
    resolv_conf: PathBuf,
) -> io::Result<Server> {
    let SocketAddr::V4(address) = udp.local_addr()? else {
        return Err(io::Error::other("the resolver needs an IPv4 address"));
    };
    // Only privileged processes may exceed `net.core.rmem_max`.
    set_socket_recv_buffer_size_force(&udp, RECEIVE_BUFFER_BYTES)
        .or_else(|_| set_socket_recv_buffer_size(&udp, RECEIVE_BUFFER_BYTES))?;
    udp.set_nonblocking(true)?;
    tcp.set_nonblocking(true)?;
    let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);
    let resolver = Arc::new(Resolver { zone, forwarder: Forwarder::new(address, resolv_conf) });
    let mut tasks = JoinSet::new();
    tasks.spawn(serve_udp(udp, Arc::clone(&resolver)));
    tasks.spawn(tcp::serve(tcp, resolver));
    Ok(Server { address, tasks })
}

/// Answers queries about services at once, and waits for forwarded ones in the background.
async fn serve_udp(socket: UdpSocket, resolver: Arc<Resolver>) {
    let mut buffer = vec![0; MAX_QUERY_LEN];
    // Only this function owns the socket. So the address is free as soon as this function is cancelled.
    let mut forwarded: JoinSet<(Vec<u8>, SocketAddrV4)> = JoinSet::new();
    loop {
        let (reply, client) = tokio::select! {
            received = socket.recv_from(&mut buffer) => match received {
                Ok((len, SocketAddr::V4(client))) => {
                    match resolver.decide(*client.ip(), &buffer[..len], Transport::Udp) {
                        Decision::Reply(reply) => (reply, client),
                        Decision::Forward(query) => {
                            let resolver = Arc::clone(&resolver);
                            forwarded.spawn(async move { (resolver.forward(*client.ip(), &query).await, client) });
                            continue;
                        }
                        Decision::Ignore => continue,
                    }
                }
                Ok((_, SocketAddr::V6(_))) => continue,
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot receive DNS queries");
                    tokio::time::sleep(ERROR_PAUSE).await;
                    continue;
                }
            },
            Some(Ok(done)) = forwarded.join_next() => done,
        };
        if let Err(error) = socket.send_to(&reply, client).await {
            tracing::debug!(%client, error = chain(&error), "cannot send a DNS reply");
        }
    }
}

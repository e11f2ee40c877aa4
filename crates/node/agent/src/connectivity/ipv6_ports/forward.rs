//! Forwards connections of IPv6 clients to the same port at a loopback address.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6},
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use model::Protocol;
use network::{OUTSIDER_TTL, loopback_stand_in};
use rustix::net::{
    AddressFamily, SocketFlags, SocketType, bind, listen, socket_with,
    sockopt::{set_ip_ttl, set_ipv6_v6only, set_socket_reuseaddr},
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
    sync::mpsc,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::tasks::spawn_contained;

/// The number of connections that may wait to be accepted.
const BACKLOG: i32 = 1_024;
/// The pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A UDP client that is silent for this long is forgotten. Conntrack does the same for IPv4.
const UDP_IDLE: Duration = Duration::from_secs(120);
const MAX_UDP_CLIENTS: usize = 4_096;
/// Packets of one client that wait to be forwarded.
const UDP_QUEUE: usize = 64;
const MAX_DATAGRAM: usize = 65_536;

/// Listens on a port at one or all IPv6 addresses of the host. Connections never go to 127.0.0.1, whose ports may be
/// meant only for the host itself.
pub(super) fn start((protocol, at): (Protocol, SocketAddrV6)) -> io::Result<JoinHandle<()>> {
    forward(protocol, at, (loopback_stand_in(*at.ip()), at.port()).into())
}

fn forward(protocol: Protocol, at: SocketAddrV6, to: SocketAddr) -> io::Result<JoinHandle<()>> {
    Ok(match protocol {
        Protocol::Tcp => {
            let socket = listening(SocketType::STREAM, at)?;
            listen(&socket, BACKLOG)?;
            tokio::spawn(forward_tcp(TcpListener::from_std(socket.into())?, to))
        }
        Protocol::Udp => {
            let socket = UdpSocket::from_std(listening(SocketType::DGRAM, at)?.into())?;
            tokio::spawn(forward_udp(Arc::new(socket), to))
        }
    })
}

/// Returns a socket for IPv6 only: the load balancer has the port for IPv4.
fn listening(kind: SocketType, at: SocketAddrV6) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET6, kind, flags, None)?;
    set_ipv6_v6only(&socket, true)?;
    if kind == SocketType::STREAM {
        // Connections of an earlier agent may still be closing.
        set_socket_reuseaddr(&socket, true)?;
    }
    bind(&socket, &at)?;
    Ok(socket)
}

async fn forward_tcp(listener: TcpListener, to: SocketAddr) {
    loop {
        let Ok((mut client, address)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        spawn_contained(async move {
            // A client whose connection is refused here sees that it ends.
            let Ok(mut replica) = connect(address, to).await else { return };
            let _ = (client.set_nodelay(true), replica.set_nodelay(true));
            let _ended = copy_bidirectional(&mut client, &mut replica).await;
        });
    }
}

async fn connect(client: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(source(client))?;
    mark_outsider(&socket, client)?;
    socket.connect(to).await
}

/// Keeps replicas from seeing the private address of this host in place of a client from outside.
fn mark_outsider(socket: impl AsFd, client: SocketAddr) -> io::Result<()> {
    if client.ip().is_loopback() { Ok(()) } else { Ok(set_ip_ttl(socket, OUTSIDER_TTL.into())?) }
}

/// Returns the address from which the connections of a client are forwarded. It is in 127.0.0.0/8, and the same for all
/// connections of a client, so that services with session affinity distribute IPv6 clients, too.
fn source(client: SocketAddr) -> SocketAddr {
    let IpAddr::V6(client) = client.ip() else { return (Ipv4Addr::LOCALHOST, 0).into() };
    (loopback_stand_in(client), 0).into()
}

/// Each client has a socket of its own, so that the load balancer distributes clients and answers find their way back.
async fn forward_udp(socket: Arc<UdpSocket>, to: SocketAddr) {
    let mut clients: HashMap<SocketAddr, mpsc::Sender<Vec<u8>>> = HashMap::new();
    let mut packet = vec![0; MAX_DATAGRAM];
    loop {
        // Errors are ICMP messages about earlier packets.
        let Ok((length, client)) = socket.recv_from(&mut packet).await else { continue };
        if clients.get(&client).is_none_or(mpsc::Sender::is_closed) {
            clients.retain(|_, queue| !queue.is_closed());
            if clients.len() >= MAX_UDP_CLIENTS {
                continue;
            }
            let (queue, packets) = mpsc::channel(UDP_QUEUE);
            spawn_contained(serve_udp_client(Arc::clone(&socket), client, to, packets));
            clients.insert(client, queue);
        }
        if let Some(queue) = clients.get(&client) {
            // A full queue drops packets, like that of a socket.
            let _ = queue.try_send(packet[..length].to_vec());
        }
    }
}

async fn serve_udp_client(
    socket: Arc<UdpSocket>,
    client: SocketAddr,
    to: SocketAddr,
    mut packets: mpsc::Receiver<Vec<u8>>,
) {
    let Ok(replica) = UdpSocket::bind(source(client)).await else { return };
    if mark_outsider(&replica, client).is_err() || replica.connect(to).await.is_err() {
        return;
    }
    let mut answer = vec![0; MAX_DATAGRAM];
    let mut exchange = async || {
        tokio::select! {
            packet = packets.recv() => {
                // Fails if an earlier packet was refused.
                let _ = replica.send(&packet?).await;
            }
            received = replica.recv(&mut answer) => {
                if let Ok(length) = received {
                    let _ = socket.send_to(&answer[..length], client).await;
                }
            }
        }
        Some(())
    };
    while let Ok(Some(())) = timeout(UDP_IDLE, exchange()).await {}
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net, thread,
    };

    use super::*;

    /// Returns a port that is free for IPv4 and IPv6. It is not ephemeral, so the kernel gives it to no other test.
    fn free_port(protocol: Protocol) -> u16 {
        let is_free = |port: &u16| match protocol {
            Protocol::Tcp => net::TcpListener::bind(("::", *port)).is_ok(),
            Protocol::Udp => net::UdpSocket::bind(("::", *port)).is_ok(),
        };
        (20_000 + (std::process::id() % 10_000) as u16..32_768).find(is_free).unwrap()
    }

    fn forward(protocol: Protocol, port: u16, to: u16) -> io::Result<JoinHandle<()>> {
        let at = SocketAddrV6::new(net::Ipv6Addr::UNSPECIFIED, port, 0, 0);
        super::forward(protocol, at, (Ipv4Addr::LOCALHOST, to).into())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn tcp_connections_pass_in_both_directions_until_both_sides_have_ended() {
        let server = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, to) = (free_port(Protocol::Tcp), server.local_addr().unwrap().port());
        let task = forward(Protocol::Tcp, port, to).unwrap();
        thread::spawn(move || {
            let (mut client, _) = server.accept().unwrap();
            let mut asked = Vec::new();
            client.read_to_end(&mut asked).unwrap();
            asked.reverse();
            client.write_all(&asked).unwrap();
        });
        let asked: Vec<u8> = (0..1_000_000_u32).map(|number| number as u8).collect();
        let (expected, mut answer) = (asked.iter().rev().copied().collect::<Vec<_>>(), Vec::new());
        let mut stream = net::TcpStream::connect(("::1", port)).unwrap();
        stream.write_all(&asked).unwrap();
        stream.shutdown(net::Shutdown::Write).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        assert_eq!(answer, expected);
        task.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn udp_clients_get_their_own_answers() {
        let server = net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let (port, to) = (free_port(Protocol::Udp), server.local_addr().unwrap().port());
        let task = forward(Protocol::Udp, port, to).unwrap();
        thread::spawn(move || {
            let mut packet = [0; 100];
            while let Ok((length, client)) = server.recv_from(&mut packet) {
                server.send_to(&packet[..length], client).unwrap();
            }
        });
        let clients = [0, 1, 2].map(|_| net::UdpSocket::bind("[::1]:0").unwrap());
        for (client, text) in clients.iter().zip(["a", "b", "c"]) {
            client.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
            client.connect(("::1", port)).unwrap();
            client.send(text.as_bytes()).unwrap();
        }
        for (client, text) in clients.iter().zip(["a", "b", "c"]) {
            let mut answer = [0; 100];
            let length = client.recv(&mut answer).unwrap();
            assert_eq!(&answer[..length], text.as_bytes());
        }
        task.abort();
    }

    #[test]
    fn clients_are_forwarded_from_different_addresses() {
        let of = |client: &str| source(client.parse().unwrap()).ip();
        assert_eq!(of("[2001:db8::1]:1000"), of("[2001:db8::1]:2000"));
        assert_ne!(of("[2001:db8::1]:1000"), of("[2001:db8::2]:1000"));
        assert!(of("[2001:db8::1]:1000").is_loopback());
    }

    #[tokio::test]
    async fn a_port_of_another_program_is_refused() {
        let other = net::TcpListener::bind("[::]:0").unwrap();
        let refused = forward(Protocol::Tcp, other.local_addr().unwrap().port(), 1).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
    }
}

//! A resolver with a zone, and clients that send queries to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use dns_resolver::{Server, ServiceRecords, Sockets, Zone, serve};
use model::{Name, ServiceKey};
use simple_dns::{CLASS, Packet, PacketFlag, Question, RCODE, TYPE, rdata::RData};
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    sync::watch,
    time::timeout,
};

use crate::upstream::Upstream;

/// No test takes this long unless something hangs.
pub const DEADLINE: Duration = Duration::from_secs(20);

pub struct Resolver {
    pub server: Server,
    pub zone: watch::Sender<Arc<Zone>>,
    pub resolv_conf: NamedTempFile,
}

/// Binds free ports. The kernel chooses one for UDP, which can be in use for TCP.
pub fn bind() -> Sockets {
    let any = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
    (0..20).find_map(|_| Sockets::bind(any).ok()).expect("a free port")
}

impl Resolver {
    /// Starts a resolver for these upstreams.
    pub fn start(upstreams: &[&Upstream]) -> Resolver {
        Resolver::with_options(upstreams, "")
    }

    /// Starts a resolver whose `resolv.conf` has these options.
    pub fn with_options(upstreams: &[&Upstream], options: &str) -> Resolver {
        Resolver::start_on(bind(), upstreams, options)
    }

    pub fn start_on(sockets: Sockets, upstreams: &[&Upstream], options: &str) -> Resolver {
        let mut lines: String = upstreams.iter().map(|upstream| upstream.line()).collect();
        // The resolver skips its own address. Without any line, it would ask port 53 of this machine.
        let own = sockets.udp.local_addr().unwrap();
        lines += &format!("nameserver {}#{}\noptions {options}\n", own.ip(), own.port());
        let mut resolv_conf = NamedTempFile::new().unwrap();
        resolv_conf.write_all(lines.as_bytes()).unwrap();
        let (zone, receiver) = watch::channel(Arc::new(zone(3)));
        let server = serve(sockets, receiver, resolv_conf.path().into()).expect("a server");
        Resolver { server, zone, resolv_conf }
    }

    pub async fn udp(&self, name: &str) -> Reply {
        let client = Client::new(self).await;
        client.send(1, name).await;
        client.receive().await
    }

    pub async fn tcp(&self) -> TcpStream {
        TcpStream::connect(self.server.address()).await.unwrap()
    }
}

/// A UDP socket of a replica.
pub struct Client(UdpSocket);

impl Client {
    pub async fn new(resolver: &Resolver) -> Client {
        Client::at(resolver.server.address(), [127, 0, 0, 1]).await
    }

    pub async fn at(resolver: SocketAddrV4, address: [u8; 4]) -> Client {
        let socket = UdpSocket::bind((Ipv4Addr::from(address), 0)).await.unwrap();
        rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 1 << 20).unwrap();
        socket.connect(resolver).await.unwrap();
        Client(socket)
    }

    pub async fn send(&self, id: u16, name: &str) {
        self.0.send(&query(id, name)).await.unwrap();
    }

    pub async fn receive(&self) -> Reply {
        let mut buffer = vec![0; 4096];
        let len = timeout(DEADLINE, self.0.recv(&mut buffer)).await.expect("a reply in time").unwrap();
        Reply::parse(&buffer[..len])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    pub id: u16,
    pub code: RCODE,
    pub is_truncated: bool,
    pub name: String,
    /// The addresses with their TTLs.
    pub addresses: Vec<(Ipv4Addr, u32)>,
}

impl Reply {
    fn parse(bytes: &[u8]) -> Reply {
        let packet = Packet::parse(bytes).unwrap();
        assert!(packet.has_flags(PacketFlag::RESPONSE | PacketFlag::RECURSION_AVAILABLE));
        let addresses = packet.answers.iter().map(|record| match &record.rdata {
            RData::A(a) => (Ipv4Addr::from_bits(a.address), record.ttl),
            other => panic!("unexpected record {other:?}"),
        });
        Reply {
            id: packet.id(),
            code: packet.rcode(),
            is_truncated: packet.has_flags(PacketFlag::TRUNCATION),
            name: packet.questions[0].qname.to_string(),
            addresses: addresses.collect(),
        }
    }

    pub fn last_bytes(&self) -> Vec<u8> {
        self.addresses.iter().map(|(address, _)| address.octets()[3]).collect()
    }
}

pub fn zone(replicas: u8) -> Zone {
    let addresses: BTreeSet<Ipv4Addr> = (1..=replicas).map(|last| Ipv4Addr::new(10, 0, 0, last)).collect();
    let web = ServiceRecords { slots: BTreeMap::from([(1, addresses)]), ..ServiceRecords::default() };
    let key = ServiceKey { namespace: Name::new("default").unwrap(), name: Name::new("web").unwrap() };
    Zone::new(BTreeMap::from([(key, web)]), BTreeMap::new())
}

fn query(id: u16, name: &str) -> Vec<u8> {
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = simple_dns::Name::new(name).unwrap();
    packet.questions.push(Question::new(name, TYPE::A.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().unwrap()
}

pub async fn ask_over_tcp(stream: &mut TcpStream, id: u16, name: &str) -> Reply {
    send_over_tcp(stream, id, name).await;
    receive_over_tcp(stream).await
}

pub async fn send_over_tcp(stream: &mut TcpStream, id: u16, name: &str) {
    stream.write_all(&framed_query(id, name)).await.unwrap();
}

/// Returns a query with its length before it, as TCP carries it.
pub fn framed_query(id: u16, name: &str) -> Vec<u8> {
    let message = query(id, name);
    [&(message.len() as u16).to_be_bytes()[..], &message].concat()
}

pub async fn receive_over_tcp(stream: &mut TcpStream) -> Reply {
    let mut reply = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut reply).await.unwrap();
    Reply::parse(&reply)
}

//! A name server that takes its time, with one of several faults.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use simple_dns::{
    CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord,
    rdata::{A, RData},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, UdpSocket},
    sync::watch,
    task::JoinSet,
    time::sleep,
};

/// The time for an answer. A name such as `slow1200.example.com` states another one, in milliseconds.
const LATENCY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Behavior {
    /// One address, 192.0.2.1.
    Answer,
    /// 100 addresses, which need TCP.
    Truncate,
    Silent,
    /// SERVFAIL.
    Fail,
    /// The kernel reports that nothing listens on the UDP port.
    Refuse,
    WrongId,
    WrongQuestion,
    /// Answers come from another port than the one that was asked.
    OtherPort,
    /// No answer before [`Upstream::release`] for names that start with `held`.
    Hold,
    /// No answer to the first query.
    LoseFirst,
}

pub struct Upstream {
    port: u16,
    queries: Arc<Mutex<Vec<String>>>,
    is_released: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Upstream {
    pub async fn start(behavior: Behavior) -> Upstream {
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        if behavior == Behavior::Refuse {
            // A connected socket refuses other senders. Unlike a closed one, it keeps its port from other tests.
            udp.connect(udp.local_addr().unwrap()).await.unwrap();
        }
        let port = udp.local_addr().unwrap().port();
        let queries = Arc::new(Mutex::new(Vec::new()));
        let (is_released, released) = watch::channel(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_udp(udp, behavior, Arc::clone(&queries), released));
        tasks.spawn(serve_tcp(tcp, behavior, Arc::clone(&queries)));
        Upstream { port, queries, is_released, _tasks: tasks }
    }

    /// The line for this server in a `resolv.conf`.
    pub fn line(&self) -> String {
        format!("nameserver 127.0.0.1#{}\n", self.port)
    }

    /// The queries that have arrived, such as `udp example.com`.
    pub fn queries(&self) -> Vec<String> {
        self.queries.lock().unwrap().clone()
    }

    pub fn release(&self) {
        self.is_released.send_replace(true);
    }
}

async fn serve_udp(
    socket: UdpSocket,
    behavior: Behavior,
    queries: Arc<Mutex<Vec<String>>>,
    released: watch::Receiver<bool>,
) {
    // Like a real server, it has room for a burst.
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 1 << 20).unwrap();
    let (socket, other) = (Arc::new(socket), Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap()));
    let (mut buffer, mut answers) = ([0; 1500], JoinSet::new());
    loop {
        let (len, client): (usize, SocketAddr) = socket.recv_from(&mut buffer).await.unwrap();
        let name = asked_name(&buffer[..len]);
        queries.lock().unwrap().push(format!("udp {name}"));
        let sender = Arc::clone(match behavior {
            Behavior::Silent => continue,
            Behavior::LoseFirst if queries.lock().unwrap().len() == 1 => continue,
            Behavior::OtherPort => &other,
            _ => &socket,
        });
        let (reply, mut released) = (answer(&buffer[..len], behavior, 30), released.clone());
        answers.spawn(async move {
            if behavior == Behavior::Hold && name.starts_with("held") {
                released.wait_for(|&is_released| is_released).await.unwrap();
            }
            sleep(latency(&name)).await;
            // The client can have closed its port after a timeout.
            let _ = sender.send_to(&reply, client).await;
        });
    }
}

async fn serve_tcp(listener: TcpListener, behavior: Behavior, queries: Arc<Mutex<Vec<String>>>) {
    let mut answers = JoinSet::new();
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut query = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut query).await.unwrap();
        queries.lock().unwrap().push(format!("tcp {}", asked_name(&query)));
        answers.spawn(async move {
            sleep(latency(&asked_name(&query))).await;
            let mut reply = answer(&query, behavior, 100);
            reply[2] &= !2;
            stream.write_u16(reply.len() as u16).await.unwrap();
            stream.write_all(&reply).await.unwrap();
        });
    }
}

fn latency(name: &str) -> Duration {
    let stated = name.strip_prefix("slow").and_then(|rest| rest.split('.').next()?.parse().ok());
    stated.map_or(LATENCY, Duration::from_millis)
}

fn asked_name(query: &[u8]) -> String {
    Packet::parse(query).unwrap().questions[0].qname.to_string()
}

/// Returns an answer with at most `max_records` addresses.
fn answer(query: &[u8], behavior: Behavior, max_records: u8) -> Vec<u8> {
    let query = Packet::parse(query).unwrap();
    let id = if behavior == Behavior::WrongId { query.id() ^ 1 } else { query.id() };
    let mut reply = Packet::new_reply(id);
    reply.set_flags(PacketFlag::RECURSION_DESIRED);
    let mut question = query.questions[0].clone();
    if behavior == Behavior::WrongQuestion {
        question.qname = Name::new("other.example.com").unwrap();
    }
    let count = match behavior {
        Behavior::Truncate => {
            reply.set_flags(PacketFlag::TRUNCATION);
            max_records
        }
        Behavior::Fail => {
            *reply.rcode_mut() = RCODE::ServerFailure;
            0
        }
        _ => 1,
    };
    for last in 1..=count {
        // The wrong answers have another address, so that a test notices them.
        let is_wrong = [Behavior::WrongId, Behavior::WrongQuestion, Behavior::OtherPort].contains(&behavior);
        let address = Ipv4Addr::new(192, 0, 2, if is_wrong { 66 } else { last });
        let data = RData::A(A { address: address.to_bits() });
        reply.answers.push(ResourceRecord::new(question.qname.clone(), CLASS::IN, 30, data));
    }
    reply.questions.push(question);
    reply.build_bytes_vec_compressed().unwrap()
}

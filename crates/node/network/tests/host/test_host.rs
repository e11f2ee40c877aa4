//! A simulated host, an external host as its neighbour, and servers in sandboxes that answer with their names.
//!
//! ```text
//!   outside 192.0.2.9 ───────── 192.0.2.1 host 10.77.0.1 ───────── sandboxes 10.77.0.0/16
//!         2001:db8::9           2001:db8::1
//! ```

use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use network::{Config, Network, Protocol, Published, Sandbox};
use rustix::{
    mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount},
    thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe},
};

pub(crate) const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub(crate) const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);
pub(crate) const HOST_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
pub(crate) const OUTSIDE_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 9);
pub(crate) const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// The port on which servers in sandboxes listen.
pub(crate) const INNER: u16 = 8080;
/// The published port.
pub(crate) const OUTER: u16 = 80;
/// The longest wait in a test; only a failure takes this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for an answer that must not come. It is long for a virtual link, and short for a test.
pub(crate) const SHORT: Duration = Duration::from_millis(300);

/// The simulated host of one test.
pub(crate) struct TestHost {
    pub(crate) config: Config,
    pub(crate) outside: ExternalHost,
    files: tempfile::TempDir,
}

/// Runs a test in new network and mount namespaces, as if it were alone on a host. nft(8) must be able to load the
/// rules that it leaves.
pub(crate) fn with_test_host<T: Send>(test: impl FnOnce(&TestHost) -> T + Send) -> T {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    thread::scope(|scope| {
        let host = scope.spawn(|| {
            leave_for(UnshareFlags::NEWNET | UnshareFlags::NEWNS);
            mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
            let files = tempfile::tempdir().unwrap();
            let subnet = "10.77.0.0/16".parse().unwrap();
            let config = Config::new(format!("t{number}"), subnet, files.path().join("netns"));
            ip("link set lo up");
            // A new namespace has the setting of the machine.
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "0").unwrap();
            let outside = ExternalHost::new();
            let (saved, test_host) = (files.path().join("saved.nft"), TestHost { config, outside, files });
            let result = test(&test_host);
            std::fs::write(&saved, run("nft", "list ruleset")).unwrap();
            run("unshare", &format!("--net nft -f {}", saved.display()));
            result
        });
        host.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs a test with and without br_netfilter, which passes packets between ports of a bridge to the firewall.
pub(crate) fn with_and_without_bridge_netfilter(test: impl Fn(&TestHost) + Sync) {
    const SETTING: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
    for value in ["0", "1"] {
        with_test_host(|test_host| {
            // The file is missing on a host that has not loaded br_netfilter.
            if std::fs::write(SETTING, value).is_ok() || value == "0" {
                test(test_host);
            }
        });
    }
}

impl Drop for TestHost {
    /// A directory that contains mounts could not be removed.
    fn drop(&mut self) {
        for point in mounts(self.files.path()) {
            let _ = unmount(&point, UnmountFlags::DETACH);
        }
    }
}

impl TestHost {
    pub(crate) fn open(&self) -> Network {
        Network::open(self.config.clone()).unwrap()
    }

    /// Creates sandboxes `a`, `b`, ... each with a server that answers with that name.
    pub(crate) fn sandboxes_with_servers(&self, network: &Network, count: u8) -> Vec<Sandbox> {
        (0..count)
            .map(|index| {
                let name = char::from(b'a' + index).to_string();
                let sandbox = network.create_sandbox(&name, Ipv4Addr::new(10, 77, 0, 10 + index)).unwrap();
                enter(&sandbox.netns, || serve(&name));
                sandbox
            })
            .collect()
    }
}

/// Publishes `OUTER/tcp` or `OUTER/udp` with these sandboxes as backends.
pub(crate) fn published(protocol: Protocol, sandboxes: &[Sandbox]) -> Published {
    let backends = sandboxes.iter().map(|sandbox| (sandbox.address, INNER)).collect();
    Published { accepts_ipv6: true, ..Published::new(OUTER, protocol, backends) }
}

/// The external host: a thread in its own network namespace that runs tasks.
pub(crate) struct ExternalHost {
    tasks: mpsc::Sender<Box<dyn FnOnce() + Send>>,
}

impl ExternalHost {
    fn new() -> ExternalHost {
        let (tasks, inbox) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        let (told, thread_id) = mpsc::channel();
        thread::spawn(move || {
            leave_for(UnshareFlags::NEWNET);
            told.send(rustix::thread::gettid()).unwrap();
            for task in inbox {
                task();
            }
        });
        let thread_id = thread_id.recv().unwrap();
        ip(&format!("link add out0 type veth peer name eth0 netns {}", thread_id.as_raw_nonzero()));
        ip(&format!("address add {HOST}/24 dev out0"));
        ip(&format!("address add {HOST_IPV6}/64 dev out0 nodad"));
        ip("link set out0 up");
        let outside = ExternalHost { tasks };
        outside.run(|| {
            ip("link set lo up");
            ip(&format!("address add {OUTSIDE}/24 dev eth0"));
            ip(&format!("address add {OUTSIDE_IPV6}/64 dev eth0 nodad"));
            ip("link set eth0 up");
            // The kernel drops packets until it has noticed the carrier; querying the link makes it notice.
            ip("link show eth0");
        });
        ip("link show out0");
        outside
    }

    /// Runs a task on the external host and waits for it.
    pub(crate) fn run<T: Send + 'static>(&self, task: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = mpsc::channel();
        let task = move || drop(done.send(task()));
        self.tasks.send(Box::new(task)).unwrap();
        result.recv().expect("the neighbour panicked")
    }
}

fn leave_for(what: UnshareFlags) {
    // SAFETY: only namespaces of this thread change; descriptors stay shared.
    unsafe { unshare_unsafe(what) }.expect("these tests need root");
}

/// Runs a task inside a sandbox and waits for it.
pub(crate) fn enter<T: Send>(netns: &Path, task: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let inside = scope.spawn(|| {
            let namespace = File::open(netns).unwrap();
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            task()
        });
        inside.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs `ip` in the calling thread's network namespace.
pub(crate) fn ip(arguments: &str) -> String {
    run("ip", arguments)
}

pub(crate) fn run(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).output().unwrap();
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments}: {complaint}");
    String::from_utf8(output.stdout).unwrap()
}

/// The answer of a server: its name, and the client's address that it saw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) name: String,
    pub(crate) seen: IpAddr,
}

impl Answer {
    fn parse(line: &str) -> Answer {
        let (name, seen) = line.trim().split_once(' ').unwrap_or_else(|| panic!("strange answer {line:?}"));
        Answer { name: name.to_string(), seen: seen.parse().unwrap() }
    }
}

/// Listens on TCP and UDP in this namespace: sends its name and the client's address, then echoes lines.
pub(crate) fn serve(name: &str) {
    serve_on(name, INNER);
}

pub(crate) fn serve_on(name: &str, port: u16) {
    serve_at(name, (Ipv6Addr::UNSPECIFIED, port));
}

pub(crate) fn serve_at(name: &str, address: impl Into<SocketAddr>) {
    let address = address.into();
    let listener = TcpListener::bind(address).unwrap();
    let me = name.to_string();
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let me = me.clone();
            thread::Builder::new().stack_size(64 << 10).spawn(move || converse(connection, &me)).unwrap();
        }
    });
    let socket = UdpSocket::bind(address).unwrap();
    let me = name.to_string();
    thread::spawn(move || {
        let mut buffer = [0; 100];
        while let Ok((_, client)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(format!("{me} {}", client.ip().to_canonical()).as_bytes(), client);
        }
    });
}

/// A disconnected client ends the conversation; only the client decides whether that is an error.
fn converse(mut connection: TcpStream, me: &str) -> Option<()> {
    let client = connection.peer_addr().ok()?;
    writeln!(connection, "{me} {}", client.ip().to_canonical()).ok()?;
    let reader = BufReader::new(connection.try_clone().ok()?);
    for line in reader.lines() {
        writeln!(connection, "{}", line.ok()?).ok()?;
    }
    Some(())
}

/// Opens a TCP connection and returns it with the server's answer.
pub(crate) fn connect(to: impl Into<SocketAddr>) -> std::io::Result<(TcpStream, Answer)> {
    let mut stream = TcpStream::connect_timeout(&to.into(), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let line = read_line(&mut stream)?;
    Ok((stream, Answer::parse(&line)))
}

/// Whether no connection is established. The kernel accepts one without waiting for the server.
pub(crate) fn is_unreachable(to: impl Into<SocketAddr>) -> bool {
    TcpStream::connect_timeout(&to.into(), Duration::from_secs(5)).is_err()
}

pub(crate) fn ask(to: impl Into<SocketAddr>) -> std::io::Result<Answer> {
    connect(to).map(|(_, answer)| answer)
}

pub(crate) fn read_line(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut line = String::new();
    let mut byte = [0];
    while !line.ends_with('\n') {
        stream.read_exact(&mut byte)?;
        line.push(char::from(byte[0]));
    }
    Ok(line)
}

/// A UDP client that keeps its source port.
pub(crate) struct UdpClient(UdpSocket);

impl UdpClient {
    pub(crate) fn to(server: impl Into<SocketAddr>) -> UdpClient {
        // The kernel would choose a random port. With that of an earlier client, the packets continue its flow.
        // These ports are above the kernel's range.
        static NEXT_PORT: AtomicU16 = AtomicU16::new(61_000);
        let (server, port) = (server.into(), NEXT_PORT.fetch_add(1, Ordering::Relaxed));
        assert!(port > 0, "this process has used all ports");
        let socket = UdpSocket::bind((if server.is_ipv4() { "0.0.0.0" } else { "::" }, port)).unwrap();
        socket.connect(server).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        UdpClient(socket)
    }

    /// Returns an error if no answer arrives within `time`.
    pub(crate) fn ask_within(&self, time: Duration) -> std::io::Result<Answer> {
        self.0.set_read_timeout(Some(time))?;
        self.ask()
    }

    pub(crate) fn ask(&self) -> std::io::Result<Answer> {
        self.ask_with(b"who?")
    }

    /// Sends this query; the server ignores its content.
    pub(crate) fn ask_with(&self, query: &[u8]) -> std::io::Result<Answer> {
        self.0.send(query)?;
        let mut buffer = [0; 100];
        let length = self.0.recv(&mut buffer)?;
        Ok(Answer::parse(&String::from_utf8_lossy(&buffer[..length])))
    }
}

/// Starts clients in the network namespace of the calling thread.
pub(crate) type StartClients = Box<dyn FnOnce() -> Vec<thread::JoinHandle<Vec<Answer>>> + Send>;

/// Connects continuously while `work` runs, which gets the number of connections so far. Returns the answers in order.
/// `place` calls its argument where the clients belong.
pub(crate) fn under_load(
    to: (Ipv4Addr, u16),
    place: impl FnOnce(StartClients) -> Vec<thread::JoinHandle<Vec<Answer>>>,
    work: impl FnOnce(&dyn Fn() -> usize),
) -> Vec<Answer> {
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (stopped, counted) = (stop.clone(), count.clone());
    let clients = place(Box::new(move || {
        let client = move |_| {
            let (stopped, counted) = (stopped.clone(), counted.clone());
            thread::spawn(move || {
                let mut answers = Vec::new();
                while !stopped.load(Ordering::Relaxed) {
                    answers.push(ask(to).expect("a connection failed"));
                    counted.fetch_add(1, Ordering::Relaxed);
                }
                answers
            })
        };
        (0..4).map(client).collect()
    }));
    work(&move || count.load(Ordering::Relaxed));
    stop.store(true, Ordering::Relaxed);
    clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
}

/// Waits until a condition holds, and panics with the last observed value if it does not within [`TIMEOUT`].
pub(crate) fn until<T: std::fmt::Debug>(what: &str, look: impl Fn() -> T, is: impl Fn(&T) -> bool) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let seen = look();
        if is(&seen) {
            return seen;
        }
        assert!(Instant::now() < deadline, "{what} never came; last seen: {seen:?}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// Returns the names of all links of this namespace except `lo` and the link to the external host.
pub(crate) fn links() -> Vec<String> {
    let listing = ip("-brief link");
    let names = listing.lines().filter_map(|line| line.split_whitespace().next());
    let names = names.map(|name| name.split('@').next().unwrap_or(name).to_string());
    names.filter(|name| name != "lo" && name != "out0").collect()
}

/// Returns the mount points under a directory.
pub(crate) fn mounts(under: &Path) -> Vec<PathBuf> {
    let table = std::fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let points = table.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from);
    points.filter(|point| point.starts_with(under)).collect()
}

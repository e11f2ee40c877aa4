//! The overlay between two hosts: the test host, and its neighbour with a network of its own.
//!
//! ```text
//!   sandboxes 10.78.0.0/16 ── 192.0.2.9 other ───────── 192.0.2.1 host ── sandboxes 10.77.0.0/16
//! ```

use std::{
    io::{ErrorKind, Read, Write},
    net::{IpAddr, Ipv4Addr, UdpSocket},
    os::fd::AsRawFd,
    sync::Arc,
};

use network::{Config, Network, Overlay, Peer, Protocol, Published, Sandbox, ipv6_address};

use crate::test_host::{
    GATEWAY, HOST, HOST_IPV6, INNER, OUTER, OUTSIDE, OUTSIDE_IPV6, SHORT, TestHost, UdpClient, ask, connect,
    enter, ip, links, published, run, serve, until, with_test_host,
};

const NUMBER: u32 = 0x77_04_11;

fn ours() -> Peer {
    Peer { address: HOST, subnet: "10.77.0.0/16".parse().unwrap(), key: None, path: Default::default() }
}

pub(crate) fn theirs() -> Peer {
    Peer { address: OUTSIDE, subnet: "10.78.0.0/16".parse().unwrap(), key: None, path: Default::default() }
}

fn config(test_host: &TestHost, of: Peer) -> Config {
    let mut config = test_host.config.clone();
    config.overlay = Some(Overlay { address: of.address, network: NUMBER });
    if of == theirs() {
        config.name = format!("{}o", config.name);
        config.subnet = of.subnet;
        config.state_dir.set_file_name("other");
    }
    config
}

/// Two networks on two hosts, not connected yet. Operations on the other network run on its host.
pub(crate) struct Pair {
    pub(crate) here: Network,
    there: Arc<Network>,
}

impl Pair {
    fn open(test_host: &TestHost) -> Pair {
        let here = Network::open(config(test_host, ours())).unwrap();
        let config = config(test_host, theirs());
        Pair { here, there: Arc::new(test_host.outside.run(move || Network::open(config).unwrap())) }
    }

    pub(crate) fn connected(test_host: &TestHost) -> Pair {
        let pair = Pair::open(test_host);
        pair.here.connect(&[theirs()], None).unwrap();
        pair.there(test_host, |there| there.connect(&[ours()], None).unwrap());
        pair
    }

    pub(crate) fn there<T: Send + 'static>(
        &self,
        test_host: &TestHost,
        what: impl FnOnce(&Network) -> T + Send + 'static,
    ) -> T {
        let there = Arc::clone(&self.there);
        test_host.outside.run(move || what(&there))
    }

    /// Creates sandbox `a` on this host and `z` on the other, each with a server that answers with its name.
    pub(crate) fn sandboxes_with_servers(&self, test_host: &TestHost) -> (Sandbox, Sandbox) {
        let a = test_host.sandboxes_with_servers(&self.here, 1).remove(0);
        let z = self.there(test_host, |there| there.create_sandbox("z", [10, 78, 0, 10].into()).unwrap());
        enter(&z.netns, || serve("z"));
        (a, z)
    }
}

/// Asserts that two sandboxes reach each other by their IPv4 and IPv6 addresses.
fn see_each_other(a: &Sandbox, z: &Sandbox) {
    let ipv4: [IpAddr; 2] = [a.address.into(), z.address.into()];
    let ipv6: [IpAddr; 2] = [ipv6_address(a.address).into(), ipv6_address(z.address).into()];
    for [from_a, from_z] in [ipv4, ipv6] {
        let seen = enter(&a.netns, || ask((from_z, INNER))).unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("z", from_a));
        let seen = enter(&z.netns, || UdpClient::to((from_a, INNER)).ask()).unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("a", from_z));
    }
}

/// Returns a UDP socket that never fragments packets.
fn unfragmented() -> UdpSocket {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    let (fd, whole) = (socket.as_raw_fd(), libc::IP_PMTUDISC_DO);
    // SAFETY: the option's value is a live i32 and its size is passed along; the kernel only reads it.
    let set = unsafe {
        let value = std::ptr::from_ref(&whole).cast();
        libc::setsockopt(fd, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, value, size_of::<i32>() as u32)
    };
    assert_eq!(set, 0);
    socket
}

#[test]
fn sandboxes_of_two_hosts_reach_each_other_by_address() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        see_each_other(&a, &z);
        // A packet of the full size passes, and a larger one is rejected.
        let ear = enter(&z.netns, || UdpSocket::bind("0.0.0.0:9").unwrap());
        ear.set_read_timeout(Some(crate::test_host::TIMEOUT)).unwrap();
        let (socket, headers) = (enter(&a.netns, unfragmented), 28);
        let sent = |size: usize| socket.send_to(&vec![7; size - headers], (z.address, 9));
        let mtu = pair.here.mtu().unwrap() as usize;
        assert!([1_440, 1_450].contains(&mtu), "{mtu}");
        sent(mtu).unwrap();
        assert_eq!(ear.recv(&mut [0; 2_000]).unwrap(), mtu - headers);
        assert_eq!(sent(mtu + 1).unwrap_err().raw_os_error(), Some(libc::EMSGSIZE));
        // Programs of the host, such as its probes, reach them too.
        assert_eq!(ask((z.address, INNER)).unwrap().seen, GATEWAY);
    });
}

#[test]
fn a_published_port_leads_to_a_sandbox_of_another_host() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        let both =
            [Protocol::Tcp, Protocol::Udp].map(|protocol| published(protocol, std::slice::from_ref(&z)));
        pair.here.publish(&both, &[]).unwrap();
        // The host's own programs have its address.
        for address in [Ipv4Addr::LOCALHOST, HOST, GATEWAY] {
            let seen = ask((address, OUTER)).unwrap();
            assert_eq!((seen.name.as_str(), seen.seen), ("z", GATEWAY.into()), "{address}");
            UdpClient::to((address, OUTER)).ask().unwrap();
        }
        let seen_at = |host: IpAddr| {
            test_host.outside.run(move || {
                [ask((host, OUTER)), UdpClient::to((host, OUTER)).ask()].map(|answer| answer.unwrap().seen)
            })
        };
        // The other host was not connected when it got the first probe.
        assert_eq!(seen_at(HOST.into()), [IpAddr::from([192, 88, 99, 1]); 2]);
        assert_eq!(seen_at(HOST_IPV6.into()), ["64:ff9b::192.88.99.1".parse::<IpAddr>().unwrap(); 2]);
        let after_probe = || {
            pair.here.repair().unwrap();
            seen_at(HOST.into())
        };
        until("the client's address", after_probe, |seen| *seen == [OUTSIDE; 2]);
        assert_eq!(seen_at(HOST_IPV6.into()), [OUTSIDE_IPV6; 2]);
        // A sandbox keeps its own address.
        let seen = enter(&a.netns, || ask((HOST, OUTER))).unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("z", a.address.into()));
        // Backends on both hosts are used round-robin.
        pair.here.publish(&[published(Protocol::Tcp, &[a, z])], &[]).unwrap();
        let seen: String = (0..4).map(|_| ask((HOST, OUTER)).unwrap().name).collect();
        assert!(["azaz", "zaza"].contains(&seen.as_str()), "{seen}");
    });
}

#[test]
fn large_responses_cross_the_overlay_intact() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (_, z) = pair.sandboxes_with_servers(test_host);
        const SIZE: usize = 3_000_000;
        let listener = enter(&z.netns, || std::net::TcpListener::bind("0.0.0.0:9000").unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(&vec![7; SIZE]).unwrap();
        });
        let backends = vec![(z.address, 9000)];
        let port = Published::new(OUTER, Protocol::Tcp, backends);
        pair.here.publish(&[port], &[]).unwrap();
        let mut stream = std::net::TcpStream::connect((HOST, OUTER)).unwrap();
        stream.set_read_timeout(Some(crate::test_host::TIMEOUT)).unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes.len(), SIZE);
    });
}

/// Builds a UDP packet with VXLAN encapsulation.
fn wrapped(from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    let mut packet = vec![8, 0, 0, 0];
    packet.extend((NUMBER << 8).to_be_bytes());
    let ethernet = |host: Ipv4Addr| [&[0x02, 0x78][..], &host.octets()].concat();
    packet.extend([ethernet(HOST), ethernet(OUTSIDE), vec![8, 0]].concat());
    let mut header = vec![0x45, 0, 0, 36, 0, 0, 0, 0, 64, 17, 0, 0];
    header.extend([from.octets(), to.octets()].concat());
    let sum: u32 = header.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
    let folded = !((sum & 0xffff) + (sum >> 16)) as u16;
    header[10..12].copy_from_slice(&folded.to_be_bytes());
    packet.extend(header);
    packet.extend([0, 7, 0, 7, 0, 16, 0, 0]); // From and to port 7, without a checksum.
    packet.extend(b"it is me");
    packet
}

#[test]
fn only_peers_send_through_the_tunnel_and_only_from_their_sandboxes_to_ours() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        see_each_other(&a, &z);
        let ear = enter(&a.netns, || UdpSocket::bind("0.0.0.0:7").unwrap());
        let host = UdpSocket::bind("0.0.0.0:7").unwrap();
        for socket in [&ear, &host] {
            socket.set_read_timeout(Some(SHORT)).unwrap();
        }
        let heard = |socket: &UdpSocket| socket.recv_from(&mut [0; 20]).is_ok();
        test_host.outside.run(|| ip("address add 192.0.2.10/24 dev eth0"));
        let stranger = Ipv4Addr::new(192, 0, 2, 10);
        let send = |from: Ipv4Addr, packet: Vec<u8>| {
            test_host.outside.run(move || {
                let socket = UdpSocket::bind((from, 0)).unwrap();
                socket.send_to(&packet, (HOST, Overlay::PORT)).unwrap();
            });
        };
        let (inside, localhost) = (a.address, Ipv4Addr::LOCALHOST);
        for (sender, from, to, passes) in [
            (stranger, z.address, inside, false),
            (OUTSIDE, z.address, inside, true),
            (OUTSIDE, [172, 16, 0, 1].into(), inside, false),
            (OUTSIDE, inside, inside, false),
            (OUTSIDE, HOST, inside, false),
            (OUTSIDE, z.address, localhost, false),
            (OUTSIDE, z.address, HOST, false),
            (OUTSIDE, z.address, GATEWAY, false),
        ] {
            send(sender, wrapped(from, to));
            assert_eq!(heard(&ear), passes, "{sender} sends as {from} to {to}");
            assert!(!heard(&host), "{sender} sends as {from} to {to}");
        }
        // A sandbox could send from its host's address, which is that of a peer.
        let forge = wrapped(z.address, inside);
        enter(&z.netns, || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            socket.send_to(&forge, (HOST, Overlay::PORT)).unwrap();
        });
        assert!(!heard(&ear));
        // That rule is on the sandbox's own host.
        let table = format!("{}o", test_host.config.name);
        test_host.outside.run(move || run("nft", &format!("flush chain ip {table} sanity")));
        enter(&z.netns, || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            socket.send_to(&forge, (HOST, Overlay::PORT)).unwrap();
        });
        assert!(heard(&ear), "the test would not notice a wall that is not there");
    });
}

#[test]
fn removed_peers_are_disconnected() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        see_each_other(&a, &z);
        let third = Peer {
            address: [192, 0, 2, 77].into(),
            subnet: "10.79.0.0/16".parse().unwrap(),
            key: None,
            path: Default::default(),
        };
        pair.here.connect(std::slice::from_ref(&third), None).unwrap();
        let routes = ip("route");
        assert!(!routes.contains("10.78.0.0/16") && routes.contains("10.79.0.0/16"), "{routes}");
        let client = enter(&z.netns, || UdpClient::to((a.address, INNER)));
        assert!(matches!(client.ask_within(SHORT), Err(error) if error.kind() == ErrorKind::WouldBlock));
        pair.here.connect(&[third.clone(), theirs()], None).unwrap();
        see_each_other(&a, &z);
        // The peer moves to another address of the underlay.
        test_host.outside.run(|| ip("address add 192.0.2.10/24 dev eth0"));
        let moved = Peer { address: [192, 0, 2, 10].into(), ..theirs() };
        pair.here.connect(&[third.clone(), moved], None).unwrap();
        assert!(ip("neighbour").contains("02:78:c0:00:02:0a"), "{}", ip("neighbour"));
        pair.here.connect(&[], None).unwrap();
        assert_eq!(links().iter().filter(|name| name.ends_with("-vxlan")).count(), 0);
    });
}

#[test]
fn objects_that_other_programs_removed_are_restored() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        see_each_other(&a, &z);
        let (tunnel, bridge) =
            (format!("{}-vxlan", test_host.config.name), format!("{}0", test_host.config.name));
        for damage in [
            format!("link del {tunnel}"),
            format!("route flush dev {tunnel}"),
            format!("neighbour flush dev {tunnel} nud permanent"),
            format!("link set {tunnel} down"),
            format!("link del {bridge}"),
        ] {
            ip(&damage);
            pair.here.repair().unwrap();
            see_each_other(&a, &z);
        }
        run("nft", "flush ruleset");
        pair.here.publish(&[], &[]).unwrap();
        see_each_other(&a, &z);
        let peers = run("nft", &format!("list set ip {} peers", test_host.config.name));
        assert!(peers.contains("192.0.2.9"), "{peers}");
    });
}

#[test]
fn a_restart_takes_the_tunnels_over_and_teardown_leaves_nothing() {
    with_test_host(|test_host| {
        let Pair { here, there } = Pair::connected(test_host);
        let pair = Pair { here, there };
        let (a, z) = pair.sandboxes_with_servers(test_host);
        see_each_other(&a, &z);
        let Pair { here, there } = pair;
        drop(here);
        see_each_other(&a, &z);
        let here = Network::open(config(test_host, ours())).unwrap();
        see_each_other(&a, &z);
        here.connect(&[theirs()], None).unwrap();
        see_each_other(&a, &z);
        here.teardown().unwrap();
        until("an empty host", links, Vec::is_empty);
        assert_eq!(run("nft", "list ruleset"), "");
        test_host.outside.run(move || there.teardown().unwrap());
    });
}

#[test]
fn peers_with_conflicting_subnets_are_excluded() {
    with_test_host(|test_host| {
        let pair = Pair::open(test_host);
        let peer = |last: u8, subnet: &str| Peer {
            address: [192, 0, 2, last].into(),
            subnet: subnet.parse().unwrap(),
            key: None,
            path: Default::default(),
        };
        let peers = [peer(20, "10.77.3.0/24"), peer(21, "192.0.2.0/25"), theirs(), peer(22, "10.78.9.0/24")];
        pair.here.connect(&peers, None).unwrap();
        let routes = ip(&format!("route show dev {}-vxlan", test_host.config.name));
        assert!(routes.starts_with("10.78.0.0/16 via 10.78.0.1"), "{routes}");
        assert_eq!(routes.lines().count(), 1, "{routes}");
        let alone = Network::open(Config::new("alone", "10.99.0.0/16".parse().unwrap(), "/tmp/none-of-it"));
        let refused = alone.unwrap().connect(&peers, None).unwrap_err().to_string();
        assert!(refused.starts_with("this host has no address"), "{refused}");
    });
}

#[test]
fn sandboxes_of_a_former_subnet_stay_reachable() {
    with_test_host(|test_host| {
        let before = test_host.open();
        let old = test_host.sandboxes_with_servers(&before, 1).remove(0);
        before.publish(&[published(Protocol::Tcp, std::slice::from_ref(&old))], &[]).unwrap();
        let (mut held, _) = test_host.outside.run(|| connect((HOST, OUTER)).unwrap());
        drop(before);
        let mut config = config(test_host, ours());
        config.subnet = "10.64.2.0/23".parse().unwrap();
        let network = Network::open(config).unwrap();
        assert_eq!(network.create_sandbox("a", old.address).unwrap(), old);
        let new = network.create_sandbox("n", [10, 64, 2, 10].into()).unwrap();
        enter(&new.netns, || serve("n"));
        // Existing connections stay open; sandboxes of both subnets are reachable, and reach each other and the
        // outside.
        writeln!(held, "still there?").unwrap();
        assert_eq!(crate::test_host::read_line(&mut held).unwrap(), "still there?\n");
        network.publish(&[published(Protocol::Tcp, &[old.clone(), new.clone()])], &[]).unwrap();
        let seen: String =
            (0..4).map(|_| test_host.outside.run(|| ask((HOST, OUTER))).unwrap().name).collect();
        assert!(["anan", "nana"].contains(&seen.as_str()), "{seen}");
        assert_eq!(enter(&old.netns, || ask((new.address, INNER))).unwrap().seen, old.address);
        assert_eq!(enter(&new.netns, || ask((old.address, INNER))).unwrap().seen, new.address);
        test_host.outside.run(|| crate::test_host::serve_on("world", 81));
        assert_eq!(enter(&old.netns, || ask((OUTSIDE, 81))).unwrap().seen, HOST);
        // The old subnet disappears with its last sandbox.
        network.remove_sandbox("a").unwrap();
        drop(network);
        let mut config = test_host.config.clone();
        config.subnet = "10.64.2.0/23".parse().unwrap();
        Network::open(config).unwrap();
        assert!(!ip("address").contains("10.77.0.1/"), "{}", ip("address"));
    });
}

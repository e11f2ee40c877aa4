//! The encrypted overlay between hosts, which are sandboxes of an outer network.
//!
//! These tests need WireGuard, which the kernels of containers and CI machines often lack. `tests/suites/virtual_machine` runs
//! them on a kernel of Debian.

use std::{
    io::Write,
    net::{IpAddr, Ipv4Addr, TcpStream},
    time::{Duration, Instant},
};

use network::{
    Config, Encryption, Network, Overlay, Peer, PrivateKey, Protocol, PublicKey, Sandbox, Subnet,
    ipv6_address,
};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv, socket_with};
use x25519_dalek::StaticSecret;

use crate::test_host::{
    GATEWAY, INNER, OUTER, TestHost, UdpClient, ask, connect, enter, ip, published, read_line, serve, until,
    with_test_host,
};

/// The text that must not be readable between hosts.
const SECRET: &str = "the password is swordfish";
const SHORT: Duration = Duration::from_millis(500);

struct Host {
    place: Sandbox,
    subnet: Subnet,
    config: Config,
    network: Network,
    replica: Sandbox,
}

/// Returns key number `number` of a host.
fn encryption(host: &Host, number: u8) -> Encryption {
    let mut secret = [number; 32];
    secret[..4].copy_from_slice(&host.place.address.octets());
    let secret = StaticSecret::from(secret);
    let public = x25519_dalek::PublicKey::from(&secret).to_bytes();
    Encryption { key: PrivateKey::new(secret.to_bytes()), public: PublicKey::new(public) }
}

impl Host {
    fn peer(&self, key: Option<u8>) -> Peer {
        let key = key.map(|number| encryption(self, number).public);
        Peer { address: self.place.address, subnet: self.subnet, key, path: Default::default() }
    }

    /// Connects this host, whose own key has number `own`, with peers.
    fn connect(&self, own: Option<u8>, peers: &[Peer]) {
        let encryption = own.map(|number| encryption(self, number));
        enter(&self.place.netns, || self.network.connect(peers, encryption.as_ref()).unwrap());
    }

    fn reaches(&self, other: &Host) -> bool {
        let answers = |from: IpAddr, to: IpAddr| {
            let answer = enter(&self.replica.netns, || UdpClient::to((to, INNER)).ask_within(SHORT));
            answer.is_ok_and(|answer| answer.seen == from)
        };
        let (from, to) = (self.replica.address, other.replica.address);
        answers(from.into(), to.into()) && answers(ipv6_address(from).into(), ipv6_address(to).into())
    }
}

/// Creates hosts that are not connected yet, each with a replica that answers.
fn hosts(test_host: &TestHost, lan: &Network, count: u8) -> Vec<Host> {
    let places = test_host.sandboxes_with_servers(lan, count);
    let host = |(place, number): (Sandbox, u8)| {
        let subnet: Subnet = format!("10.64.{}.0/23", number * 2).parse().unwrap();
        let state_dir = test_host.config.state_dir.with_file_name(&place.id);
        let mut config = Config::new("inner", subnet, state_dir);
        config.overlay = Some(Overlay { address: place.address, network: 1 });
        let opened = config.clone();
        let network = enter(&place.netns, || Network::open(opened).unwrap());
        assert!(network.can_encrypt(), "this kernel has no WireGuard");
        let address = subnet.first_and_last_usable().0;
        let replica = enter(&place.netns, || network.create_sandbox("replica", address).unwrap());
        enter(&replica.netns, || serve("replica"));
        Host { place, subnet, config, network, replica }
    };
    places.into_iter().zip(0..).map(host).collect()
}

/// Connects all hosts, each with its key of this number.
fn connect_all(hosts: &[Host], keys: &[Option<u8>]) {
    let peers: Vec<Peer> = hosts.iter().zip(keys).map(|(host, key)| host.peer(*key)).collect();
    hosts.iter().zip(keys).for_each(|(host, key)| host.connect(*key, &peers));
}

/// Sends the secret from one replica to another, and returns whether a packet between the hosts contains it. The result
/// must be the same for both versions of IP.
fn is_readable(from: &Host, to: &Host) -> bool {
    let ipv4 = is_readable_at(to.replica.address.into(), from);
    assert_eq!(ipv4, is_readable_at(ipv6_address(to.replica.address).into(), from));
    // Policies admit the proxy of another host by this address.
    let of_proxy =
        enter(&from.place.netns, || crate::proxy::unprivileged(|| ask((to.replica.address, INNER))));
    assert_eq!(of_proxy.unwrap().seen, from.subnet.gateway());
    ipv4
}

fn is_readable_at(to: IpAddr, from: &Host) -> bool {
    const ALL_PROTOCOLS: u16 = 0x0003;
    let protocol = rustix::net::Protocol::from_raw(u32::from(ALL_PROTOCOLS.to_be()).try_into().unwrap());
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, Some(protocol)).unwrap();
    let (mut stream, _) = enter(&from.replica.netns, || connect((to, INNER))).unwrap();
    writeln!(stream, "{SECRET}").unwrap();
    assert_eq!(read_line(&mut stream).unwrap().trim(), SECRET);
    let (mut packet, mut count, mut found) = (vec![0; 65_536], 0, false);
    while let Ok((length, _)) = recv(&socket, &mut *packet, RecvFlags::empty()) {
        count += 1;
        found |= packet[..length].windows(SECRET.len()).any(|window| window == SECRET.as_bytes());
    }
    assert!(count > 0, "no packet was captured");
    found
}

fn still_answers(stream: &mut TcpStream) {
    let asked = Instant::now();
    writeln!(stream, "still there?").unwrap();
    assert_eq!(read_line(stream).unwrap(), "still there?\n");
    println!("a connection was silent for {:?}", asked.elapsed());
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn packets_are_readable_only_between_hosts_that_do_not_both_encrypt() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let hosts = hosts(test_host, &lan, 3);
        connect_all(&hosts, &[None, None, None]);
        assert!(is_readable(&hosts[0], &hosts[1]), "the test would not notice missing encryption");
        // The last one is a host whose kernel has no WireGuard, or of an earlier version.
        connect_all(&hosts, &[Some(1), Some(1), None]);
        for (from, to, readable) in
            [(0, 1, false), (1, 0, false), (0, 2, true), (2, 0, true), (1, 2, true), (2, 1, true)]
        {
            let (from_host, to_host) = (&hosts[from], &hosts[to]);
            until("a way to the other host", || from_host.reaches(to_host), |reaches| *reaches);
            assert_eq!(is_readable(from_host, to_host), readable, "from {from} to {to}");
        }
        connect_all(&hosts, &[Some(1), Some(1), Some(1)]);
        until("an encrypted way", || hosts[2].reaches(&hosts[0]), |reaches| *reaches);
        assert!(!is_readable(&hosts[2], &hosts[0]));
        let routes = enter(&hosts[0].place.netns, || ip("route"));
        assert!(routes.contains("inner-wg") && !routes.contains("inner-vxlan"), "{routes}");
    });
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn connections_survive_the_start_of_encryption_and_new_keys() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let hosts = hosts(test_host, &lan, 2);
        let (first, second) = (&hosts[0], &hosts[1]);
        connect_all(&hosts, &[None, None]);
        let to_second = (second.replica.address, INNER);
        let (mut held, _) = enter(&first.replica.netns, || connect(to_second)).unwrap();
        // Each host learns of the change at another time.
        let steps = [
            (first, Some(1), Some(1)),
            (second, Some(1), Some(1)),
            // The second host gets a new key.
            (second, Some(2), Some(1)),
            (first, Some(1), Some(2)),
            // The first one, too.
            (second, Some(2), Some(3)),
            (first, Some(3), Some(2)),
        ];
        for (index, (host, own, other_key)) in steps.into_iter().enumerate() {
            let other = if std::ptr::eq(host, first) { second } else { first };
            host.connect(own, &[other.peer(other_key)]);
            if index % 2 == 1 {
                still_answers(&mut held);
                until("a way back", || second.reaches(first), |reaches| *reaches);
            }
        }
    });
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn unencrypted_packets_of_hosts_with_a_key_are_dropped() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let hosts = hosts(test_host, &lan, 2);
        connect_all(&hosts, &[Some(1), Some(1)]);
        until("an encrypted way", || hosts[1].reaches(&hosts[0]), |reaches| *reaches);
        hosts[1].connect(None, &[hosts[0].peer(None)]);
        assert!(!hosts[1].reaches(&hosts[0]));
        hosts[0].connect(None, &[hosts[1].peer(None)]);
        until("an unencrypted way", || hosts[1].reaches(&hosts[0]), |reaches| *reaches);
    });
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn full_packets_pass_and_a_restart_takes_the_tunnel_over() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let mut hosts = hosts(test_host, &lan, 2);
        connect_all(&hosts, &[Some(1), Some(1)]);
        assert_eq!(hosts[0].network.mtu(), Some(1_440));
        let to_second = (hosts[1].replica.address, INNER);
        let (mut held, _) = enter(&hosts[0].replica.netns, || connect(to_second)).unwrap();
        let long = "x".repeat(100_000);
        writeln!(held, "{long}").unwrap();
        assert_eq!(read_line(&mut held).unwrap().trim().len(), long.len());

        let Host { place, subnet, config, network, replica } = hosts.remove(0);
        drop(network);
        still_answers(&mut held);
        let reopened = config.clone();
        let network = enter(&place.netns, || Network::open(reopened).unwrap());
        let first = Host { place, subnet, config, network, replica };
        still_answers(&mut held);
        first.connect(Some(1), &[hosts[0].peer(Some(1))]);
        still_answers(&mut held);
        first.network.teardown().unwrap();
        let links = enter(&first.place.netns, || ip("-brief link"));
        assert!(!links.contains("inner"), "{links}");
        assert!(!enter(&first.place.netns, || ip("rule")).contains("fwmark"));
    });
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn a_lost_host_does_not_delay_the_others() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let hosts = hosts(test_host, &lan, 2);
        let lost = Peer {
            address: Ipv4Addr::new(10, 77, 0, 250),
            subnet: "10.64.200.0/23".parse().unwrap(),
            key: Some(PublicKey::new([9; 32])),
            path: Default::default(),
        };
        let asked = Instant::now();
        for (host, other) in [(&hosts[0], &hosts[1]), (&hosts[1], &hosts[0])] {
            host.connect(Some(1), &[lost.clone(), other.peer(Some(1))]);
        }
        until("a way", || hosts[0].reaches(&hosts[1]), |reaches| *reaches);
        assert!(asked.elapsed() < Duration::from_secs(5));
        let to = (lost.subnet.gateway(), INNER).into();
        assert!(enter(&hosts[0].replica.netns, || TcpStream::connect_timeout(&to, 10 * SHORT)).is_err());
    });
}

#[test]
#[ignore = "needs WireGuard; tests/suites/virtual_machine runs it"]
fn a_replica_sees_the_client_of_another_host_with_every_pair_of_tunnels() {
    with_test_host(|test_host| {
        let lan = test_host.open();
        let hosts = hosts(test_host, &lan, 3);
        for host in &hosts {
            enter(&host.place.netns, || {
                std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").unwrap()
            });
        }
        for keys in [[Some(1), Some(1), None], [Some(1); 3]] {
            connect_all(&hosts, &keys);
            for (called, serving) in
                [(0, 1), (0, 2), (2, 1)].map(|(called, serving)| (&hosts[called], &hosts[serving]))
            {
                let ports = [Protocol::Tcp, Protocol::Udp]
                    .map(|protocol| published(protocol, std::slice::from_ref(&serving.replica)));
                called.network.publish(&ports, &[]).unwrap();
                let address = called.place.address;
                let after_probe = || {
                    enter(&called.place.netns, || called.network.repair().unwrap());
                    UdpClient::to((address, OUTER)).ask_within(SHORT).ok().map(|answer| answer.seen)
                };
                // The client is the host of the outer network.
                until("the client's address", after_probe, |seen| *seen == Some(GATEWAY.into()));
                assert_eq!(ask((address, OUTER)).unwrap().seen, GATEWAY);
                let ipv6 = (ipv6_address(address), OUTER);
                assert_eq!(ask(ipv6).unwrap().seen, ipv6_address(GATEWAY));
                assert_eq!(UdpClient::to(ipv6).ask().unwrap().seen, ipv6_address(GATEWAY));
                // A first packet that is larger than both tunnels allow.
                let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
                socket.set_read_timeout(Some(10 * SHORT)).unwrap();
                socket.send_to(&[b'x'; 3_000], (address, OUTER)).unwrap();
                socket.recv(&mut [0; 100]).unwrap();
            }
        }
    });
}

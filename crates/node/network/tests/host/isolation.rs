//! Traffic that the firewall must prevent.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
};

use network::{Network, Protocol, Subnet};

use crate::test_host::{
    GATEWAY, HOST, INNER, OUTER, OUTSIDE, SHORT, UdpClient, ask, enter, ip, published, run, serve_on,
    with_test_host,
};

fn is_dropped(to: (Ipv4Addr, u16)) {
    let outcome = TcpStream::connect_timeout(&SocketAddr::from(to), SHORT);
    assert_eq!(outcome.map(|_| ()).unwrap_err().kind(), ErrorKind::TimedOut, "{to:?}");
}

#[test]
fn replicas_do_not_reach_what_listens_on_the_hosts_loopback() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        serve_on("secret", 2379);
        assert_eq!(ask((Ipv4Addr::LOCALHOST, 2379)).unwrap().name, "secret");
        enter(&sandboxes[0].netns, || {
            // Sends packets for 127.0.0.1 out of eth0, as a privileged program could.
            ip("link set lo down");
            ip("route flush table local");
            ip(&format!("route add local {} dev eth0 table local", sandboxes[0].address));
            std::fs::write("/proc/sys/net/ipv4/conf/eth0/route_localnet", "1").unwrap();
            ip(&format!("route add 127.0.0.1/32 via {GATEWAY} dev eth0 src {}", sandboxes[0].address));
            assert!(ip("route get 127.0.0.1").contains("eth0"));
            is_dropped((Ipv4Addr::LOCALHOST, 2379));
            is_dropped((Ipv4Addr::LOCALHOST, OUTER));
        });
        // The same packets pass without the rule, which proves that the test detects its absence.
        let table = &test_host.config.name;
        run("nft", &format!("flush chain ip {table} sanity"));
        enter(&sandboxes[0].netns, || {
            assert_eq!(ask((Ipv4Addr::LOCALHOST, 2379)).unwrap().name, "secret");
        });
    });
}

#[test]
fn replicas_do_not_reach_what_listens_on_the_loopback_of_a_neighbour() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        // With br_netfilter, the rule that protects the host's loopback would drop the packets too.
        let _missing = std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", "0");
        let local = (Ipv4Addr::LOCALHOST, 7);
        let server = enter(&sandboxes[1].netns, || UdpSocket::bind(local).unwrap());
        server.set_read_timeout(Some(SHORT)).unwrap();
        let arrives_after = |command: &str| {
            enter(&sandboxes[0].netns, || {
                ip(command);
                UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"hello", local).unwrap();
            });
            server.recv(&mut [0; 5]).is_ok()
        };
        enter(&sandboxes[0].netns, || ip("route del local 127.0.0.1 table local"));
        let on_link = format!("route replace 127.0.0.1 dev eth0 src {} table local", sandboxes[0].address);
        let broadcast = "neighbour replace 127.0.0.1 dev eth0 lladdr ff:ff:ff:ff:ff:ff";
        enter(&sandboxes[0].netns, || ip(&on_link));
        assert!(!arrives_after(broadcast));
        run("nft", &format!("flush chain bridge {} guard", test_host.config.name));
        assert!(arrives_after(broadcast), "only the rule has dropped the broadcast");
        assert!(!arrives_after("neighbour del 127.0.0.1 dev eth0"), "the neighbour has answered ARP");
    });
}

#[test]
fn replicas_cannot_send_from_other_addresses() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let speak_as = |address: &str| {
            let from: Ipv4Addr = address.parse().unwrap();
            enter(&sandboxes[0].netns, || {
                ip(&format!("address add {address}/32 dev eth0"));
                let socket = UdpSocket::bind((from, 0)).unwrap();
                socket.send_to(b"it is me", (sandboxes[1].address, 7)).unwrap();
                socket.send_to(b"it is me", (GATEWAY, 7)).unwrap();
            });
        };
        let neighbour = enter(&sandboxes[1].netns, || UdpSocket::bind("0.0.0.0:7").unwrap());
        let host = UdpSocket::bind("0.0.0.0:7").unwrap();
        for socket in [&neighbour, &host] {
            socket.set_read_timeout(Some(SHORT)).unwrap();
        }
        let heard =
            |socket: &UdpSocket| socket.recv_from(&mut [0; 20]).map(|(_, from)| from.ip().to_string());
        for (address, passes) in [("10.77.0.10", true), ("10.77.5.5", false), ("172.16.0.1", false)] {
            if !passes {
                speak_as(address);
            } else {
                enter(&sandboxes[0].netns, || {
                    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
                    socket.send_to(b"it is me", (sandboxes[1].address, 7)).unwrap();
                    socket.send_to(b"it is me", (GATEWAY, 7)).unwrap();
                });
            }
            for socket in [&neighbour, &host] {
                assert_eq!(heard(socket).ok(), passes.then(|| address.to_string()), "{address}");
            }
        }
    });
}

#[test]
fn external_hosts_reach_published_ports_only() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        let replica = sandboxes[0].address;
        test_host.outside.run(move || {
            ip(&format!("route add 10.77.0.0/16 via {HOST}"));
            is_dropped((replica, INNER));
            assert_eq!(ask((HOST, OUTER)).unwrap().name, "a");
        });
        // The host itself may connect directly, as its probes do.
        assert_eq!(ask((replica, INNER)).unwrap().name, "a");
    });
}

#[test]
fn replicas_reach_the_outside_under_the_hosts_address() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        // The same port is published here; forwarded packets must not be translated.
        network
            .publish(&[published(Protocol::Tcp, &sandboxes), published(Protocol::Udp, &sandboxes)], &[])
            .unwrap();
        test_host.outside.run(|| serve_on("world", OUTER));
        let (tcp, udp) = enter(&sandboxes[0].netns, || {
            (ask((OUTSIDE, OUTER)).unwrap(), UdpClient::to((OUTSIDE, OUTER)).ask().unwrap())
        });
        for answer in [tcp, udp] {
            assert_eq!((answer.name.as_str(), answer.seen), ("world", HOST.into()));
        }
    });
}

#[test]
fn a_subnet_that_the_host_reaches_elsewhere_is_refused() {
    with_test_host(|test_host| {
        ip("route add 10.77.3.0/24 via 192.0.2.9");
        let error = Network::open(test_host.config.clone()).unwrap_err().to_string();
        assert_eq!(
            error,
            "the subnet 10.77.0.0/16 overlaps 10.77.3.0/24, to which this host has a route through out0: give this \
             node another one with `wharf agent --subnet`, and new nodes with `wharf cluster settings --replica-range`"
        );
        assert_eq!(crate::test_host::links(), Vec::<String>::new());
        ip("route del 10.77.3.0/24");
        // A route to half of all addresses, which VPN clients use in pairs as a default route.
        ip("route add 0.0.0.0/1 via 192.0.2.9");
        test_host.open();
        // Links of the network itself are not treated as an overlap.
        test_host.open();
    });
}

#[test]
fn a_link_that_somebody_else_made_is_left_alone() {
    with_test_host(|test_host| {
        let bridge = format!("{}0", test_host.config.name);
        for kind in ["bridge", "veth"] {
            ip(&format!("link add {bridge} type {kind}"));
            ip(&format!("address add 10.9.0.1/24 dev {bridge}"));
            let error = Network::open(test_host.config.clone()).unwrap_err().to_string();
            assert_eq!(
                error,
                format!(
                    "a link named {bridge} exists that was not made for replicas: choose another network name or remove \
                     the link"
                )
            );
            let addresses = ip(&format!("-brief address show dev {bridge}"));
            assert!(addresses.contains("10.9.0.1/24") && !addresses.contains("10.77"), "{addresses}");
            ip(&format!("link del {bridge}"));
        }
        // A foreign link with the name of the bridge is kept on teardown.
        let network = test_host.open();
        ip(&format!("link del {bridge}"));
        ip(&format!("link add {bridge} type bridge"));
        assert!(network.repair().unwrap_err().to_string().starts_with("a link named"));
        network.teardown().unwrap();
        assert_eq!(crate::test_host::links(), [bridge]);
    });
}

#[test]
fn invalid_ids_addresses_and_ports_are_refused() {
    with_test_host(|test_host| {
        let network = test_host.open();
        network.create_sandbox("a", "10.77.0.10".parse().unwrap()).unwrap();
        for (id, address, expected) in [
            ("../b", "10.77.0.11", "`../b` cannot be a sandbox's id"),
            ("b", "10.78.0.11", "10.78.0.11 cannot be a sandbox's address"),
            ("b", "10.77.0.1", "10.77.0.1 cannot be a sandbox's address"),
            ("b", "10.77.255.255", "10.77.255.255 cannot be a sandbox's address"),
            ("b", "10.77.0.10", "10.77.0.10 is the address of sandbox `a`"),
            ("a", "10.77.0.11", "sandbox `a` exists with the address 10.77.0.10, not 10.77.0.11"),
        ] {
            let error = network.create_sandbox(id, address.parse().unwrap()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    });
}

#[test]
fn the_doctor_passes_on_this_host_and_leaves_nothing() {
    with_test_host(|_| {
        let checks = network::doctor(Subnet::PRIVATE_QUARTER);
        // Many kernels have no WireGuard; `encryption.rs` needs one that does.
        let is_optional = |check: &&network::Check| check.name == "wireguard";
        let bad = checks.iter().filter(|check| check.status != network::Status::Ok && !is_optional(check));
        assert_eq!(bad.collect::<Vec<_>>(), Vec::<&network::Check>::new());
        assert_eq!(checks.len(), 15, "{checks:#?}");
        assert_eq!(crate::test_host::links(), Vec::<String>::new());
        // A private network of DigitalOcean is in the range, but not among the subnets of nodes.
        ip("route add 10.114.0.0/20 via 192.0.2.9");
        let checks = network::doctor(Subnet::PRIVATE_QUARTER);
        assert_eq!(
            checks.iter().find(|check| check.name == "addresses").unwrap().status,
            network::Status::Ok
        );
        ip("route add 10.64.16.0/20 via 192.0.2.9");
        ip("link set out0 mtu 1300");
        let checks = network::doctor(Subnet::PRIVATE_QUARTER);
        let told = |name| checks.iter().find(|check| check.name == name).map(|check| check.detail.as_str());
        assert!(
            told("addresses").unwrap().contains("reaches 10.64.16.0/20 through out0, and"),
            "{checks:#?}"
        );
        assert_eq!(told("mtu"), Some("out0 has an MTU of 1300; at least 1340 are needed"));
        run("nft", "add table ip docker");
        run("nft", "add chain ip docker FORWARD { type filter hook forward priority 0 ; policy drop ; }");
        let checks = network::doctor(Subnet::PRIVATE_QUARTER);
        let policy = checks.iter().find(|check| check.name == "other firewalls").unwrap();
        assert_eq!(policy.status, network::Status::Warning);
        let remedy = "nft insert rule ip docker FORWARD iifname '\"wharf*\"' accept comment '\"managed-by-wharf\"' && \
             nft insert rule ip docker FORWARD oifname '\"wharf*\"' accept comment '\"managed-by-wharf\"'";
        assert_eq!(policy.detail, format!("ip docker FORWARD refuses forwarded packets: {remedy}"));
        let applied = std::process::Command::new("sh").args(["-c", remedy]).status().unwrap();
        assert!(applied.success(), "{remedy}");
        let checks = network::doctor(Subnet::PRIVATE_QUARTER);
        let policy = checks.iter().find(|check| check.name == "other firewalls").unwrap();
        assert_eq!(policy.status, network::Status::Ok, "{policy:?}");
    });
}

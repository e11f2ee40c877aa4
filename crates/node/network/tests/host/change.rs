//! Changes of published ports under load.

use std::io::Write;

use network::{Network, Protocol, Sandbox};

use crate::test_host::{
    self, Answer, HOST, OUTER, TestHost, UdpClient, ask, connect, published, read_line, run, serve_on, until,
    with_test_host,
};

/// Connects from outside continuously while `work` runs; returns the answers in order.
fn under_load(test_host: &TestHost, work: impl FnOnce(&dyn Fn() -> usize)) -> Vec<Answer> {
    test_host::under_load((HOST, OUTER), |start| test_host.outside.run(start), work)
}

#[test]
fn no_connection_fails_while_backends_come_and_go() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 4);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        let answers = under_load(test_host, |count| {
            for round in 0..300 {
                let before = count();
                let from = round % 4;
                network.publish(&[published(Protocol::Tcp, &sandboxes[from..])], &[]).unwrap();
                until("a connection", count, |seen| *seen > before);
            }
        });
        for name in ["a", "b", "c", "d"] {
            assert!(answers.iter().any(|answer| answer.name == name), "{name} was never met");
        }
    });
}

#[test]
fn an_unchanged_service_keeps_its_turn_while_others_change() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let steady = published(Protocol::Tcp, &sandboxes);
        let mut other = steady.clone();
        other.port = 81;
        let mut seen = String::new();
        for round in 0..30 {
            other.backends.truncate(1 + round % 3);
            other.backends.extend(sandboxes.iter().map(|sandbox| (sandbox.address, 9000 + round as u16)));
            network.publish(&[steady.clone(), other.clone()], &[]).unwrap();
            seen += &test_host.outside.run(|| ask((HOST, OUTER))).unwrap().name;
        }
        assert_eq!(seen, "abc".repeat(10));
    });
}

#[test]
fn removed_backends_keep_connections_and_get_no_new_ones() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        let mut held =
            test_host.outside.run(|| [connect((HOST, OUTER)).unwrap(), connect((HOST, OUTER)).unwrap()]);
        network.publish(&[published(Protocol::Tcp, &sandboxes[1..])], &[]).unwrap();
        let seen =
            test_host.outside.run(|| (0..20).map(|_| ask((HOST, OUTER)).unwrap().name).collect::<String>());
        assert_eq!(seen, "b".repeat(20));
        network.publish(&[], &[]).unwrap();
        for (stream, answer) in &mut held {
            writeln!(stream, "still there, {}?", answer.name).unwrap();
            assert_eq!(read_line(stream).unwrap(), format!("still there, {}?\n", answer.name));
        }
    });
}

#[test]
fn udp_clients_move_on_when_their_backend_is_removed() {
    check_udp_clients_move_on(0);
}

/// A large table of flows is listed in another way.
#[test]
fn udp_clients_move_on_beside_many_other_flows() {
    check_udp_clients_move_on(3_000);
}

fn check_udp_clients_move_on(other_flows: u16) {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        network.publish(&[published(Protocol::Udp, &sandboxes)], &[]).unwrap();
        let (a, b) = test_host.outside.run(|| {
            let (a, b) = (UdpClient::to((HOST, OUTER)), UdpClient::to((HOST, OUTER)));
            assert_eq!((a.ask().unwrap().name, b.ask().unwrap().name), ("a".into(), "b".into()));
            (a, b)
        });
        let other = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for port in 20_000..20_000 + other_flows {
            other.send_to(b"", ("127.0.0.1", port)).unwrap();
        }
        let flows = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count").unwrap();
        assert!(flows.trim().parse::<u16>().unwrap() > other_flows, "{flows}");
        // A flow keeps its backend as long as that exists.
        assert_eq!((a.ask().unwrap().name, b.ask().unwrap().name), ("a".into(), "b".into()));
        network.publish(&[published(Protocol::Udp, &sandboxes[1..])], &[]).unwrap();
        assert_eq!((a.ask().unwrap().name, b.ask().unwrap().name), ("b".into(), "b".into()));
        network.publish(&[published(Protocol::Udp, &[])], &[]).unwrap();
        assert_eq!(a.ask().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

#[test]
fn udp_clients_of_the_host_move_on_when_the_port_is_published() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        serve_on("host", OUTER);
        let client = test_host.outside.run(|| UdpClient::to((HOST, OUTER)));
        assert_eq!(client.ask().unwrap().name, "host");
        network.publish(&[published(Protocol::Udp, &sandboxes)], &[]).unwrap();
        assert_eq!(client.ask().unwrap().name, "a");
    });
}

#[test]
fn refused_clients_connect_from_the_same_port_once_it_is_published() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        // All connections use the same source port, so each matches the conntrack entry of the previous one, if it
        // still exists.
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "45000 45000").unwrap();
        let ask = || ask((std::net::Ipv4Addr::LOCALHOST, OUTER));
        assert_eq!(ask().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
        network.publish(&[published(Protocol::Tcp, &[])], &[]).unwrap();
        assert_eq!(ask().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        assert_eq!(ask().unwrap().name, "a");
    });
}

#[test]
fn a_restart_keeps_published_ports_reachable_under_load() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        let mut network = Some(network);
        under_load(test_host, |count| {
            for _ in 0..10 {
                let before = count();
                network.take();
                let reopened = adopt(test_host, &sandboxes);
                until("a connection", count, |seen| *seen > before + 4);
                reopened.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
                network = Some(reopened);
            }
        });
    });
}

/// Opens the network again and checks that it finds the sandboxes.
fn adopt(test_host: &TestHost, sandboxes: &[Sandbox]) -> Network {
    let network = test_host.open();
    let expected: Vec<_> = sandboxes.iter().map(|sandbox| (sandbox.id.clone(), sandbox.address)).collect();
    assert_eq!(network.sandboxes().unwrap(), expected);
    let first = &sandboxes[0];
    assert_eq!(network.create_sandbox(&first.id, first.address).unwrap(), *first);
    network
}

#[test]
fn the_first_publish_after_a_restart_removes_what_is_no_longer_wanted() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let (tcp, udp) = (published(Protocol::Tcp, &sandboxes), published(Protocol::Udp, &sandboxes));
        network.publish(&[tcp, udp], &[]).unwrap();
        let client = test_host.outside.run(|| UdpClient::to((HOST, OUTER)));
        assert_eq!(client.ask().unwrap().name, "a");
        drop(network);
        let network = adopt(test_host, &sandboxes);
        network.publish(&[published(Protocol::Udp, &sandboxes[1..])], &[]).unwrap();
        assert_eq!(client.ask().unwrap().name, "b");
        assert_eq!(ask((HOST, OUTER)).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    });
}

#[test]
fn a_flushed_firewall_is_restored() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let wanted = [published(Protocol::Tcp, &sandboxes)];
        network.publish(&wanted, &[]).unwrap();
        let _ = test_host.outside.run(|| ask((HOST, OUTER))).unwrap();
        run("nft", "flush ruleset");
        let refused = test_host.outside.run(|| ask((HOST, OUTER))).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        network.publish(&wanted, &[]).unwrap();
        test_host.outside.run(|| ask((HOST, OUTER))).unwrap();
        // A sandbox that is created while the tables are missing is not blocked.
        run("nft", "flush ruleset");
        let late = network.create_sandbox("late", "10.77.0.99".parse().unwrap()).unwrap();
        crate::test_host::enter(&late.netns, || crate::test_host::serve("late"));
        network.publish(&[published(Protocol::Tcp, &[late])], &[]).unwrap();
        assert_eq!(test_host.outside.run(|| ask((HOST, OUTER))).unwrap().name, "late");
    });
}

//! Virtual addresses of services, reached from sandboxes.

use std::{
    io::{ErrorKind, Write},
    net::{IpAddr, Ipv4Addr},
    time::{Duration, Instant},
};

use network::{Echo, Sandbox, VirtualService, ipv6_address};

use crate::{
    hosts::Pair,
    test_host::{
        GATEWAY, HOST, INNER, OUTSIDE, StartClients, UdpClient, ask, connect, enter, ip, read_line, run,
        serve_at, serve_on, under_load, until, with_and_without_bridge_netfilter, with_test_host,
    },
};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

fn service(backends: &[&Sandbox]) -> [VirtualService; 1] {
    let backends = backends.iter().map(|sandbox| sandbox.address).collect();
    [VirtualService::new(VIRTUAL, backends)]
}

/// Asks four times over TCP and four times over UDP; returns the names of the servers and the addresses they saw.
fn ask_repeatedly(from: &Sandbox, port: u16) -> (String, Vec<(String, IpAddr)>) {
    enter(&from.netns, || {
        let tcp = (0..4).map(|_| ask((VIRTUAL, port)).unwrap());
        let udp = (0..4).map(|_| UdpClient::to((VIRTUAL, port)).ask().unwrap());
        let answers: Vec<_> = tcp.chain(udp).collect();
        let names = answers.iter().map(|answer| answer.name.as_str()).collect();
        let mut seen: Vec<_> = answers.into_iter().map(|answer| (answer.name, answer.seen)).collect();
        seen.sort();
        seen.dedup();
        (names, seen)
    })
}

#[test]
fn connections_are_distributed_over_backends_on_two_hosts_and_keep_the_clients_address() {
    with_and_without_bridge_netfilter(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        let service = service(&[&a, &z]);
        pair.here.publish(&[], &service).unwrap();
        pair.there(test_host, move |there| there.publish(&[], &service).unwrap());
        let client = pair.here.create_sandbox("client", [10, 77, 0, 99].into()).unwrap();
        let remote =
            pair.there(test_host, |there| there.create_sandbox("c", [10, 78, 0, 99].into()).unwrap());
        for (sandbox, port) in [(&a, 9_000), (&z, 9_000)] {
            enter(&sandbox.netns, || serve_on(&sandbox.id, port));
        }
        for from in [&client, &remote] {
            for port in [INNER, 9_000] {
                let (names, seen) = ask_repeatedly(from, port);
                assert!(["azazazaz", "zazazaza"].contains(&names.as_str()), "{names}");
                assert_eq!(seen, [("a".into(), from.address.into()), ("z".into(), from.address.into())]);
            }
        }
        // A backend reaches itself too, under the address of the bridge.
        let (_, seen) = ask_repeatedly(&a, INNER);
        assert_eq!(seen, [("a".into(), GATEWAY.into()), ("z".into(), a.address.into())]);
    });
}

fn is_refused_at_once(address: IpAddr) {
    let started = Instant::now();
    assert_eq!(ask((address, INNER)).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    let udp = UdpClient::to((address, INNER)).ask();
    assert_eq!(udp.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    assert!(started.elapsed() < timing::promised(Duration::from_millis(500)), "{:?}", started.elapsed());
}

#[test]
fn the_host_and_external_hosts_do_not_reach_virtual_addresses() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        ip(&format!("route add default via {OUTSIDE}"));
        test_host.outside.run(|| {
            ip(&format!("address add {VIRTUAL}/32 dev lo"));
            serve_at("outside", (VIRTUAL, INNER));
        });
        // A sandbox that asks too early reaches the outside, and the service once it is published.
        let client = enter(&sandboxes[0].netns, || UdpClient::to((VIRTUAL, INNER)));
        assert_eq!(client.ask().unwrap().name, "outside");
        network.publish(&[], &service(&[&sandboxes[0]])).unwrap();
        assert_eq!(client.ask().unwrap().name, "a");
        // The host's own packets do not leave it.
        assert_eq!(ask((VIRTUAL, INNER)).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(UdpClient::to((VIRTUAL, INNER)).ask().unwrap_err().kind(), ErrorKind::PermissionDenied);
        test_host.outside.run(|| {
            ip(&format!("address del {VIRTUAL}/32 dev lo"));
            ip(&format!("route add {VIRTUAL}/32 via {HOST}"));
            assert!(UdpClient::to((VIRTUAL, INNER)).ask_within(Duration::from_millis(300)).is_err());
        });
    });
}

#[test]
fn large_datagrams_pings_and_icmp_errors_are_translated() {
    with_and_without_bridge_netfilter(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        let client = pair.here.create_sandbox("client", [10, 77, 0, 99].into()).unwrap();
        for backend in [&a, &z] {
            pair.here.publish(&[], &service(&[backend])).unwrap();
            enter(&client.netns, || {
                let large = UdpClient::to((VIRTUAL, INNER));
                assert_eq!(large.ask_with(&[7; 20_000]).unwrap().name, backend.id);
                // Nothing listens on this port of the backend.
                let closed = UdpClient::to((VIRTUAL, 9)).ask();
                assert_eq!(closed.unwrap_err().kind(), ErrorKind::ConnectionRefused);
                assert_eq!(ask((VIRTUAL, 9)).unwrap_err().kind(), ErrorKind::ConnectionRefused);
                let echo = Echo::open().unwrap();
                echo.ask(VIRTUAL).unwrap();
                until("a ping", || echo.answers().unwrap(), |seen| seen.contains(&(VIRTUAL, false)));
            });
        }
    });
}

#[test]
fn no_connection_fails_while_backends_come_and_go() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 4);
        let all: Vec<_> = sandboxes.iter().collect();
        network.publish(&[], &service(&all)).unwrap();
        let client = network.create_sandbox("client", [10, 77, 0, 99].into()).unwrap();
        let inside = |start: StartClients| enter(&client.netns, start);
        let answers = under_load((VIRTUAL, INNER), inside, |count| {
            for round in 0..100 {
                let before = count();
                network.publish(&[], &service(&all[round % 4..])).unwrap();
                until("a connection", count, |seen| *seen > before);
            }
        });
        for name in ["a", "b", "c", "d"] {
            assert!(answers.iter().any(|answer| answer.name == name), "{name} was never met");
        }
    });
}

#[test]
fn a_restart_keeps_virtual_addresses_reachable_under_load() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let all: Vec<_> = sandboxes.iter().collect();
        network.publish(&[], &service(&all)).unwrap();
        let mut network = Some(network);
        let inside = |start: StartClients| enter(&sandboxes[0].netns, start);
        under_load((VIRTUAL, INNER), inside, |count| {
            for _ in 0..10 {
                let before = count();
                network.take();
                let reopened = test_host.open();
                until("a connection", count, |seen| *seen > before + 4);
                reopened.publish(&[], &service(&all)).unwrap();
                network = Some(reopened);
            }
        });
    });
}

#[test]
fn removed_backends_keep_tcp_connections_and_lose_udp_flows() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let [a, b, client] = &sandboxes[..] else { unreachable!() };
        network.publish(&[], &service(&[a])).unwrap();
        let (mut held, udp) = enter(&client.netns, || {
            let udp = UdpClient::to((VIRTUAL, INNER));
            assert_eq!(udp.ask().unwrap().name, "a");
            (connect((VIRTUAL, INNER)).unwrap().0, udp)
        });
        network.publish(&[], &service(&[b])).unwrap();
        assert_eq!(udp.ask().unwrap().name, "b");
        assert_eq!(enter(&client.netns, || ask((VIRTUAL, INNER))).unwrap().name, "b");
        for services in [&service(&[])[..], &[]] {
            network.publish(&[], services).unwrap();
            writeln!(held, "still there?").unwrap();
            assert_eq!(read_line(&mut held).unwrap(), "still there?\n");
        }
    });
}

#[test]
fn a_flushed_firewall_is_restored() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        let service = service(&[&sandboxes[0]]);
        let reached = || enter(&sandboxes[0].netns, || ask((VIRTUAL, INNER))).is_ok();
        network.publish(&[], &service).unwrap();
        assert!(reached());
        run("nft", "flush ruleset");
        assert!(!reached());
        network.publish(&[], &service).unwrap();
        assert!(reached());
    });
}

#[test]
fn an_address_that_is_listed_twice_is_refused() {
    with_test_host(|test_host| {
        let [service] = service(&[]);
        let error = test_host.open().publish(&[], &[service.clone(), service]).unwrap_err().to_string();
        assert_eq!(error, "the virtual address 10.96.0.5 is listed twice: one service can have it");
    });
}

fn dual_stack(backends: &[&Sandbox], ipv6_backends: &[&Sandbox]) -> [VirtualService; 1] {
    let [ipv4] = service(backends);
    [VirtualService { ipv6_backends: ipv6_backends.iter().map(|sandbox| sandbox.address).collect(), ..ipv4 }]
}

#[test]
fn ipv6_udp_flows_leave_a_removed_backend_also_after_a_restart() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let [a, b, client] = &sandboxes[..] else { unreachable!() };
        let udp = enter(&client.netns, || UdpClient::to((ipv6_address(VIRTUAL), INNER)));
        for backend in [a, b] {
            network.publish(&[], &dual_stack(&[a, b], &[backend])).unwrap();
            assert_eq!(udp.ask().unwrap().name, backend.id);
        }
        drop(network);
        let network = test_host.open();
        assert_eq!(enter(&client.netns, || ask((ipv6_address(VIRTUAL), INNER))).unwrap().name, "b");
        network.publish(&[], &dual_stack(&[a, b], &[a])).unwrap();
        assert_eq!(udp.ask().unwrap().name, "a");
    });
}

mod timed {
    use super::*;

    #[test]
    fn an_address_without_backends_refuses_at_once() {
        with_and_without_bridge_netfilter(|test_host| {
            let network = test_host.open();
            let sandboxes = test_host.sandboxes_with_servers(&network, 2);
            network.publish(&[], &service(&[])).unwrap();
            enter(&sandboxes[0].netns, || is_refused_at_once(VIRTUAL.into()));
            // The host's default route makes no difference.
            ip(&format!("route add default via {OUTSIDE}"));
            enter(&sandboxes[0].netns, || is_refused_at_once(VIRTUAL.into()));
            network.publish(&[], &service(&[&sandboxes[1]])).unwrap();
            assert_eq!(enter(&sandboxes[0].netns, || ask((VIRTUAL, INNER))).unwrap().name, "b");
            network.publish(&[], &service(&[])).unwrap();
            enter(&sandboxes[0].netns, || is_refused_at_once(VIRTUAL.into()));
        });
    }

    #[test]
    fn ipv6_connections_are_distributed_over_the_backends_that_have_ipv6() {
        with_and_without_bridge_netfilter(|test_host| {
            let pair = Pair::connected(test_host);
            let (a, z) = pair.sandboxes_with_servers(test_host);
            let to = (ipv6_address(VIRTUAL), INNER);
            let answers = || {
                let answers = enter(&a.netns, || [ask(to).unwrap(), UdpClient::to(to).ask().unwrap()]);
                let mut seen = answers.map(|answer| (answer.name, answer.seen));
                seen.sort();
                seen
            };
            let answer = |name: &str, seen| (name.to_owned(), IpAddr::from(ipv6_address(seen)));
            pair.here.publish(&[], &dual_stack(&[&a, &z], &[&a, &z])).unwrap();
            assert_eq!(answers(), [answer("a", GATEWAY), answer("z", a.address)]);
            pair.here.publish(&[], &dual_stack(&[&a, &z], &[&z])).unwrap();
            assert_eq!(answers(), [answer("z", a.address), answer("z", a.address)]);

            pair.here.publish(&[], &service(&[&a, &z])).unwrap();
            enter(&a.netns, || is_refused_at_once(to.0.into()));
            assert_eq!(ask_repeatedly(&a, INNER).1.len(), 2, "IPv4 still has both backends");
        });
    }
}

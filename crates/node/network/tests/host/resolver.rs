//! DNS queries of sandboxes to their gateway and to 127.0.0.11.

use std::{io::ErrorKind, net::Ipv4Addr};

use network::{LOOPBACK_RESOLVER, Protocol, Published, RESOLVER_PORT};

use crate::test_host::{
    GATEWAY, HOST, INNER, SHORT, UdpClient, ask, enter, ip, run, serve_at, serve_on,
    with_and_without_bridge_netfilter, with_test_host,
};

const DNS: u16 = 53;

#[test]
fn dns_queries_of_sandboxes_reach_the_resolver_even_if_port_53_is_used_and_published() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        let published = |protocol| Published::new(DNS, protocol, vec![(sandboxes[0].address, INNER)]);
        network.publish(&[Protocol::Tcp, Protocol::Udp].map(published), &[]).unwrap();
        serve_on("other", DNS);
        let (client, refused) = enter(&sandboxes[0].netns, || {
            (UdpClient::to((GATEWAY, DNS)), ask((GATEWAY, DNS)).unwrap_err().kind())
        });
        // Nothing listens yet: TCP clients are refused, and UDP clients retry.
        assert_eq!(refused, ErrorKind::ConnectionRefused);
        assert_eq!(client.ask_within(SHORT).unwrap_err().kind(), ErrorKind::WouldBlock);
        serve_at("resolver", (GATEWAY, RESOLVER_PORT));
        let seen = client.ask().unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("resolver", sandboxes[0].address.into()));
        let seen = enter(&sandboxes[0].netns, || ask((GATEWAY, DNS))).unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("resolver", sandboxes[0].address.into()));
        // Everyone else reaches the published port, and not the resolver.
        assert_eq!(ask((GATEWAY, DNS)).unwrap().name, "a");
        let is_dropped = || UdpClient::to((GATEWAY, RESOLVER_PORT)).ask_within(SHORT).is_err();
        assert!(is_dropped());
        assert!(test_host.outside.run(move || {
            ip(&format!("route add {GATEWAY}/32 via {HOST}"));
            is_dropped()
        }));
    });
}

#[test]
fn queries_to_the_loopback_address_reach_the_resolver_beside_a_server_of_the_sandbox() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandbox = test_host.sandboxes_with_servers(&network, 1).remove(0);
        // A sandbox of an earlier version gets the route from the next process, and keeps it after that one.
        enter(&sandbox.netns, || {
            ip(&format!("route del {LOOPBACK_RESOLVER} table local"));
            std::fs::write("/proc/sys/net/ipv4/conf/eth0/route_localnet", "0").unwrap();
        });
        drop(network);
        let new = test_host.open().create_sandbox("new", [10, 77, 0, 20].into()).unwrap();
        serve_at("host", (LOOPBACK_RESOLVER, DNS));
        serve_at("host", (LOOPBACK_RESOLVER, INNER));
        let early = enter(&new.netns, || UdpClient::to((LOOPBACK_RESOLVER, DNS)));
        assert_eq!(early.ask_within(SHORT).unwrap_err().kind(), ErrorKind::WouldBlock);
        serve_at("resolver", (GATEWAY, RESOLVER_PORT));
        for sandbox in [sandbox, new] {
            enter(&sandbox.netns, || {
                serve_on("own", DNS);
                let to = (LOOPBACK_RESOLVER, DNS);
                for answer in [ask(to).unwrap(), UdpClient::to(to).ask().unwrap()] {
                    assert_eq!((answer.name.as_str(), answer.seen), ("resolver", sandbox.address.into()));
                }
                assert_eq!(ask((Ipv4Addr::LOCALHOST, DNS)).unwrap().name, "own");
                assert!(UdpClient::to((LOOPBACK_RESOLVER, INNER)).ask_within(SHORT).is_err());
            });
        }
    });
}

#[test]
fn queries_pass_another_firewall_after_its_chain_was_opened() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        serve_at("resolver", (GATEWAY, RESOLVER_PORT));
        run("nft", "add table ip other");
        run("nft", "add chain ip other INPUT { type filter hook input priority 0 ; policy drop ; }");
        let client = enter(&sandboxes[0].netns, || UdpClient::to((GATEWAY, DNS)));
        assert!(client.ask_within(SHORT).is_err());
        let blocking = network.blocking_chains().unwrap();
        assert_eq!(
            blocking.iter().map(network::BlockingChain::refuses).collect::<Vec<_>>(),
            ["DNS queries of replicas"]
        );
        network.open_chain(&blocking[0]).unwrap();
        assert_eq!(client.ask().unwrap().name, "resolver");
        assert_eq!(network.blocking_chains().unwrap(), []);
    });
}

#[test]
fn a_query_that_is_answered_slowly_survives_a_publication() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        let server = std::net::UdpSocket::bind((GATEWAY, RESOLVER_PORT)).unwrap();
        server.set_read_timeout(Some(crate::test_host::TIMEOUT)).unwrap();
        let client = enter(&sandboxes[0].netns, || std::net::UdpSocket::bind("0.0.0.0:0").unwrap());
        client.set_read_timeout(Some(crate::test_host::TIMEOUT)).unwrap();
        client.send_to(b"who?", (GATEWAY, DNS)).unwrap();
        let (_, from) = server.recv_from(&mut [0; 10]).unwrap();
        let port = Published::new(DNS, Protocol::Udp, Vec::new());
        network.publish(&[port], &[]).unwrap();
        server.send_to(b"me", from).unwrap();
        assert_eq!(client.recv_from(&mut [0; 10]).unwrap().1, (GATEWAY, DNS).into());
    });
}

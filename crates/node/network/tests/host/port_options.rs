//! Published ports on one address, and ranges of ports.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use network::{Policies, Policy, PolicyRule, PolicySource, Protocol, Published, Sandbox, loopback_stand_in};

use crate::test_host::{
    GATEWAY, HOST, HOST_IPV6, INNER, OUTER, SHORT, UdpClient, ask, enter, published, run, serve_on,
    with_test_host,
};

fn on(address: impl Into<IpAddr>, sandboxes: &[Sandbox]) -> [Published; 2] {
    let address = Some(address.into());
    [Protocol::Tcp, Protocol::Udp].map(|protocol| Published { address, ..published(protocol, sandboxes) })
}

/// Returns the name of the server that answers, which must be the same for TCP and UDP.
fn server(address: impl Into<IpAddr>, port: u16) -> Option<String> {
    let to = (address.into(), port);
    let name = ask(to).ok().map(|answer| answer.name);
    let client = UdpClient::to(to);
    let by_udp = if name.is_some() { client.ask() } else { client.ask_within(SHORT) };
    assert_eq!(by_udp.ok().map(|answer| answer.name), name, "{to:?}");
    name
}

#[test]
fn only_the_host_reaches_ports_on_loopback_addresses() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let ports = [on(Ipv4Addr::LOCALHOST, &sandboxes[..1]), on(Ipv6Addr::LOCALHOST, &sandboxes[1..])];
        network.publish(&ports.concat(), &[]).unwrap();
        assert_eq!(server(Ipv4Addr::LOCALHOST, OUTER).as_deref(), Some("a"));
        assert_eq!(server(loopback_stand_in(Ipv6Addr::LOCALHOST), OUTER).as_deref(), Some("b"));
        for address in [IpAddr::from(HOST), HOST_IPV6.into()] {
            assert_eq!(server(address, OUTER), None);
            assert_eq!(test_host.outside.run(move || server(address, OUTER)), None);
        }
        for address in [HOST, GATEWAY] {
            assert_eq!(enter(&sandboxes[1].netns, || server(address, OUTER)), None);
        }
    });
}

#[test]
fn ports_on_one_address_take_precedence_over_those_on_all() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let on_all = [Protocol::Tcp, Protocol::Udp].map(|protocol| published(protocol, &sandboxes[2..]));
        network
            .publish(&[on(HOST, &sandboxes[..1]), on(HOST_IPV6, &sandboxes[1..2]), on_all].concat(), &[])
            .unwrap();
        assert_eq!(test_host.outside.run(|| server(HOST, OUTER)).as_deref(), Some("a"));
        assert_eq!(test_host.outside.run(|| server(HOST_IPV6, OUTER)).as_deref(), Some("b"));
        assert_eq!(server(Ipv4Addr::LOCALHOST, OUTER).as_deref(), Some("c"));
    });
}

#[test]
fn each_port_of_a_large_range_leads_to_its_own_port_of_the_backend() {
    const COUNT: u16 = 10_000;
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        enter(&sandboxes[0].netns, || serve_on("last", INNER + COUNT - 1));
        let range = |port, sandboxes: &[Sandbox]| {
            [Protocol::Tcp, Protocol::Udp].map(|protocol| Published {
                port,
                count: COUNT,
                ..published(protocol, sandboxes)
            })
        };
        for first in [INNER, 20_000] {
            network.publish(&range(first, &sandboxes[..1]), &[]).unwrap();
            for address in [IpAddr::from(HOST), HOST_IPV6.into()] {
                let ports = [first, first + COUNT - 1, first + COUNT];
                let names = test_host.outside.run(move || ports.map(|port| server(address, port)));
                assert_eq!(names.each_ref().map(Option::as_deref), [Some("a"), Some("last"), None]);
            }
        }
        let rules = run("nft", &format!("list table ip {}", test_host.config.name));
        assert!(rules.contains("29999 : 18079"), "nft(8) displays the map of ports");

        let client = UdpClient::to((HOST, 20_000));
        assert_eq!(client.ask().unwrap().name, "a");
        network.publish(&range(20_000, &sandboxes[1..]), &[]).unwrap();
        assert_eq!(client.ask().unwrap().name, "b", "flows leave a removed backend");

        network.publish(&range(20_000, &sandboxes[..1]), &[]).unwrap();
        let ports = [Protocol::Tcp, Protocol::Udp].into_iter();
        let ports = ports.flat_map(|protocol| (INNER + 1..INNER + COUNT).map(move |port| (protocol, port)));
        let from = PolicySource::Addresses("0.0.0.0/0".parse().unwrap());
        let rules = vec![PolicyRule { from, ports: Some(ports.collect()) }];
        let policies = [("a".to_owned(), Policy { addresses: [sandboxes[0].address].into(), rules })].into();
        network.restrict(&Policies { policies, ..Policies::default() }).unwrap();
        let names = test_host.outside.run(|| [20_000, 29_999].map(|port| server(HOST, port)));
        assert_eq!(names.each_ref().map(Option::as_deref), [None, Some("last")]);
    });
}

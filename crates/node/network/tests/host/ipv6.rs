//! IPv6 connections of sandboxes: to each other, to the outside, and through published ports.

use std::net::Ipv6Addr;

use network::{Protocol, ipv6_address};

use crate::test_host::{
    HOST, HOST_IPV6, INNER, OUTER, OUTSIDE_IPV6, UdpClient, ask, enter, ip, is_unreachable, published, run,
    serve, with_and_without_bridge_netfilter, with_test_host,
};

#[test]
fn sandboxes_reach_each_other_and_the_outside() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        test_host.outside.run(|| serve("outside"));
        let [a, b] = [0, 1].map(|index: usize| ipv6_address(sandboxes[index].address));
        for (to, name, seen) in [(b, "b", a), (a, "a", a), (OUTSIDE_IPV6, "outside", HOST_IPV6)] {
            let answers = enter(&sandboxes[0].netns, || {
                (ask((to, INNER)).unwrap(), UdpClient::to((to, INNER)).ask().unwrap())
            });
            for answer in [answers.0, answers.1] {
                assert_eq!((answer.name.as_str(), answer.seen), (name, seen.into()));
            }
        }
    });
}

#[test]
fn published_ports_lead_ipv6_clients_to_sandboxes_which_see_their_address() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let ports = [Protocol::Tcp, Protocol::Udp].map(|protocol| published(protocol, &sandboxes));
        network.publish(&ports, &[]).unwrap();
        let to = (HOST_IPV6, OUTER);
        let answers = test_host.outside.run(move || {
            let mut answers: Vec<_> = (0..2).map(|_| ask(to).unwrap()).collect();
            answers.push(UdpClient::to(to).ask().unwrap());
            answers
        });
        assert!(answers.iter().all(|answer| answer.seen == OUTSIDE_IPV6), "{answers:?}");
        assert_ne!(answers[0].name, answers[1].name, "connections are distributed");
        // From the host itself, and from a sandbox.
        assert_eq!(ask(to).unwrap().seen, HOST_IPV6);
        let by_sandbox = enter(&sandboxes[0].netns, || [ask(to).unwrap(), ask(to).unwrap()]);
        let own: Ipv6Addr = ipv6_address(sandboxes[0].address);
        assert!(by_sandbox.iter().any(|answer| answer.name == "b" && answer.seen == own), "{by_sandbox:?}");

        let only_ipv4 = ports.clone().map(|port| network::Published { accepts_ipv6: false, ..port });
        network.publish(&only_ipv4, &[]).unwrap();
        assert!(test_host.outside.run(move || ask(to)).is_err(), "no program of the host listens there");
    });
}

#[test]
fn sandboxes_of_an_earlier_version_get_ipv6_addresses_when_the_network_opens_again() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        drop(network);
        for sandbox in &sandboxes {
            enter(&sandbox.netns, || ip("-6 address flush dev eth0"));
        }
        ip(&format!("-6 neighbour flush dev {}0 nud permanent", test_host.config.name));
        run("nft", &format!("delete table ip6 {}", test_host.config.name));
        let to = (ipv6_address(sandboxes[1].address), INNER);
        assert!(
            enter(&sandboxes[0].netns, || is_unreachable(to)),
            "the test would not notice missing addresses"
        );
        let _network = test_host.open();
        assert_eq!(enter(&sandboxes[0].netns, || ask(to)).unwrap().name, "b");
    });
}

#[test]
fn hosts_keep_the_routes_that_routers_advertise() {
    with_test_host(|test_host| {
        let setting = |link: &str, name: &str| {
            let value = std::fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{link}/{name}"));
            value.unwrap().trim().to_owned()
        };
        assert_eq!(["all", "out0"].map(|link| setting(link, "forwarding")), ["0", "0"]);
        assert_eq!(setting("out0", "accept_ra"), "1");
        let _network = test_host.open();
        assert_eq!(["all", "out0"].map(|link| setting(link, "forwarding")), ["1", "1"]);
        assert_eq!(["default", "out0"].map(|link| setting(link, "accept_ra")), ["2", "2"]);
    });
}

#[test]
fn a_host_without_ipv6_has_sandboxes_without_it() {
    with_test_host(|test_host| {
        std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").unwrap();
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        network.publish(&[published(Protocol::Tcp, &sandboxes)], &[]).unwrap();
        assert_eq!(ask((HOST, OUTER)).unwrap().name, "a");
        let addresses = enter(&sandboxes[0].netns, || ip("-6 address show dev eth0"));
        assert_eq!(addresses, "");
    });
}

//! Callers that appear with a virtual address.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use network::{Policies, Policy, PolicyRule, PolicySource, Sandbox, VirtualService, ipv6_address};

use crate::{
    hosts::Pair,
    test_host::{
        INNER, TIMEOUT, UdpClient, ask, enter, run, with_and_without_bridge_netfilter, with_test_host,
    },
};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

fn assert_appears_as(caller: &Sandbox, server: &Sandbox, expected: Ipv4Addr) {
    let ipv4: [IpAddr; 2] = [server.address.into(), expected.into()];
    for [to, expected] in [ipv4, [server.address, expected].map(|address| ipv6_address(address).into())] {
        let answers = enter(&caller.netns, || [ask((to, INNER)), UdpClient::to((to, INNER)).ask()]);
        assert_eq!(answers.map(|answer| answer.unwrap().seen), [expected; 2]);
    }
}

#[test]
fn callers_of_all_hosts_appear_with_their_virtual_address_and_policies_see_their_own() {
    with_and_without_bridge_netfilter(|test_host| {
        let pair = Pair::connected(test_host);
        let (server, far) = pair.sandboxes_with_servers(test_host);
        let near = pair.here.create_sandbox("near", [10, 77, 0, 20].into()).unwrap();
        let publish = || pair.here.publish(&[], &[VirtualService::new(VIRTUAL, vec![far.address])]).unwrap();
        publish();
        pair.here.translate_sources([(near.address, VIRTUAL), (far.address, VIRTUAL)].into()).unwrap();
        assert_appears_as(&near, &server, VIRTUAL);
        assert_appears_as(&far, &server, VIRTUAL);

        run("nft", "flush ruleset");
        publish();
        let rules = vec![PolicyRule { from: PolicySource::Group("far".to_owned()), ports: None }];
        let policies = Policies {
            policies: [("server".to_owned(), Policy { addresses: [server.address].into(), rules })].into(),
            groups: [("far".to_owned(), [far.address].into())].into(),
            known: [server.address, near.address, far.address].into(),
            ..Policies::default()
        };
        pair.here.restrict(&policies).unwrap();
        assert_appears_as(&far, &server, VIRTUAL);
        assert!(enter(&near.netns, || ask((server.address, INNER))).is_err());

        pair.here.translate_sources([].into()).unwrap();
        assert_appears_as(&far, &server, far.address);
    });
}

#[test]
fn udp_packets_to_the_port_of_a_replaced_caller_reach_its_successor() {
    with_test_host(|test_host| {
        let mut network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 4);
        let bind = |sandbox: &Sandbox| {
            let socket = enter(&sandbox.netns, || UdpSocket::bind("0.0.0.0:7946").unwrap());
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            socket
        };
        let server = bind(&sandboxes[0]);
        for (round, caller) in sandboxes[1..].iter().enumerate() {
            if round == 2 {
                drop(network);
                network = test_host.open();
            }
            network.translate_sources([(caller.address, VIRTUAL)].into()).unwrap();
            let socket = bind(caller);
            socket.send_to(b"ping", (sandboxes[0].address, 7946)).unwrap();
            assert_eq!(server.recv_from(&mut [0; 4]).unwrap().1, (VIRTUAL, 7946).into());
            server.send_to(b"pong", (VIRTUAL, 7946)).unwrap();
            socket.recv(&mut [0; 4]).unwrap();
        }
    });
}

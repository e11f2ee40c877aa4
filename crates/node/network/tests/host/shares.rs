//! Services whose connections are divided between two sets of backends.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use network::{Affinity, Protocol, Published, Sandbox, Share, VirtualService, ipv6_address};

use crate::test_host::{
    HOST, HOST_IPV6, INNER, OUTER, TestHost, UdpClient, ask, enter, ip, published, run, with_test_host,
};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

fn share(percent: u8, of: &[Sandbox]) -> Option<Share> {
    Some(Share { percent, addresses: of.iter().map(|sandbox| sandbox.address).collect() })
}

fn service(backends: &[Sandbox], share: Option<Share>) -> VirtualService {
    let backends: Vec<_> = backends.iter().map(|sandbox| sandbox.address).collect();
    VirtualService { ipv6_backends: backends.clone(), share, ..VirtualService::new(VIRTUAL, backends) }
}

/// Returns how many of a hundred connections each of the servers `a` to `e` answers.
fn loads(connect: impl Fn() -> String) -> [usize; 5] {
    let names: String = (0..100).map(|_| connect()).collect();
    ['a', 'b', 'c', 'd', 'e'].map(|name| names.matches(name).count())
}

#[test]
fn backends_get_their_share_however_many_they_are_and_take_turns_within_it() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 5);
        let client = network.create_sandbox("client", [10, 77, 0, 99].into()).unwrap();
        for (percent, count, expected) in
            [(10, 2, [5, 5, 30, 30, 30]), (96, 1, [96, 1, 1, 1, 1]), (4, 4, [1, 1, 1, 1, 96])]
        {
            let share = share(percent, &sandboxes[..count]);
            let ports = [Protocol::Tcp, Protocol::Udp]
                .map(|protocol| Published { share: share.clone(), ..published(protocol, &sandboxes) });
            network.publish(&ports, &[service(&sandboxes, share)]).unwrap();
            for address in [IpAddr::from(HOST), HOST_IPV6.into()] {
                let seen = test_host.outside.run(move || loads(|| ask((address, OUTER)).unwrap().name));
                assert_eq!(seen, expected, "{percent}% at {address}");
            }
            for address in [IpAddr::from(VIRTUAL), ipv6_address(VIRTUAL).into()] {
                let seen = enter(&client.netns, || loads(|| ask((address, INNER)).unwrap().name));
                assert_eq!(seen, expected, "{percent}% at {address}");
            }
            // Open sockets have different ports, and so are different flows.
            let flows: Vec<_> =
                (0..100).map(|_| UdpClient::to((Ipv4Addr::new(127, 0, 0, percent), OUTER))).collect();
            let inside = flows.iter().filter(|flow| flow.ask().unwrap().name <= sandboxes[count - 1].id);
            assert_eq!(inside.count(), usize::from(percent));
        }
        let listing = run("nft", &format!("list table ip {}", test_host.config.name));
        assert!(listing.contains("numgen inc mod 100 {"), "{listing}");
    });
}

#[test]
fn a_share_has_no_effect_if_one_side_has_no_backends() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        for share in [share(10, &sandboxes[..2]), share(10, &sandboxes[2..])] {
            network
                .publish(&[Published { share, ..published(Protocol::Tcp, &sandboxes[..2]) }], &[])
                .unwrap();
            assert_eq!(loads(|| ask((HOST, OUTER)).unwrap().name), [50, 50, 0, 0, 0]);
        }
    });
}

/// Returns the backend of each of 100 external clients, which connect twice.
fn backends_of_clients(test_host: &TestHost) -> BTreeMap<u8, String> {
    test_host.outside.run(|| {
        let clients = (100..200).map(|last| {
            ip(&format!("address replace 192.0.2.{last}/32 dev lo"));
            ip(&format!("route replace {HOST}/32 dev eth0 src 192.0.2.{last}"));
            let [first, second] = [(); 2].map(|()| ask((HOST, OUTER)).unwrap().name);
            assert_eq!(first, second);
            (last, first)
        });
        clients.collect()
    })
}

#[test]
fn with_affinity_clients_only_move_into_a_growing_share() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 4);
        let [before, after] = [10, 70].map(|percent| {
            let (share, affinity) = (share(percent, &sandboxes[..2]), Affinity::ClientAddress);
            network
                .publish(&[Published { share, affinity, ..published(Protocol::Tcp, &sandboxes) }], &[])
                .unwrap();
            let clients = backends_of_clients(test_host);
            let inside = clients.values().filter(|name| name.as_str() < "c").count();
            assert!(inside.abs_diff(percent.into()) < 10, "{inside} clients in a share of {percent}%");
            clients
        });
        for (before, after) in before.values().zip(after.values()) {
            assert!(before == after || before.as_str() >= "c" && after.as_str() < "c", "{before} -> {after}");
        }
    });
}

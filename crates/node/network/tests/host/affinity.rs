//! Services that keep each client at one backend.

use std::{collections::BTreeMap, net::Ipv4Addr};

use network::{Affinity, Protocol, Published, Sandbox, VirtualService};

use crate::test_host::{
    GATEWAY, HOST, INNER, OUTER, TestHost, UdpClient, ask, enter, ip, published, with_test_host,
};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

/// Returns the published port for TCP and UDP.
fn ports(backends: &[Sandbox]) -> [Published; 2] {
    [Protocol::Tcp, Protocol::Udp]
        .map(|protocol| Published { affinity: Affinity::ClientAddress, ..published(protocol, backends) })
}

/// Connects three times over TCP and three times over UDP. Returns the backend that answered all of them.
fn only_backend(to: (Ipv4Addr, u16)) -> String {
    let tcp = (0..3).map(|_| ask(to).unwrap().name);
    let udp = (0..3).map(|_| UdpClient::to(to).ask().unwrap().name);
    let mut names: Vec<String> = tcp.chain(udp).collect();
    names.dedup();
    assert_eq!(names.len(), 1, "{names:?}");
    names.remove(0)
}

/// Returns the backend of each of 40 external clients at the published port.
fn backends_of_clients(test_host: &TestHost) -> BTreeMap<u8, String> {
    test_host.outside.run(|| {
        let clients = (100..140).map(|last| {
            ip(&format!("address replace 192.0.2.{last}/32 dev lo"));
            ip(&format!("route replace {HOST}/32 dev eth0 src 192.0.2.{last}"));
            (last, only_backend((HOST, OUTER)))
        });
        clients.collect()
    })
}

/// Returns how many clients each backend has.
fn loads(clients: &BTreeMap<u8, String>) -> BTreeMap<&str, usize> {
    clients.values().fold(BTreeMap::new(), |mut loads, name| {
        *loads.entry(name.as_str()).or_default() += 1;
        loads
    })
}

#[test]
fn clients_keep_their_backend_until_it_is_removed() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 4);
        network.publish(&ports(&sandboxes), &[]).unwrap();
        let before = backends_of_clients(test_host);
        let loads = loads(&before);
        assert!(loads.len() == 4 && loads.values().all(|load| *load >= 4), "{loads:?}");

        network.publish(&ports(&sandboxes[1..]), &[]).unwrap();
        for (client, now) in backends_of_clients(test_host) {
            assert_ne!(now, "a", "{client} reached a removed backend");
            assert!(
                before[&client] == now || before[&client] == "a",
                "{client}: {} -> {now}",
                before[&client]
            );
        }

        // An agent that starts again sends every client to the same backend as before.
        drop(network);
        let network = test_host.open();
        network.publish(&ports(&sandboxes), &[]).unwrap();
        assert_eq!(backends_of_clients(test_host), before);
    });
}

#[test]
fn sandboxes_reach_the_same_backend_at_the_virtual_address_and_the_published_port() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        let backends = sandboxes.iter().map(|sandbox| sandbox.address).collect();
        let service =
            VirtualService { affinity: Affinity::ClientAddress, ..VirtualService::new(VIRTUAL, backends) };
        network.publish(&ports(&sandboxes), &[service]).unwrap();
        let clients = (0..12).map(|index| {
            let address = [10, 77, 0, 100 + index].into();
            let client = network.create_sandbox(&format!("client{index}"), address).unwrap();
            let seen = enter(&client.netns, || [(VIRTUAL, INNER), (GATEWAY, OUTER)].map(only_backend));
            assert_eq!(seen[0], seen[1], "{address}");
            (index, seen[0].clone())
        });
        let clients = clients.collect();
        assert_eq!(loads(&clients).len(), 3, "{clients:?}");
    });
}

#[test]
fn hundreds_of_services_with_affinity_are_published_at_once() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let all: Vec<_> =
            (0..300).map(|index| Published { port: 1000 + index, ..ports(&sandboxes)[0].clone() }).collect();
        network.publish(&all, &[]).unwrap();
        let backends: Vec<_> = all.iter().map(|port| ask((HOST, port.port)).unwrap().name).collect();
        assert!(backends.iter().all(|name| *name == backends[0]), "{backends:?}");
    });
}

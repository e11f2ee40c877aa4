//! Connections between sandboxes of one host, which are routed by the host.

use std::io::Write;

use network::{Config, Network, Overlay, Peer, Protocol, Sandbox, Subnet, VirtualService};

use crate::test_host::{
    GATEWAY, HOST, INNER, OUTER, TestHost, ask, connect, enter, ip, published, read_line, run, serve,
    with_and_without_bridge_netfilter,
};

#[test]
fn backends_of_published_ports_see_the_address_of_a_sandbox() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let port = published(Protocol::Tcp, &sandboxes[1..]);
        network.publish(&[port], &[]).unwrap();
        let seen = enter(&sandboxes[0].netns, || ask((HOST, OUTER))).unwrap().seen;
        assert_eq!(seen, sandboxes[0].address);
    });
}

/// Makes the host and its sandboxes look as the previous version left them, with port 80 published.
fn downgrade(test_host: &TestHost, network: Network, sandboxes: &[Sandbox]) {
    drop(network);
    for sandbox in sandboxes {
        enter(&sandbox.netns, || {
            ip(&format!("route replace 10.77.0.0/16 dev eth0 scope link src {}", sandbox.address));
            ip(&format!("route del {GATEWAY} dev eth0"));
        });
    }
    let name = &test_host.config.name;
    let rules = include_str!("previous_version.nft")
        .replace("NAME", name)
        .replace("BRIDGE", &format!("{name}0"))
        .replace("GENERATION", "7");
    let file = test_host.config.state_dir.with_file_name("previous_version.nft");
    std::fs::write(
        &file,
        format!("delete table ip {name}\ndelete table ip {name}-policy\ndelete table bridge {name}\n{rules}"),
    )
    .unwrap();
    run("nft", &format!("-f {}", file.display()));
}

#[test]
fn an_upgrade_keeps_connections_and_replaces_the_previous_rules() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        downgrade(test_host, network, &sandboxes);
        let client = &sandboxes[0];
        let through_port = enter(&client.netns, || connect((HOST, OUTER)).unwrap());
        let direct = enter(&client.netns, || connect((sandboxes[1].address, INNER)).unwrap());
        assert_eq!(through_port.1.seen, GATEWAY, "the previous version hid the client's address");
        let network = test_host.open();
        // The previous ports stay published until the first publication.
        enter(&client.netns, || ask((HOST, OUTER))).unwrap();
        let virtual_address = [10, 96, 0, 5].into();
        let service = VirtualService::new(virtual_address, vec![sandboxes[1].address]);
        network.publish(&[published(Protocol::Tcp, &sandboxes[1..2])], &[service]).unwrap();
        for destination in [(HOST, OUTER), (virtual_address, INNER)] {
            let seen = enter(&client.netns, || ask(destination)).unwrap();
            assert_eq!((seen.name.as_str(), seen.seen), ("b", client.address.into()), "{destination:?}");
        }
        for (mut held, _) in [through_port, direct] {
            writeln!(held, "still there?").unwrap();
            assert_eq!(read_line(&mut held).unwrap(), "still there?\n");
        }
    });
}

#[test]
fn sandboxes_can_be_hosts_of_another_network_with_an_overlay() {
    with_and_without_bridge_netfilter(|test_host| {
        let lan = test_host.open();
        let hosts = test_host.sandboxes_with_servers(&lan, 2);
        let subnets: [Subnet; 2] = ["10.64.0.0/23", "10.64.2.0/23"].map(|subnet| subnet.parse().unwrap());
        let peers = [0, 1].map(|index| Peer {
            address: hosts[index].address,
            subnet: subnets[index],
            key: None,
            path: Default::default(),
        });
        let open = |index: usize| {
            let state_dir = test_host.config.state_dir.with_file_name(&hosts[index].id);
            let mut config = Config::new("inner", subnets[index], state_dir);
            config.overlay = Some(Overlay { address: hosts[index].address, network: 1 });
            enter(&hosts[index].netns, || {
                let network = Network::open(config).unwrap();
                network.connect(&peers, None).unwrap();
                let address = subnets[index].first_and_last_usable().0;
                (network.create_sandbox("replica", address).unwrap(), network)
            })
        };
        let ((client, first), (server, second)) = (open(0), open(1));
        enter(&server.netns, || serve("server"));
        let seen = enter(&client.netns, || ask((server.address, INNER))).unwrap();
        assert_eq!((seen.name.as_str(), seen.seen), ("server", client.address.into()));
        [first, second].iter().for_each(|network| network.teardown().unwrap());
    });
}

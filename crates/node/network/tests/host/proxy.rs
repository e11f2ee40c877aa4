//! Connections of a host's proxy to sandboxes, and of clients to the proxy.

use std::{
    collections::BTreeSet,
    net::{IpAddr, TcpStream},
    thread,
};

use network::{Network, Policies, Policy};
use rustix::{process::Uid, thread::set_thread_uid};

use crate::{
    hosts::Pair,
    test_host::{
        GATEWAY, HOST, HOST_IPV6, INNER, SHORT, TestHost, ask, enter, run, serve_on, with_test_host,
    },
};

/// Runs a task in this network namespace, without privileges.
pub(crate) fn unprivileged<T: Send>(task: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            set_thread_uid(Uid::from_raw(65_534)).unwrap();
            task()
        });
        thread.join().unwrap()
    })
}

/// Adds firewalls that refuse all new connections to the host: with iptables for both versions of IP, and with nft.
fn add_firewalls() {
    for program in ["iptables", "ip6tables"] {
        run(program, "-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT");
        run(program, "-P INPUT DROP");
        // A rule for the container of another program.
        run(program, "-A FORWARD -p tcp --dport 80 -j ACCEPT");
    }
    run("ip6tables", "-A INPUT -p ipv6-icmp -j ACCEPT");
    run("nft", "add table inet mine");
    run("nft", "add chain inet mine input { type filter hook input priority 0 ; }");
    for rule in ["ct state established,related accept", "meta l4proto ipv6-icmp accept", "reject"] {
        run("nft", &format!("add rule inet mine input {rule}"));
    }
}

#[test]
fn an_unprivileged_process_of_the_host_reaches_closed_sandboxes_of_all_hosts() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        let addresses = BTreeSet::from([a.address, z.address]);
        let policies = Policies {
            policies: [("closed".to_owned(), Policy { addresses: addresses.clone(), rules: Vec::new() })]
                .into(),
            known: addresses,
            hosts: [GATEWAY, [10, 78, 0, 1].into()].into(),
            ..Policies::default()
        };
        pair.here.restrict(&policies).unwrap();
        pair.there(test_host, move |there| there.restrict(&policies).unwrap());
        add_firewalls();
        pair.here.blocking_chains().unwrap().iter().for_each(|chain| pair.here.open_chain(chain).unwrap());
        enter(&a.netns, || ask((z.address, INNER))).unwrap_err();
        for sandbox in [a, z] {
            let answer = unprivileged(|| ask((sandbox.address, INNER))).unwrap();
            assert_eq!((answer.name, answer.seen), (sandbox.id, GATEWAY.into()));
        }
    });
}

fn select(network: &Network, ports: &[u16]) {
    let ports = ports.iter().copied().collect();
    network.select_proxy_ports(&ports).unwrap().iter().for_each(|chain| network.open_chain(chain).unwrap());
    assert_eq!(network.select_proxy_ports(&ports).unwrap(), []);
}

/// Returns whether an external client reaches a port, which must be the same for both versions of IP.
fn is_open(test_host: &TestHost, port: u16) -> bool {
    let reaches = move |address: IpAddr| TcpStream::connect_timeout(&(address, port).into(), SHORT).is_ok();
    let [ipv4, ipv6] = test_host.outside.run(move || [HOST.into(), HOST_IPV6.into()].map(reaches));
    assert_eq!(ipv4, ipv6, "port {port}");
    ipv4
}

#[test]
fn other_firewalls_admit_exactly_the_present_ports_of_the_proxy() {
    const PORTS: [u16; 3] = [80, 443, 8080];
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        PORTS.into_iter().for_each(|port| serve_on("proxy", port));
        add_firewalls();
        select(&network, &[8080, 443]);
        assert_eq!(PORTS.map(|port| is_open(test_host, port)), [false, true, true]);

        // Another process finds the rules.
        drop(network);
        let network = test_host.open();
        select(&network, &[80, 443]);
        assert_eq!(PORTS.map(|port| is_open(test_host, port)), [true, true, false]);
        for address in [HOST, GATEWAY] {
            let answer = enter(&sandboxes[0].netns, || ask((address, 443))).unwrap();
            assert_eq!((answer.name.as_str(), answer.seen), ("proxy", sandboxes[0].address.into()));
        }
        network.close_chains().unwrap();
        let rules = run("nft", "list ruleset");
        assert!(!rules.contains("managed-by") && rules.contains("dport 80"), "{rules}");
    });
}

#[test]
fn exceptions_for_the_host_do_not_hide_a_later_drop_of_forwarded_packets() {
    with_test_host(|test_host| {
        let network = test_host.open();
        add_firewalls();
        select(&network, &[443]);
        network.blocking_chains().unwrap().iter().for_each(|chain| network.open_chain(chain).unwrap());
        run("iptables", "-P FORWARD DROP");
        let blocking = network.blocking_chains().unwrap();
        assert_eq!(blocking.iter().map(ToString::to_string).collect::<Vec<_>>(), ["ip filter FORWARD"]);
        network.open_chain(&blocking[0]).unwrap();
        assert_eq!(network.blocking_chains().unwrap(), []);
    });
}

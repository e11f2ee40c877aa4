//! Hosts that other programs change, or whose kernels and settings are unusual.

use tests::{Hosts, project::Project};

use super::rented::{WEB, all_reach_each_other};

#[test]
fn saved_rule_set_loads_and_its_outdated_rules_are_replaced() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(&format!(
        "{WEB}\n  old: {{<<: *idle, ports: ['9100-9102:9000-9002/udp', '127.0.0.1:9999:99']}}"
    ));
    shop.ok(
        "wharf up -d; (echo flush ruleset; nft list ruleset) >/etc/saved.nft; grep -q 9999 /etc/saved.nft",
    );
    shop.ok("wharf delete old --wait; wharf restart web --wait");
    let chains = "echo [$(nft list chains ip | grep -c 'chain [tu].p-')]";
    for damage in [
        "nft -f /etc/saved.nft",
        "nft 'add chain ip wharf sanity { policy drop; }'; nft 'add table ip wharf { flags dormant; }'",
        "for it in $(ls /sys/class/net/wharf0/brif); do ip link set $it nomaster down; done; ip link set wharf0 down",
        "echo 0 >/proc/sys/net/ipv4/conf/wharf0/forwarding",
        "echo 0 >/proc/sys/net/ipv4/conf/eth0/forwarding",
        "ip route flush dev wharf0; ip -6 route flush dev wharf0",
    ] {
        shop.ok(damage);
        all_reach_each_other(&hosts);
        shop.wait_for(chains, "[1]");
    }
    shop.wait_for("ip -6 route show dev wharf0", "proto kernel");
    for repair in ["the forwarding of eth0", "the route to"] {
        shop.wait_for("wharf events -A --timeline", repair);
    }
    shop.ok("wharf restart web --wait; echo nft -f /etc/saved.nft >/etc/network.sh");
    hosts.host(1).shut_down();
    hosts.host(1).boot();
    hosts.wait_until_up();
    all_reach_each_other(&hosts);
    shop.wait_for(chains, "[1]");
    shop.wait_for("echo [$(wharf events -A --timeline | grep -c 'has booted')]", "[1]");
    hosts.end();
}

#[test]
fn host_routes_between_its_networks_only_if_it_did_before() {
    let hosts = Hosts::unjoined(2);
    for (number, forwards) in [(1, 0), (2, 1)] {
        let other = 3 - number;
        hosts.host(number).sh(&format!(
            "set -e; echo {forwards} >/proc/sys/net/ipv4/ip_forward; ip netns add db
            ip link add eth1 up type veth peer eth0 netns db; ip address add 192.168.{number}.1/24 dev eth1
            ip -n db link set eth0 up; ip -n db address add 192.168.{number}.2/24 dev eth0
            ip -n db route add default via 192.168.{number}.1; ip route add 192.168.{other}.0/24 via 10.77.0.1{other}"
        ));
    }
    let hosts = hosts.join();
    hosts.host(1).stop("agent");
    hosts.host(1).start("agent");
    hosts.wait_until_up();
    let shop = Project::on(hosts.host(1));
    shop.write(WEB);
    shop.ok(
        "wharf up -d; busybox ping -c 1 192.168.2.2; ip netns exec db curl -f 192.168.1.1:8080/etc/hostname",
    );
    hosts.host(2).sh("! busybox ping -c 1 -W 2 192.168.1.2");
    hosts.end();
}

#[test]
fn replicas_avoid_the_wide_route_of_a_provider() {
    let hosts = Hosts::unjoined(1);
    hosts.host(1).sh("ip route add 10.0.0.0/8 via 10.77.0.1");
    let hosts = hosts.join();
    Project::on(hosts.host(1)).says("wharf describe node host-1", 0, &["172.24.0.0/23"]);
    hosts.end();
}

#[test]
fn node_without_a_memory_controller_gets_only_replicas_without_that_limit() {
    let hosts = Hosts::unjoined(2);
    // The second command is for cgroup v2.
    hosts.host(2).sh(
        "cd /sys/fs/cgroup; umount memory || { echo cpu pids >/run/few; mount --bind /run/few cgroup.controllers; }
        ip route add 10.0.0.0/8 via 10.77.0.1",
    );
    let hosts = hosts.join();
    let shop = Project::on(hosts.host(1));
    shop.write(&format!("{WEB}\n  app: {{<<: *idle, mem_limit: 64m, scale: 2}}\n  each: {{<<: *idle, mem_limit: 64m, deploy: {{mode: global}}}}"));
    shop.ok("wharf up -d");
    assert_eq!(shop.nodes("app each"), "host-1 host-1 host-1");
    all_reach_each_other(&hosts);
    shop.wait_for("wharf status | grep host-2", "cgroup_enable=memory");
    hosts.end();
}

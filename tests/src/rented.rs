//! Hosts at different providers, for namespaces and for virtual machines. All their packets pass one router.
//!
//! Host 1 is in a cloud with 1:1 NAT, and cannot reach its own public address. Host 2 has a public /32 address. The
//! others are in an office whose router masquerades with random ports. The public address of the site N is 198.51.100.N.

use std::process::Command;

use crate::{Hosts, application::compose::succeed};

/// The address and the MTU of each host.
pub const LINKS: [(&str, u16); 4] =
    [("172.31.5.2", 1460), ("198.51.100.2", 1500), ("192.168.1.3", 1400), ("192.168.1.4", 1280)];
pub const GATEWAY: &str = "10.77.0.2";
pub const SERVER: &str = "198.51.100.1:7400";

/// Returns the commands that make a router of a host whose `eth0` is up.
pub fn router() -> String {
    let routes = LINKS.map(|(address, mtu)| format!("ip route add {address} dev eth0 mtu {mtu}\n")).concat();
    format!(
        "set -e; ip address add {GATEWAY}/24 dev eth0; {routes}
        sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0
        nft 'table ip sites {{
            chain hide {{ type filter hook prerouting priority -300
                ip saddr 192.168.1.0/24 ip daddr 192.168.1.0/24 notrack accept
                ip saddr 172.31.5.2 ip daddr 198.51.100.1 drop
                ip daddr {{ 172.31.5.2, 192.168.1.0/24 }} drop; }}
            chain arrive {{ type nat hook prerouting priority -100; ip daddr 198.51.100.1 dnat to 172.31.5.2; }}
            chain leave {{ type nat hook postrouting priority 100; ip saddr 172.31.5.2 snat to 198.51.100.1; }}
        }}'
        {}",
        office_at(3)
    )
}

/// Returns the commands that give the office another public address. A new zone makes the router forget its connections.
pub fn office_at(site: u8) -> String {
    format!(
        "nft 'table ip office; delete table ip office; table ip office {{
            chain zones {{ type filter hook prerouting priority -290
                ip saddr 192.168.1.0/24 ip daddr != 192.168.1.0/24 ct zone set {site}
                ip daddr 198.51.100.{site} ct zone set {site}; }}
            chain leave {{ type nat hook postrouting priority 100
                ip saddr 192.168.1.0/24 snat to 198.51.100.{site} random; }}
        }}'"
    )
}

/// Runs commands in the router of [`wire`].
pub fn on_router(script: &str) {
    succeed(Command::new("ip").args(["netns", "exec", "router", "sh", "-ec", script]));
}

/// Connects hosts through a router. A packet passes its cable twice, and so does the answer.
pub fn wire(hosts: &Hosts, links: &[(&str, u16)], round_trip_ms: f32, loss_percent: f32) {
    let cable = [round_trip_ms / 4.0, loss_percent / 2.0].map(|number| number.to_string());
    succeed(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/delay")).args(cable));
    let script = format!(
        "ip netns add router; ip link set far netns router name eth0 up; ip link set near master lan up
        ip route add 198.51.100.0/24 via {GATEWAY}"
    );
    succeed(Command::new("sh").args(["-ec", &script]));
    on_router(&router());
    for (number, (address, mtu)) in hosts.all().zip(links) {
        hosts.host(number).sh(&format!(
            "echo 'ip address flush dev eth0; ip link set eth0 mtu {mtu}; ip address add {address}/32 dev eth0
            ip route replace default via {GATEWAY} dev eth0 onlink' >/etc/network.sh; sh -e /etc/network.sh"
        ));
    }
}

//! The addresses of this host and of the other nodes at the start. `connectivity` keeps both up to date.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, UdpSocket},
};

use dial::addresses::source_towards;
use network::{Nat, PeerPath};
use nix::ifaddrs::getifaddrs;

use crate::Config;

/// The beginnings of the names of interfaces that lead to containers and virtual machines of this host.
const INNER_LINKS: [&str; 9] = ["docker", "br-", "podman", "virbr", "lxc", "lxd", "cni", "flannel", "kube"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnAddresses {
    /// The address of the node.
    pub(crate) main: Ipv4Addr,
    pub(crate) others: BTreeSet<Ipv4Addr>,
    pub(crate) nat: Nat,
}

/// Returns the configured address, or the one from which this host reaches a server. Blocking.
pub(crate) fn main_address(config: &Config) -> Ipv4Addr {
    let towards_server =
        || config.servers().iter().find_map(|server| server.split(',').find_map(source_towards));
    config.address.or_else(towards_server).unwrap_or_else(|| host_address(&config.network))
}

/// Returns the address of the default route, or else of the first interface, or else 127.0.0.1. `prefix` begins the names
/// of the agent's own interfaces.
pub fn host_address(prefix: &str) -> Ipv4Addr {
    // Reserved for documentation (RFC 5737).
    source_towards("192.0.2.1:9")
        .or_else(|| of_interfaces(prefix).first().copied())
        .unwrap_or(Ipv4Addr::LOCALHOST)
}

/// Returns the own addresses on the default routes for IPv4 and IPv6. Connecting a UDP socket sends no packet.
pub(crate) fn of_default_routes() -> impl Iterator<Item = IpAddr> {
    // Reserved for documentation (RFC 5737 and 3849).
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().filter_map(|(any, outside)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(outside).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

/// Returns the addresses of the interfaces that lead to other hosts.
pub fn of_interfaces(prefix: &str) -> Vec<Ipv4Addr> {
    let is_inner =
        |name: &str| name == "lo" || INNER_LINKS.iter().chain([&prefix]).any(|it| name.starts_with(it));
    let outer = getifaddrs().into_iter().flatten().filter(|found| !is_inner(&found.interface_name));
    outer
        .filter_map(|found| Some(found.address?.as_sockaddr_in()?.ip()))
        .filter(|it| !it.is_link_local())
        .collect()
}

/// By the number of the node: its address in the directory at the time of the choice, and the path.
pub(crate) type PeerPaths = BTreeMap<u64, (Ipv4Addr, PeerPath)>;

/// Returns no paths if the file is missing or damaged: tests find them again.
pub(crate) fn stored_paths(config: &Config) -> PeerPaths {
    serde_json::from_slice(&std::fs::read(config.peer_paths_path()).unwrap_or_default()).unwrap_or_default()
}

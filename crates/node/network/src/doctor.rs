//! Checks whether this host supports the network, by trying it.
//!
//! Each check creates the real objects with the production code, in a temporary network namespace.

use crate::{
    Config, NewSandboxes, Overlay, Policies, Policy, PolicyRule, PolicySource, Protocol, Subnet,
    config::Names,
    conntrack,
    firewall::{
        self, BaseConfig, BlockingChain, Firewall,
        services::{Backend, Balanced, Service, Services},
        tunnel::{TunnelConfig, VxlanPeers},
    },
    forwarding, host,
    ip::IpVersion,
    namespace::{Namespace, in_new_namespace},
    netlink::{
        self, Socket,
        link::{self, VethPair},
        message::Batch,
        route,
        vxlan::{self, Tunnel},
        wireguard,
    },
};
use std::{collections::BTreeMap, net::Ipv4Addr, os::fd::AsFd};

use error_chain::chain;

/// The result of checking one requirement of the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    pub status: Status,
    /// The observation, for people.
    pub detail: String,
    /// The functions that are missing because of a failed check; empty if it passed.
    pub cost: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Ok,
    Warning,
    Missing,
}

impl Check {
    fn of(name: &'static str, cost: &'static str, outcome: Result<String, String>) -> Check {
        match outcome {
            Ok(detail) => Check { name, status: Status::Ok, detail, cost: "" },
            Err(detail) => Check { name, status: Status::Missing, detail, cost },
        }
    }

    /// Turns a failed check into a warning, for optional features.
    fn optional(self) -> Check {
        let status = if self.status == Status::Missing { Status::Warning } else { self.status };
        Check { status, ..self }
    }
}

/// The smallest MTU that a host's link to other hosts may have: 1280 bytes, the minimum of QUIC and IPv6, plus the
/// overhead of encryption.
const MIN_HOST_MTU: u32 = 1_340;

/// The name of the networks that agents create.
const DEFAULT_NETWORK_NAME: &str = "wharf";

const NO_SANDBOXES: &str = "no replica can have a network";
const NO_PORTS: &str = "no port can be published, and replicas cannot reach the outside";

const NO_ENCRYPTION: &str = "traffic between replicas of this host and of others is not encrypted";
const NO_OVERLAY: &str = "replicas of other hosts are not reached, by address or through published ports";

/// Runs all checks in a temporary network namespace; the host itself is only inspected. `replicas` is the address range
/// of replicas.
pub fn doctor(replicas: Subnet) -> Vec<Check> {
    let mut checks = match in_new_namespace("wharf-doctor", check_in_namespace) {
        Ok(checks) => checks,
        Err(error) => vec![Check::of("netns", NO_SANDBOXES, Err(chain(&error)))],
    };
    checks.push(ip_forward());
    checks.push(ipv6());
    checks.extend(host_networks(replicas));
    checks.extend(foreign_firewalls());
    checks
}

fn check_in_namespace() -> Vec<Check> {
    let mut checks = vec![Check::of("netns", NO_SANDBOXES, Ok("made and entered".to_string()))];
    let config = Config::new("doctor", EXAMPLE, "/nonexistent");
    let names = match config.names() {
        Ok(names) => names,
        Err(error) => return vec![Check::of("bridge", NO_SANDBOXES, Err(chain(&error)))],
    };
    checks.push(Check::of("bridge", NO_SANDBOXES, bridge(&names).map_err(|error| chain(&error))));
    checks.push(Check::of("veth", NO_SANDBOXES, veth(&names)));
    checks.push(Check::of("vxlan", NO_OVERLAY, vxlan(&names).map_err(|error| chain(&error))).optional());
    checks.push(Check::of("wireguard", NO_ENCRYPTION, encryption(&names)).optional());
    checks.extend(tables(&names));
    checks
}

/// Addresses that RFC 5737 reserves for documentation; they are only used inside the temporary namespace.
const EXAMPLE: Subnet = Subnet::DOCUMENTATION;

fn bridge(names: &Names) -> Result<String, netlink::Error> {
    let mut socket = Socket::open(netlink::Protocol::Route)?;
    let mut batch = Batch::new();
    link::add_bridge(&mut batch, &names.bridge, link::ethernet_address(EXAMPLE.gateway()), None);
    socket.execute(&mut batch)?;
    Ok("made".to_string())
}

fn veth(names: &Names) -> Result<String, String> {
    let other = Namespace::create().map_err(|error| chain(&error))?;
    let mut socket = Socket::open(netlink::Protocol::Route).map_err(|error| chain(&error))?;
    let links = link::list(&mut socket).map_err(|error| chain(&error))?;
    let bridge =
        links.iter().find(|link| link.name == names.bridge).ok_or("there is no bridge to connect to")?;
    let mut batch = Batch::new();
    link::add_veth_pair(
        &mut batch,
        &VethPair {
            port: "doctor1",
            bridge: bridge.index,
            group: names.group,
            mtu: None,
            sandbox: other.as_fd(),
        },
    );
    socket.execute(&mut batch).map_err(|error| chain(&error))?;
    Ok("created from the bridge into another namespace".to_string())
}

fn vxlan(names: &Names) -> Result<String, netlink::Error> {
    let mut socket = Socket::open(netlink::Protocol::Route)?;
    let mut batch = Batch::new();
    let example = Tunnel {
        number: 1,
        local: EXAMPLE.gateway(),
        port: Overlay::PORT,
        ethernet: vxlan::ethernet_address(EXAMPLE.gateway()),
    };
    vxlan::add(&mut batch, &names.vxlan, names.tunnel_group, example, None);
    socket.execute(&mut batch)?;
    Ok("a tunnel to other hosts is made".to_string())
}

fn encryption(names: &Names) -> Result<String, String> {
    let mut batch = Batch::new();
    wireguard::add(&mut batch, &names.wireguard, names.tunnel_group, None);
    let made = Socket::open(netlink::Protocol::Route).and_then(|mut socket| socket.execute(&mut batch));
    made.map(|()| "an encrypted tunnel to other hosts is made".to_string()).map_err(|error| chain(&error))
}

/// Returns a policy with a rule of each kind.
fn policies(sandbox: Ipv4Addr) -> Policies {
    let ports = Some([(Protocol::Tcp, 80)].into());
    let from = [PolicySource::Group("group".to_string()), PolicySource::Addresses(EXAMPLE.into())];
    let rules = from.map(|from| PolicyRule { from, ports: ports.clone() }).to_vec();
    let policy = Policy { addresses: [sandbox].into(), rules };
    Policies { policies: [("policy".to_string(), policy)].into(), ..Policies::default() }
}

/// Creates the static rules, a policy, a published port and a virtual address, which together use every nf_tables
/// expression of this crate.
fn tables(names: &Names) -> Vec<Check> {
    let overlay = Overlay { address: EXAMPLE.gateway(), network: 1 };
    let tunnel_config =
        Some(TunnelConfig { overlay, peers: Some(VxlanPeers::default()), learning_hosts: None });
    let new_sandboxes = NewSandboxes::Closed;
    let base_config = BaseConfig {
        subnet: EXAMPLE,
        former: Vec::new(),
        closed_links: Vec::new(),
        tunnel_config,
        new_sandboxes,
    };
    let mut firewall =
        match Firewall::open(names, forwarding::versions_of_host(), base_config, BTreeMap::new()) {
            Ok(firewall) => firewall,
            Err(error) => return vec![Check::of("nf_tables", NO_PORTS, Err(chain(&error)))],
        };
    let mut services = Services::new();
    let (address, unused) = EXAMPLE.first_and_last_usable();
    let port = Service::Ports(crate::firewall::ports::Ports::single(Protocol::Tcp, 80));
    let to = |port| Balanced { backends: vec![Backend { address, port }], ..Balanced::default() };
    services.insert(port, to(Some(80)));
    services.insert(Service::Address(IpVersion::V4, unused), to(None));
    let published = firewall.restrict(&policies(address)).and_then(|_| firewall.publish(services));
    let affinity = match firewall.supports_affinity() {
        Ok(true) => Ok("the kernel chooses replicas by the address of the client".to_string()),
        Ok(false) => Err("nf_tables has no expression `hash`".to_string()),
        Err(error) => Err(chain(&error)),
    };
    let spoofing =
        if firewall.has_antispoofing() { Ok("on the bridge") } else { Err("nf_tables knows no bridges") };
    vec![
        Check::of("nf_tables", NO_PORTS, Ok("tables, chains, sets and rules are accepted".to_string())),
        Check::of(
            "nat",
            NO_PORTS,
            published
                .map(|_| "round-robin translation is accepted".to_string())
                .map_err(|error| chain(&error)),
        ),
        Check::of("affinity", "services ignore `sessionAffinity`", affinity).optional(),
        Check::of(
            "spoofing guard",
            "a replica with raw sockets can send from another replica's address",
            spoofing.map(str::to_string).map_err(str::to_string),
        )
        .optional(),
        Check::of("conntrack", "clients may go on sending to removed replicas", lists_flows()).optional(),
    ]
}

fn lists_flows() -> Result<String, String> {
    let mut socket = Socket::open(netlink::Protocol::Netfilter).map_err(|error| chain(&error))?;
    let all_udp = [conntrack::Scope::all(Protocol::Udp)].into();
    conntrack::delete_stale(&mut socket, &[IpVersion::V4], &all_udp, &Services::new(), &[EXAMPLE].into(), &[])
        .map(|_| "flows can be listed".to_string())
        .map_err(|error| chain(&error))
}

fn ip_forward() -> Check {
    const PATH: &str = "/proc/sys/net/ipv4/ip_forward";
    let outcome = match std::fs::read_to_string(PATH).map(|value| value.trim() == "1") {
        Ok(true) => Ok("on".to_string()),
        Ok(false) if rustix::fs::access(PATH, rustix::fs::Access::WRITE_OK).is_ok() => {
            Ok("off; switched on when the network opens".to_string())
        }
        Ok(false) => Err(format!("off, and {PATH} cannot be written")),
        Err(error) => Err(format!("{PATH} cannot be read: {error}")),
    };
    Check::of("ip_forward", NO_PORTS, outcome)
}

fn ipv6() -> Check {
    let detail = match forwarding::versions_of_host().contains(&IpVersion::V6) {
        true => "replicas have IPv4 and IPv6 addresses",
        false => "disabled on this host: replicas have IPv4 addresses only",
    };
    Check::of("ipv6", "", Ok(detail.to_string()))
}

/// Checks whether other networks of this host use addresses of replicas, or have too small an MTU.
fn host_networks(range: Subnet) -> Vec<Check> {
    // Nodes get the first free subnets, and a /16 has those of 128 nodes. Services take only single addresses from the
    // rest of the range, so networks there stay reachable, such as DigitalOcean's 10.114.0.0/20.
    let replicas = Subnet::containing(range.network(), range.prefix().max(16)).unwrap_or(range);
    let is_ours = |link: &link::Link| link.is_our_bridge() || link.is_our_tunnel();
    let looked = Socket::open(netlink::Protocol::Route).and_then(|mut socket| {
        let overlaps = host::overlaps(&mut socket, replicas, is_ours)?;
        Ok((overlaps, link::list(&mut socket)?, route::addresses(&mut socket, IpVersion::V4)?))
    });
    let (overlaps, links, addresses) = match looked {
        Ok(looked) => looked,
        Err(error) => return vec![Check::of("addresses", NO_SANDBOXES, Err(chain(&error)))],
    };
    let overlaps: Vec<String> =
        overlaps.iter().map(|(other, link)| format!("{other} through {link}")).collect();
    let free = match overlaps.is_empty() {
        true => Ok(format!("no other network uses {replicas}, of which replicas get theirs")),
        false => Err(format!(
            "this host reaches {}, and replicas get addresses of {replicas}: choose others with `wharf cluster init \
             --replica-range`, or with `wharf agent --subnet` for this node",
            overlaps.join(", ")
        )),
    };
    let narrow = addresses.iter().filter_map(|held| {
        let link = links.iter().find(|link| link.index == held.link && !is_ours(link))?;
        let mtu = link.mtu.filter(|mtu| *mtu < MIN_HOST_MTU)?;
        Some(format!("{} has an MTU of {mtu}", link.name))
    });
    let narrow: Vec<String> = narrow.collect();
    let wide = match narrow.is_empty() {
        true => Ok("large enough for packets between hosts".to_string()),
        false => Err(format!("{}; at least {MIN_HOST_MTU} are needed", narrow.join(", "))),
    };
    vec![
        Check::of("addresses", "replicas and that network do not reach each other", free).optional(),
        Check::of(
            "mtu",
            "if the node uses that link, its replicas have no IPv6, and QUIC does not work",
            wide,
        )
        .optional(),
    ]
}

/// Checks for firewall chains of other programs that drop packets of replicas. This inspects the host itself: such
/// chains take effect even if ours accept the packets.
fn foreign_firewalls() -> Option<Check> {
    let blocking = Socket::open(netlink::Protocol::Netfilter).and_then(|mut socket| {
        firewall::blocking(&mut socket, DEFAULT_NETWORK_NAME, forwarding::versions_of_host(), true)
    });
    // The checks above already report a host without nf_tables.
    let blocking = blocking.ok()?;
    let describe = |chain: &BlockingChain| {
        let remedy: Vec<String> =
            chain.remedy(DEFAULT_NETWORK_NAME).iter().map(ToString::to_string).collect();
        format!("{chain} refuses {}: {}", chain.refuses(), remedy.join(" && "))
    };
    let mut chains: Vec<String> = blocking.iter().map(describe).collect();
    if legacy_filter_in_use() {
        let accept = |link| format!("iptables-legacy -I FORWARD {link} {DEFAULT_NETWORK_NAME}+ -j ACCEPT");
        chains.push(format!(
            "`iptables-legacy -S FORWARD` shows rules that cannot be looked at here; if they refuse forwarded packets: {} && {}",
            accept("-i"),
            accept("-o")
        ));
    }
    let check = if chains.is_empty() {
        Check::of("other firewalls", "", Ok("none refuses packets of replicas".to_string()))
    } else {
        let cost = "clients and other hosts do not reach replicas; an agent that runs here runs these commands itself, \
                    unless --open-firewalls says no";
        Check::of("other firewalls", cost, Err(chains.join("; "))).optional()
    };
    Some(check)
}

/// Whether the legacy iptables filter table was ever used. Its chains are not visible through nf_tables.
fn legacy_filter_in_use() -> bool {
    std::fs::read_to_string("/proc/net/ip_tables_names")
        .is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

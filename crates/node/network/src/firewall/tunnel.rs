//! Firewall rules of the tunnels to other hosts.
//!
//! VXLAN has no authentication, so both the outer and the inner packets are filtered. Outer packets must come from the
//! address of a peer that does not encrypt. Inner packets must have a source address that is routed into the tunnel,
//! and a destination in our subnet. Sandboxes of this host cannot send VXLAN packets themselves: peers would trust them
//! because of the host's address. WireGuard authenticates its packets; their contents pass the same rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use super::{
    base::{MOVED_PEERS_ID, PEERS_ID, RAW},
    clients::OUTSIDER_TTL,
    rule::{Rule, Want, state},
    table::{Hook, INPUT, OUTPUT, SetShape, Table},
};
use crate::{Overlay, Protocol, Subnet, config::Names, ip::IpVersion};

/// The addresses of the peers that do not encrypt.
const PEERS: &str = "peers";
/// Those of them whose packets have to be moved to another port.
const MOVED_PEERS: &str = "moved_peers";
/// After the filters of all programs, which see the port to which the packet was sent.
const AFTER_FILTERS: i32 = 250;

/// The input of the tunnel's rules.
#[derive(Clone, Debug)]
pub(crate) struct TunnelConfig {
    pub(crate) overlay: Overlay,
    /// `None` until peers are set: the sets that an earlier process wrote are kept.
    pub(crate) peers: Option<VxlanPeers>,
    /// The hosts that learn the addresses of clients. `None` until they are known: those of an earlier process are kept.
    pub(crate) learning_hosts: Option<BTreeSet<Subnet>>,
}

/// The hosts at the other ends of VXLAN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VxlanPeers {
    /// The addresses of those that do not encrypt.
    pub(crate) addresses: Vec<Ipv4Addr>,
    /// WireGuard has the port to which they send, so their packets have to be moved to another one.
    pub(crate) are_moved: bool,
    /// The gateways of all, by their Ethernet addresses.
    pub(crate) gateways: BTreeMap<[u8; 6], Ipv4Addr>,
}

/// Matches a VXLAN packet of our network.
fn wrapped(overlay: &Overlay) -> Rule {
    Rule::new().vxlan(Overlay::PORT, overlay.network)
}

pub(super) fn set(table: &mut Table<'_>, tunnel_config: &TunnelConfig) {
    for (name, id) in [(PEERS, PEERS_ID), (MOVED_PEERS, MOVED_PEERS_ID)] {
        table.set(&SetShape::addresses(IpVersion::V4, name, id));
    }
    if let Some(peers) = &tunnel_config.peers {
        set_peers(table, peers);
    }
}

/// Replaces the sets of peers.
pub(super) fn set_peers(table: &mut Table<'_>, peers: &VxlanPeers) {
    let moved = if peers.are_moved { &peers.addresses[..] } else { &[] };
    for (set, addresses) in [(PEERS, &peers.addresses[..]), (MOVED_PEERS, moved)] {
        table.flush_set(set);
        table.add_keys(set, addresses.iter().map(|peer| peer.octets()));
    }
}

/// Adds rules about outer packets to `sanity`, which comes before translation and connection tracking.
pub(super) fn filter_wrapped(table: &mut Table<'_>, names: &Names, tunnel_config: &TunnelConfig) {
    let overlay = &tunnel_config.overlay;
    table.rule("sanity", wrapped(overlay).in_link(Want::Is, &names.bridge).drop());
    let unencrypted = wrapped(overlay).in_link(Want::IsNot, &names.wireguard);
    table.rule("sanity", unencrypted.destination_is_local().source_not_in(PEERS).drop());
    let direct = Rule::new().vxlan(Overlay::VXLAN_PORT_BESIDE_WIREGUARD, overlay.network);
    table.rule("sanity", direct.drop());
}

/// Adds rules about inner packets to `sanity`.
pub(super) fn filter_unwrapped(table: &mut Table<'_>, names: &Names, version: IpVersion, subnet: Subnet) {
    let unwrapped = || Rule::of(version).in_link_group(Want::Is, names.tunnel_group);
    table.rule("sanity", unwrapped().destination(Want::IsNot, subnet).drop());
    table.rule("sanity", unwrapped().source_is_not_routed_back().drop());
}

/// Adds a rule to `incoming` that keeps a published port from taking over the port of the tunnel.
pub(super) fn reserve_port(table: &mut Table<'_>, tunnel_config: &TunnelConfig) {
    table.rule("incoming", wrapped(&tunnel_config.overlay).accept());
}

/// Adds a rule to `refuse` for VXLAN inside WireGuard ([`super::clients`]).
pub(super) fn admit_nested(table: &mut Table<'_>, names: &Names, tunnel_config: &TunnelConfig) {
    table.rule("refuse", wrapped(&tunnel_config.overlay).in_link(Want::Is, &names.wireguard).accept());
}

/// Adds rules to `refuse`: this host may connect to sandboxes of other hosts, but they may not connect to it. Other
/// hosts may send echo requests (`echo.rs`), and reach the overlay's TCP port, which a router in front of this host
/// may hide.
pub(super) fn refuse(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let unwrapped = || Rule::of(version).in_link_group(Want::Is, names.tunnel_group);
    table.rule("refuse", unwrapped().connection_state(state::ESTABLISHED | state::RELATED).accept());
    table.rule("refuse", unwrapped().icmp_echo_request().accept());
    table.rule("refuse", unwrapped().protocol(Protocol::Tcp).destination_port(Overlay::PORT).accept());
    table.rule("refuse", unwrapped().drop());
}

/// Adds the chain `ports`, which moves VXLAN packets to the port on which the kernel expects them while WireGuard has
/// the one to which they were sent.
pub(super) fn move_ports(table: &mut Table<'_>, names: &Names, tunnel_config: &TunnelConfig) {
    table.base_chain("ports", Hook { chain_type: "filter", number: INPUT, priority: AFTER_FILTERS });
    let any = wrapped(&tunnel_config.overlay);
    for moved in [any.clone().source_in(MOVED_PEERS), any.in_link(Want::Is, &names.wireguard)] {
        table.rule(
            "ports",
            moved.clone().set_unchecked_destination_port(Overlay::VXLAN_PORT_BESIDE_WIREGUARD),
        );
        table.rule("ports", moved.set_destination_port(Overlay::VXLAN_PORT_BESIDE_WIREGUARD));
    }
}

/// Adds the chain `sources`, which makes all VXLAN packets leave from the port to which they go. Routers with NAT let
/// only such answers in, and newer kernels use at least two ports.
pub(super) fn fix_source_port(table: &mut Table<'_>, tunnel_config: &TunnelConfig) {
    table.base_chain("sources", Hook { chain_type: "filter", number: OUTPUT, priority: RAW });
    let second = Rule::new().protocol(Protocol::Udp).source_port(Overlay::VXLAN_PORT_BESIDE_WIREGUARD);
    table.rule(
        "sources",
        second.vxlan_header(tunnel_config.overlay.network).set_unchecked_source_port(Overlay::PORT),
    );
}

/// Adds rules to `pass`: sandboxes reach each other by address on all hosts; everyone else uses published ports.
pub(super) fn pass(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let inwards = Rule::of(version).out_link(Want::Is, &names.bridge);
    table.rule("pass", inwards.in_link_group(Want::Is, names.tunnel_group).accept());
    let outwards = || Rule::of(version).out_link_group(Want::Is, names.tunnel_group);
    table.rule("pass", outwards().in_link(Want::IsNot, &names.bridge).set_ttl(OUTSIDER_TTL));
    table.rule("pass", outwards().connection_state(state::ESTABLISHED | state::RELATED).accept());
    table.rule("pass", outwards().in_link(Want::Is, &names.bridge).accept());
    table.rule("pass", outwards().destination_translated(Want::IsNot).drop());
}

/// Adds a rule to `leave` that gives connections from outside the address of the bridge. Replies must return through
/// this host, and the other host only accepts sources in our subnet.
pub(super) fn leave(table: &mut Table<'_>, names: &Names, version: IpVersion, subnet: Subnet) {
    let outwards = Rule::of(version).out_link_group(Want::Is, names.tunnel_group);
    table.rule("leave", outwards.source(Want::IsNot, subnet).translate_source(subnet.gateway()));
}

//! The static firewall rules, which do not depend on the published ports.
//!
//! There is one table `ip <name>`, and a smaller one for IPv6 ([`super::ipv6`]). Packets pass its chains in this order:
//!
//! | chain       | hook, priority       | purpose |
//! |-------------|----------------------|---------|
//! | `sanity`    | prerouting, raw      | drops packets of sandboxes from foreign addresses and to 127.0.0.0/8, except DNS queries |
//! | `disconnect` | prerouting, mangle  | resets connections with lost hosts; `disconnect_local` does so for the host itself |
//! | `challenges` | output, raw         | hides the packets that provoke these resets from conntrack |
//! | `incoming`  | prerouting, dstnat   | published ports, reached from outside and from sandboxes; virtual addresses and DNS queries of sandboxes |
//! | `unserved`  | prerouting, dstnat+1 | refuses connections of sandboxes to virtual addresses without backends |
//! | `local`     | output, dstnat       | published ports and virtual addresses, reached from the host itself |
//! | `refuse`    | input, filter        | refuses connections to published ports without backends, and to the resolver except from sandboxes |
//! | `pass`      | forward, filter      | admits traffic between sandboxes and through published ports |
//! | `ports`     | input, after filters | moves VXLAN packets to another port while WireGuard has theirs |
//! | `sources`   | output, raw          | sends all VXLAN packets from one port |
//! | `redirects` | output, filter       | drops ICMP errors that would mislead sandboxes; refuses connections of the host to virtual addresses |
//! | `leave`     | postrouting, srcnat  | uses the host's address as the source if replies must return through it; gives callers their virtual addresses |
//!
//! Packets between sandboxes of one host pass these chains too, because sandboxes have a route to each other through
//! the bridge's address. Replies are therefore translated back, and backends see the client's own address.
//!
//! With an overlay, [`super::tunnel`] adds rules for the tunnels, the chain `ports`, and sets of the hosts at their
//! other ends. [`super::ports`], [`super::virtual_addresses`], [`super::resolver`], [`super::hairpins`],
//! [`super::sources`], [`super::clients`] and [`super::lost_connections`] explain their rules and sets.

use std::net::Ipv4Addr;

use super::{
    clients, hairpins, lost_connections, ports, resolver,
    rule::{Rule, Want, state},
    sources,
    table::{FORWARD, Family, Hook, INPUT, OUTPUT, POSTROUTING, PREROUTING, Table},
    tunnel::{self, TunnelConfig},
    virtual_addresses,
};
use crate::{NewSandboxes, Subnet, config::Names, ip::IpVersion};

/// Ids of sets within one batch; those of anonymous sets start at `FIRST_FREE_SET_ID`.
const SERVICES_IDS: [u32; 2] = [1, 9];
const REFUSED_IDS: [u32; 2] = [2, 10];
pub(super) const PEERS_ID: u32 = 3;
const VIRTUAL_SERVICES_ID: u32 = 4;
const VIRTUAL_ADDRESSES_ID: u32 = 5;
const HAIRPINS_ID: u32 = 6;
pub(super) const MOVED_PEERS_ID: u32 = 7;
const LOST_CONNECTIONS_ID: u32 = 8;
const CALLERS_ID: u32 = 11;
const CLIENTS_IDS: [u32; 2] = [12, 13];
pub(super) const FIRST_FREE_SET_ID: u32 = 14;

pub(super) const RAW: i32 = -300;
pub(super) const DESTINATION_NAT: i32 = -100;
pub(super) const FILTER: i32 = 0;
pub(super) const SOURCE_NAT: i32 = 100;

/// The input of the static rules.
#[derive(Clone, Debug)]
pub(crate) struct BaseConfig {
    pub(crate) subnet: Subnet,
    /// Earlier subnets that still have sandboxes.
    pub(crate) former: Vec<Subnet>,
    /// See [`crate::forwarding::closed_links`].
    pub(crate) closed_links: Vec<(IpVersion, String)>,
    /// `None` on a host without an overlay.
    pub(crate) tunnel_config: Option<TunnelConfig>,
    pub(crate) new_sandboxes: NewSandboxes,
}

impl BaseConfig {
    /// Returns the present subnet and the earlier ones.
    pub(super) fn subnets(&self) -> impl Iterator<Item = Subnet> {
        [self.subnet].into_iter().chain(self.former.iter().copied())
    }
}

/// Returns the table of a network with new static chains. Services are not changed. `sandboxes` are the addresses of
/// all sandboxes of this host.
pub(super) fn static_rules<'a>(
    names: &'a Names,
    base_config: &BaseConfig,
    sandboxes: impl Iterator<Item = Ipv4Addr>,
) -> Table<'a> {
    let mut table = Table::new(&names.table, Family::Ipv4);
    table.create();
    sets(&mut table);
    hairpins::add(&mut table, IpVersion::V4, sandboxes);
    if let Some(tunnel_config) = &base_config.tunnel_config {
        tunnel::set(&mut table, tunnel_config);
        clients::maps(&mut table, IpVersion::V4, CLIENTS_IDS, tunnel_config);
        clients::create_chains(&mut table, names, IpVersion::V4, tunnel_config);
    }
    lost_connections::create_chains(&mut table, IpVersion::V4, LOST_CONNECTIONS_ID);
    before_routing(&mut table, names, base_config);
    host(&mut table, names, base_config);
    forwarding(&mut table, names, IpVersion::V4, base_config);
    after_routing(&mut table, names, base_config);
    table
}

fn sets(table: &mut Table<'_>) {
    ports::maps(table, IpVersion::V4, SERVICES_IDS);
    ports::sets(table, REFUSED_IDS);
    virtual_addresses::sets(table, IpVersion::V4, VIRTUAL_SERVICES_ID, VIRTUAL_ADDRESSES_ID);
    hairpins::set(table, IpVersion::V4, HAIRPINS_ID);
    sources::map(table, IpVersion::V4, CALLERS_ID);
}

fn before_routing(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    let hook = |chain_type, priority| Hook { chain_type, number: PREROUTING, priority };
    let from_bridge = || Rule::new().in_link(Want::Is, &names.bridge);

    table.base_chain("sanity", hook("filter", RAW));
    resolver::admit(table, names, base_config);
    // `route_localnet` lets the host's 127.0.0.1 reach replicas. Without this rule, it would also let replicas reach
    // programs that listen on the host's 127.0.0.1 (the class of CVE-2020-8558). Replies to the host pass, because they
    // are translated back to 127.0.0.1 after this chain.
    table.rule("sanity", from_bridge().destination(Want::Is, Subnet::LOOPBACK).drop());
    drop_strangers(table, names, IpVersion::V4, base_config);

    table.base_chain("incoming", hook("nat", DESTINATION_NAT));
    if let Some(tunnel_config) = &base_config.tunnel_config {
        tunnel::filter_wrapped(table, names, tunnel_config);
        tunnel::filter_unwrapped(table, names, IpVersion::V4, base_config.subnet);
        tunnel::reserve_port(table, tunnel_config);
    }
    resolver::redirect(table, names, base_config);
    virtual_addresses::dispatch(table, names, IpVersion::V4);
    // Only the host itself reaches ports at a loopback address, whatever `route_localnet` says.
    let incoming = Rule::new().destination(Want::IsNot, Subnet::LOOPBACK).destination_is_local();
    ports::dispatch(table, "incoming", incoming);
    virtual_addresses::refuse(table, names, IpVersion::V4);
}

/// Adds a rule to `sanity` that drops packets of sandboxes from foreign addresses.
pub(super) fn drop_strangers(
    table: &mut Table<'_>,
    names: &Names,
    version: IpVersion,
    base_config: &BaseConfig,
) {
    let from_bridge = Rule::of(version).in_link(Want::Is, &names.bridge);
    let stranger = base_config.subnets().fold(from_bridge, |rule, subnet| rule.source(Want::IsNot, subnet));
    table.rule("sanity", stranger.drop());
}

fn host(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    table.base_chain("local", Hook { chain_type: "nat", number: OUTPUT, priority: DESTINATION_NAT });
    virtual_addresses::dispatch_host(table, base_config.subnet);
    ports::dispatch(table, "local", Rule::new().destination_is_local());

    table.base_chain("refuse", Hook { chain_type: "filter", number: INPUT, priority: FILTER });
    ports::refuse(table);
    resolver::protect(table, names, base_config);
    if let Some(tunnel_config) = &base_config.tunnel_config {
        tunnel::admit_nested(table, names, tunnel_config);
        tunnel::refuse(table, names, IpVersion::V4);
        tunnel::move_ports(table, names, tunnel_config);
        tunnel::fix_source_port(table, tunnel_config);
    }

    table.base_chain("redirects", Hook { chain_type: "filter", number: OUTPUT, priority: FILTER });
    table.rule("redirects", Rule::new().out_link(Want::Is, &names.bridge).icmp_redirect().drop());
    resolver::silence_errors(table, names);
    virtual_addresses::refuse_host(table, IpVersion::V4);
}

/// Creates the chain `pass`.
pub(super) fn forwarding(table: &mut Table<'_>, names: &Names, version: IpVersion, base_config: &BaseConfig) {
    let bridge = names.bridge.as_str();
    table.base_chain("pass", Hook { chain_type: "filter", number: FORWARD, priority: FILTER });
    let inwards = || Rule::of(version).out_link(Want::Is, bridge);
    table.rule("pass", inwards().connection_state(state::ESTABLISHED | state::RELATED).accept());
    table.rule("pass", inwards().in_link(Want::Is, bridge).accept());
    if base_config.tunnel_config.is_some() {
        tunnel::pass(table, names, version);
    }
    // Packets that were not translated address a replica directly and bypass the published ports.
    table.rule("pass", inwards().destination_translated(Want::IsNot).drop());
    let closed = || base_config.closed_links.iter().filter(|(of, _)| *of == version).map(|(_, link)| link);
    // A VPN gateway may turn forwarding on only when its link comes up, after the start of this network.
    let to_later_link = closed().fold(Rule::of(version), |rule, link| rule.out_link(Want::IsNot, link));
    for kind in ["wireguard", "tun"].into_iter().filter(|_| closed().next().is_some()) {
        table.rule("pass", to_later_link.clone().out_link_kind(kind).accept());
    }
    for link in closed() {
        // With br_netfilter, frames that stay on a bridge pass this chain too.
        let routed = Rule::of(version).in_link(Want::Is, link).out_link(Want::IsNot, link);
        table.rule("pass", routed.clone().connection_state(state::INVALID).drop());
        table.rule("pass", routed.connection_state(state::NEW).destination_translated(Want::IsNot).drop());
    }
}

fn after_routing(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    create_leave(table);
    clients::translate_relayed(table, names);
    // A replica cannot reply to 127.0.0.1.
    let inwards = Rule::new().out_link(Want::Is, &names.bridge);
    table.rule("leave", inwards.source(Want::Is, Subnet::LOOPBACK).masquerade());
    translate_sources(table, names, IpVersion::V4, base_config);
}

pub(super) fn create_leave(table: &mut Table<'_>) {
    table.base_chain("leave", Hook { chain_type: "nat", number: POSTROUTING, priority: SOURCE_NAT });
}

/// Adds rules to `leave` that let replies return through this host, and that give callers their virtual addresses.
pub(super) fn translate_sources(
    table: &mut Table<'_>,
    names: &Names,
    version: IpVersion,
    base_config: &BaseConfig,
) {
    hairpins::masquerade(table, names, version);
    sources::translate(table, names, version);
    if base_config.tunnel_config.is_some() {
        clients::translate_forwarded(table, names, version);
        tunnel::leave(table, names, version, base_config.subnet);
    }
    let outwards = || {
        let outwards = Rule::of(version).out_link(Want::IsNot, &names.bridge);
        match base_config.tunnel_config {
            Some(_) => outwards.out_link_group(Want::IsNot, names.tunnel_group),
            None => outwards,
        }
    };
    for subnet in base_config.subnets() {
        table.rule("leave", outwards().source(Want::Is, subnet).masquerade());
    }
}

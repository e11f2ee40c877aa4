//! Firewall rules that lead DNS queries of sandboxes to the resolver of this host.
//!
//! Sandboxes send queries to port 53 of their gateway. The resolver listens on another port of the same address,
//! because other programs of the host may use port 53, and services may publish it.
//!
//! Queries to [`LOOPBACK_RESOLVER`] take the same path: each sandbox has a route to that address through its gateway
//! (`pool.rs`). A sandbox therefore needs neither a socket nor firewall rules of its own.

use std::net::Ipv4Addr;

use super::{
    base::BaseConfig,
    rule::{Rule, Want},
    table::Table,
};
use crate::{Protocol, Subnet, config::Names};

/// The port to which DNS queries of sandboxes are redirected, at the gateway address of the sandbox. UDP and TCP.
///
/// Only sandboxes reach this port of a gateway address. UDP queries get no answer while nothing listens there, so that
/// clients retry instead of failing.
pub const RESOLVER_PORT: u16 = 7_453;

/// The second address of the resolver in each sandbox. Docker has its resolver there, and configurations name it.
pub const LOOPBACK_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

const DNS_PORT: u16 = 53;
const PROTOCOLS: [Protocol; 2] = [Protocol::Udp, Protocol::Tcp];

fn gateways(base_config: &BaseConfig) -> impl Iterator<Item = Subnet> {
    base_config.subnets().map(|subnet| Subnet::of_one(subnet.gateway()))
}

/// Returns the rules that match queries from a subnet of sandboxes to [`LOOPBACK_RESOLVER`].
fn loopback_queries(names: &Names, subnet: Subnet) -> [Rule; 2] {
    let from_sandbox = Rule::new().in_link(Want::Is, &names.bridge).source(Want::Is, subnet);
    let query = from_sandbox.destination(Want::Is, Subnet::of_one(LOOPBACK_RESOLVER));
    PROTOCOLS.map(|protocol| query.clone().protocol(protocol).destination_port(DNS_PORT))
}

/// Adds rules to `sanity` that exempt queries from the ban on loopback addresses.
pub(super) fn admit(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    for query in base_config.subnets().flat_map(|subnet| loopback_queries(names, subnet)) {
        table.rule("sanity", query.accept());
    }
}

/// Adds rules to `incoming` that send queries to the resolver. They come before the published ports.
pub(super) fn redirect(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    for subnet in base_config.subnets() {
        for query in loopback_queries(names, subnet) {
            table.rule("incoming", query.dnat_to_endpoint(subnet.gateway(), RESOLVER_PORT));
        }
    }
    for gateway in gateways(base_config) {
        for protocol in PROTOCOLS {
            let query = Rule::new().in_link(Want::Is, &names.bridge).destination(Want::Is, gateway);
            let query = query.protocol(protocol).destination_port(DNS_PORT);
            table.rule("incoming", query.dnat_to_port(RESOLVER_PORT));
        }
    }
}

/// Adds rules to `refuse` that drop packets to the resolver, except those of sandboxes.
pub(super) fn protect(table: &mut Table<'_>, names: &Names, base_config: &BaseConfig) {
    for gateway in gateways(base_config) {
        for protocol in PROTOCOLS {
            let stranger = Rule::new().in_link(Want::IsNot, &names.bridge).destination(Want::Is, gateway);
            table.rule("refuse", stranger.protocol(protocol).destination_port(RESOLVER_PORT).drop());
        }
    }
}

/// Adds a rule to `redirects` that drops the kernel's answer to queries while nothing listens.
pub(super) fn silence_errors(table: &mut Table<'_>, names: &Names) {
    let to_sandbox = Rule::new().out_link(Want::Is, &names.bridge);
    table.rule("redirects", to_sandbox.icmp_udp_port_unreachable(RESOLVER_PORT).drop());
}

//! Firewall rules of virtual addresses, which no link has.
//!
//! Packets of sandboxes to a virtual address are translated to a backend before they are routed, so the host needs no
//! route to it. The map `virtual_services` leads from each address with backends to its chain ([`super::services`]).
//! The set `virtual_addresses` contains all addresses. Packets to them that were not translated are refused or dropped:
//! they would otherwise leave the host through its default route. The tables of both versions of IP have these rules.

use super::{
    rule::{Rule, Want, state},
    table::{Hook, PREROUTING, SetShape, Table},
    uapi::datatype::VERDICT,
};
use crate::{Protocol, Subnet, config::Names, ip::IpVersion};

pub(super) const fn virtual_services(version: IpVersion) -> &'static str {
    match version {
        IpVersion::V4 => "virtual_services",
        IpVersion::V6 => "virtual_services6",
    }
}

pub(super) const fn virtual_addresses(version: IpVersion) -> &'static str {
    match version {
        IpVersion::V4 => "virtual_addresses",
        IpVersion::V6 => "virtual_addresses6",
    }
}

/// Directly after the translation of destinations.
const AFTER_TRANSLATION: i32 = -99;

pub(super) fn sets(table: &mut Table<'_>, version: IpVersion, services_id: u32, addresses_id: u32) {
    let mut named = |name, data, id| {
        table.set(&SetShape { data, ..SetShape::addresses(version, name, id) });
    };
    named(virtual_services(version), Some((VERDICT, 0)), services_id);
    named(virtual_addresses(version), None, addresses_id);
}

/// Adds rules to `incoming` that send packets of sandboxes to the chain of a service. [`super::ports`] explains why the
/// rule occurs twice.
pub(super) fn dispatch(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let from_sandbox =
        Rule::of(version).in_link(Want::Is, &names.bridge).dispatch_address(virtual_services(version));
    table.rule("incoming", from_sandbox.clone());
    table.rule("incoming", from_sandbox);
}

/// Adds the same rules to `local` for packets of the host. They have the gateway's address only after
/// [`crate::Network::route_virtual_addresses`].
pub(super) fn dispatch_host(table: &mut Table<'_>, subnet: Subnet) {
    let from_gateway = Rule::new().source(Want::Is, Subnet::of_one(subnet.gateway()));
    table.rule("local", from_gateway.clone().dispatch_address(virtual_services(IpVersion::V4)));
    table.rule("local", from_gateway.dispatch_address(virtual_services(IpVersion::V4)));
}

/// Adds the chain `unserved`: it refuses new connections to addresses without backends, and drops packets that
/// conntrack cannot assign to a connection. A reset would end the connection that such a packet belongs to.
pub(super) fn refuse(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    table.base_chain(
        "unserved",
        Hook { chain_type: "filter", number: PREROUTING, priority: AFTER_TRANSLATION },
    );
    let untranslated =
        || Rule::of(version).in_link(Want::Is, &names.bridge).destination_in(virtual_addresses(version));
    let new = || untranslated().connection_state(state::NEW);
    table.rule("unserved", new().protocol(Protocol::Tcp).reject_with_reset());
    table.rule("unserved", new().reject_as_unreachable());
    table.rule("unserved", untranslated().drop());
}

/// Adds rules to `redirects` that refuse connections of the host itself that were not translated.
pub(super) fn refuse_host(table: &mut Table<'_>, version: IpVersion) {
    let to_virtual = || Rule::of(version).destination_in(virtual_addresses(version));
    table.rule("redirects", to_virtual().protocol(Protocol::Tcp).reject_with_reset());
    table.rule("redirects", to_virtual().reject_as_unreachable());
}

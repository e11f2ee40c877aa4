//! Source translation of connections that lead a sandbox to itself.
//!
//! A sandbox may be chosen as the backend of its own connection to a service. It would drop packets from its own
//! address, so they get the address of the bridge. Rules cannot compare the two addresses of a packet. The set
//! `hairpins` therefore contains each sandbox's address, paired with itself.
//!
//! Elements are never deleted: that of a removed sandbox matches no packet.

use std::net::Ipv4Addr;

use super::{
    rule::{Rule, Want},
    table::{SetShape, Table},
    uapi::datatype::pair,
};
use crate::{config::Names, ip::IpVersion};

fn name(version: IpVersion) -> &'static str {
    match version {
        IpVersion::V4 => "hairpins",
        IpVersion::V6 => "hairpins6",
    }
}

pub(super) fn set(table: &mut Table<'_>, version: IpVersion, id: u32) {
    let one = SetShape::addresses(version, name(version), id);
    table.set(&SetShape {
        key_type: pair(one.key_type, one.key_type),
        key_length: 2 * one.key_length,
        ..one
    });
}

pub(super) fn add(table: &mut Table<'_>, version: IpVersion, sandboxes: impl Iterator<Item = Ipv4Addr>) {
    table.add_keys(name(version), sandboxes.map(|address| version.octets(address).repeat(2)));
}

/// Adds the rule to `leave`.
pub(super) fn masquerade(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let inwards = Rule::of(version).out_link(Want::Is, &names.bridge);
    table.rule("leave", inwards.source_and_destination_in(name(version)).masquerade());
}

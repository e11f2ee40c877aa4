//! Firewall rules that keep a sandbox from link-local addresses, or from everything outside of its cluster.
//!
//! The tables are inside the sandbox. They therefore also cover addresses of the host itself, last as long as the
//! sandbox, and have no gap when another program flushes the rules of the host. Neighbour discovery needs no exception,
//! because sandboxes have static neighbours.

use ::subnet::{Ipv6Subnet, Subnet, ipv6_address, link_local_ranges};

use super::{
    base::FILTER,
    rule::{Rule, Want, state},
    table::{Hook, OUTPUT, Table},
    transaction::commit_unconditionally,
};
use crate::{AddressRange, Protocol, ip::IpVersion, netlink::Error};

const TABLE: &str = "wharf-link-local";
const CHAIN: &str = "leaving";

/// Whether the programs of a sandbox reach link-local addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkLocal {
    Reachable,
    /// New and existing connections fail at once.
    Refused,
    /// The sandbox opens connections only within these ranges. It still answers everybody.
    RefusedWithAllBut([Subnet; 2]),
}

/// Writes the tables in the network namespace of the calling thread.
pub(crate) fn write(versions: &[IpVersion], access: LinkLocal) -> Result<(), Error> {
    let mut table = Table::new(TABLE, IpVersion::V4.into());
    for version in versions.iter().copied() {
        // Also before a deletion, which fails for a table that does not exist.
        table.of(version).create();
        match access {
            LinkLocal::Reachable => table.delete(),
            LinkLocal::Refused => refuse(&mut table, version),
            LinkLocal::RefusedWithAllBut(ranges) => confine(&mut table, version, ranges),
        }
    }
    commit_unconditionally(table.batch)
}

fn confine(table: &mut Table<'_>, version: IpVersion, ranges: [Subnet; 2]) {
    refuse(table, version);
    let rule = || Rule::of(version);
    let inside = |range: Subnet| match version {
        IpVersion::V4 => Some(rule().destination(Want::Is, range)),
        IpVersion::V6 => {
            Ipv6Subnet::containing(ipv6_address(range.network()), 96).map(|all| rule().ipv6_destination(all))
        }
    };
    let others =
        [rule().out_link(Want::Is, "lo"), rule().connection_state(state::ESTABLISHED | state::RELATED)];
    ranges
        .into_iter()
        .filter_map(inside)
        .chain(others)
        .for_each(|allowed| table.rule(CHAIN, allowed.accept()));
    table.rule(CHAIN, rule().protocol(Protocol::Tcp).reject_with_reset());
    table.rule(CHAIN, rule().reject_as_unreachable());
}

fn refuse(table: &mut Table<'_>, version: IpVersion) {
    table.base_chain(CHAIN, Hook { chain_type: "filter", number: OUTPUT, priority: FILTER });
    for range in link_local_ranges() {
        let to = match (range, version) {
            (AddressRange::V4(range), IpVersion::V4) => Rule::of(version).destination(Want::Is, range),
            (AddressRange::V6(range), IpVersion::V6) => Rule::of(version).ipv6_destination(range),
            (AddressRange::V4(_), IpVersion::V6) | (AddressRange::V6(_), IpVersion::V4) => continue,
        };
        table.rule(CHAIN, to.clone().protocol(Protocol::Tcp).reject_with_reset());
        table.rule(CHAIN, to.reject_as_unreachable());
    }
}

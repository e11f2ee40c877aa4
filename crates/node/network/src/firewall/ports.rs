//! The keys of published ports in the firewall's maps, and the rules that look packets up in them.
//!
//! | ports            | map of chains    | set of those without backends | key |
//! |------------------|------------------|-------------------------------|-----|
//! | on all addresses | `services`       | `refused`                     | protocol, port |
//! | on one address   | `bound_services` | `bound_refused`               | address, protocol, port |
//!
//! Each port of a range has its own element, and all lead to one chain. A port on one address takes precedence.

use std::{fmt, net::IpAddr, ops::RangeInclusive};

use super::{
    rule::{Rule, service_key, state},
    table::{SetKind, SetShape, Table},
    uapi::datatype::{self, INET_PROTO, INET_SERVICE, VERDICT, pair},
};
use crate::{Protocol, ip::IpVersion};

pub(super) const SERVICES: &str = "services";
pub(super) const REFUSED: &str = "refused";
pub(super) const BOUND_SERVICES: &str = "bound_services";
pub(super) const BOUND_REFUSED: &str = "bound_refused";

const SERVICE_KEY_LENGTH: u32 = 8;

/// Consecutive published ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ports {
    pub(crate) protocol: Protocol,
    /// `None` for all addresses of the host.
    pub(crate) address: Option<IpAddr>,
    pub(crate) first: u16,
    pub(crate) last: u16,
}

impl Ports {
    /// Returns one port on all addresses.
    pub(crate) const fn single(protocol: Protocol, port: u16) -> Ports {
        Ports { protocol, address: None, first: port, last: port }
    }

    pub(crate) fn is_range(self) -> bool {
        self.first != self.last
    }

    pub(crate) fn numbers(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    /// Returns the port of a backend to which `port` leads, if the first one leads to `first_target`.
    pub(crate) fn target(self, port: u16, first_target: u16) -> u16 {
        first_target.saturating_add(port - self.first)
    }

    /// Returns the names of the map and of the set that contain such ports.
    pub(super) fn map_and_set(self) -> (&'static str, &'static str) {
        if self.address.is_some() { (BOUND_SERVICES, BOUND_REFUSED) } else { (SERVICES, REFUSED) }
    }

    pub(super) fn keys(self) -> Vec<Vec<u8>> {
        let address = match self.address {
            None => Vec::new(),
            Some(IpAddr::V4(address)) => address.octets().to_vec(),
            Some(IpAddr::V6(address)) => address.octets().to_vec(),
        };
        self.numbers().map(|port| [&address[..], &service_key(self.protocol, port)].concat()).collect()
    }
}

impl fmt::Display for Ports {
    /// Formats the ports as in `tcp-80` or `udp-127.0.0.1-5000-5010`, which nft(8) accepts as the name of a chain.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.protocol)?;
        if let Some(address) = self.address {
            write!(out, "-{}", address.to_string().replace(':', "_"))?;
        }
        write!(out, "-{}", self.first)?;
        if self.is_range() { write!(out, "-{}", self.last) } else { Ok(()) }
    }
}

/// Creates both maps. `ids` are their ids in the batch.
pub(super) fn maps(table: &mut Table<'_>, version: IpVersion, ids: [u32; 2]) {
    create(table, version, [SERVICES, BOUND_SERVICES], Some((VERDICT, 0)), ids);
}

/// Creates both sets, which exist only for IPv4.
pub(super) fn sets(table: &mut Table<'_>, ids: [u32; 2]) {
    create(table, IpVersion::V4, [REFUSED, BOUND_REFUSED], None, ids);
}

fn create(
    table: &mut Table<'_>,
    version: IpVersion,
    names: [&str; 2],
    data: Option<(u32, u32)>,
    ids: [u32; 2],
) {
    service_set(table, names[0], data, ids[0]);
    let (address, address_length) = datatype::address(version);
    let (key_type, key_length) =
        (pair(pair(address, INET_PROTO), INET_SERVICE), address_length + SERVICE_KEY_LENGTH);
    table.set(&SetShape { name: names[1], key_type, key_length, data, id: ids[1], kind: SetKind::Named });
}

/// Creates a set or map whose keys are protocol and port.
pub(super) fn service_set(table: &mut Table<'_>, name: &str, data: Option<(u32, u32)>, id: u32) {
    let key_type = pair(INET_PROTO, INET_SERVICE);
    table.set(&SetShape { name, key_type, key_length: SERVICE_KEY_LENGTH, data, id, kind: SetKind::Named });
}

/// Adds the rules that send packets for a published port to the chain of its service.
///
/// Each rule occurs twice on purpose. While one processor commits a change of the map, a lookup on another may find
/// neither the old entry nor the new one, on kernels that do not repeat such lookups themselves. The change is complete
/// by the time of the second lookup. Only the first packet of a flow pays for this.
pub(super) fn dispatch(table: &mut Table<'_>, chain: &str, matching: Rule) {
    for rule in [matching.clone().dispatch_bound_service(BOUND_SERVICES), matching.dispatch_service(SERVICES)]
    {
        table.rule(chain, rule.clone());
        table.rule(chain, rule);
    }
}

/// Adds rules to `refuse` that refuse connections to ports without backends.
pub(super) fn refuse(table: &mut Table<'_>) {
    let new = |protocol| Rule::new().protocol(protocol).connection_state(state::NEW);
    table.rule("refuse", new(Protocol::Tcp).service_in(REFUSED).reject_with_reset());
    table.rule("refuse", new(Protocol::Udp).service_in(REFUSED).reject_as_unreachable());
    table.rule("refuse", new(Protocol::Tcp).bound_service_in(BOUND_REFUSED).reject_with_reset());
    table.rule("refuse", new(Protocol::Udp).bound_service_in(BOUND_REFUSED).reject_as_unreachable());
}

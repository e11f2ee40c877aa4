//! Services in the firewall: each has a chain that distributes its connections over backends ([`super::balancing`]).
//!
//! A service is a published port of the host or a virtual address. Maps lead from each port to `goto <chain>`
//! ([`super::ports`]), and the map `virtual_services` does so from a virtual address.
//!
//! A chain never changes. A change of backends first creates new chains, which no packet reaches yet. Then one
//! transaction switches the maps to them. The old chains are deleted some time later ([`Retired`]).
//!
//! Replacing the rule in its chain would also be one transaction, but would lose packets: a packet selects the
//! generation of rules when it enters a base chain, and the generation of set elements at each lookup. A packet in the
//! old rule during the commit would find the old rule's map empty, stay untranslated and be refused. This happens a few
//! times per hundred thousand connections under load. With chains that exist before and after the switch, both results
//! of the lookup lead to a complete rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr},
    time::{Duration, Instant},
};

use super::{
    balancing::ChainWriter,
    base::FIRST_FREE_SET_ID,
    ports::{BOUND_REFUSED, BOUND_SERVICES, Ports, REFUSED, SERVICES},
    table::{Element, Family, Table, Value},
    virtual_addresses::{virtual_addresses, virtual_services},
};
use crate::{Affinity, Share, ip::IpVersion, ipv6_address};

/// The destination of connections that are distributed over backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Service {
    Ports(Ports),
    /// A virtual address, with all its ports. Each version of IP has its own backends.
    Address(IpVersion, Ipv4Addr),
}

impl Service {
    /// Returns the name of the service's chain, made unique by the number of its publication.
    fn chain(self, serial: u32) -> String {
        match self {
            Service::Ports(ports) => format!("{ports}.{serial}"),
            Service::Address(_, address) => format!("virtual-{address}.{serial}"),
        }
    }

    /// Returns the versions of IP for which the service has a chain.
    pub(super) fn versions(self, balanced: &Balanced) -> &'static [IpVersion] {
        match self {
            _ if self.is_ipv6_only() => &[IpVersion::V6],
            Service::Ports(Ports { address: None, .. }) if balanced.accepts_ipv6 => {
                &[IpVersion::V4, IpVersion::V6]
            }
            Service::Ports(_) | Service::Address(..) => &[IpVersion::V4],
        }
    }

    pub(super) fn is_ipv6_only(self) -> bool {
        match self {
            Service::Ports(ports) => matches!(ports.address, Some(IpAddr::V6(_))),
            Service::Address(version, _) => version == IpVersion::V6,
        }
    }

    fn ports(self) -> Option<Ports> {
        match self {
            Service::Ports(ports) => Some(ports),
            Service::Address(..) => None,
        }
    }

    /// Returns the entries of the service in the kernel's maps and sets. Without a chain, it refuses connections.
    fn entries(self, chain: Option<&Chain>) -> Vec<Entry> {
        let (keys, map, set) = match self {
            Service::Ports(ports) => {
                let (map, set) = ports.map_and_set();
                (ports.keys(), map, (chain.is_none() && !self.is_ipv6_only()).then_some((IpVersion::V4, set)))
            }
            // Without translation, packets to a virtual address have no destination, whether it has backends or not.
            Service::Address(version, address) => (
                vec![version.octets(address)],
                virtual_services(version),
                Some((version, virtual_addresses(version))),
            ),
        };
        let in_maps = chain
            .into_iter()
            .flat_map(|chain| chain.versions.iter().map(move |version| ((*version, map), Some(&chain.name))));
        let places = in_maps.chain(set.map(|set| (set, None)));
        places
            .flat_map(|(set, chain)| {
                keys.iter().map(move |key| Entry { set, key: key.clone(), chain: chain.cloned() })
            })
            .collect()
    }
}

impl fmt::Display for Service {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Service::Ports(ports) => ports.fmt(out),
            Service::Address(IpVersion::V4, address) => write!(out, "{address}"),
            Service::Address(IpVersion::V6, address) => write!(out, "{}", ipv6_address(*address)),
        }
    }
}

/// The chain of a service, in the table of each version of IP that its backends accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) name: String,
    pub(super) versions: &'static [IpVersion],
}

/// A set or map of services, and the version of IP of its table.
type SetName = (IpVersion, &'static str);

/// An element of one of the kernel's sets or maps of services.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    set: SetName,
    key: Vec<u8>,
    /// The value in a map; `None` in a set.
    chain: Option<String>,
}

/// All sets and maps that contain entries of services.
const SETS: [SetName; 10] = [
    (IpVersion::V4, SERVICES),
    (IpVersion::V4, REFUSED),
    (IpVersion::V4, BOUND_SERVICES),
    (IpVersion::V4, BOUND_REFUSED),
    (IpVersion::V4, virtual_services(IpVersion::V4)),
    (IpVersion::V4, virtual_addresses(IpVersion::V4)),
    (IpVersion::V6, SERVICES),
    (IpVersion::V6, BOUND_SERVICES),
    (IpVersion::V6, virtual_services(IpVersion::V6)),
    (IpVersion::V6, virtual_addresses(IpVersion::V6)),
];

/// A backend of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Backend {
    pub(crate) address: Ipv4Addr,
    /// `None` for a virtual address, whose connections keep their port. For a range, the first port.
    pub(crate) port: Option<u16>,
}

impl Backend {
    /// Whether a translated connection with this destination leads to the backend.
    pub(crate) fn serves(self, (address, port): (Ipv4Addr, u16)) -> bool {
        self.address == address && self.port.is_none_or(|own| own == port)
    }

    /// Returns the value in the map of a service's rule: the address and the port, each padded to four bytes.
    pub(super) fn value(self, version: IpVersion) -> Vec<u8> {
        let port = self.port.map(|port| [port.to_be_bytes(), [0, 0]].concat());
        version.octets(self.address).into_iter().chain(port.into_iter().flatten()).collect()
    }
}

/// The backends of a service, and how connections are distributed over them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Balanced {
    /// Sorted and without duplicates.
    pub(crate) backends: Vec<Backend>,
    pub(crate) affinity: Affinity,
    /// Whether all backends of a published port also accept IPv6.
    pub(crate) accepts_ipv6: bool,
    /// Present only if there are backends both inside and outside of it.
    pub(crate) share: Option<Share>,
    /// Whether there are no backends, and new TCP connections wait.
    pub(crate) holds: bool,
}

pub(crate) type Services = BTreeMap<Service, Balanced>;

/// Returns the services that differ between the two.
pub(crate) fn changed(old: &Services, new: &Services) -> Vec<Service> {
    let gone_or_different = old.iter().filter(|(service, balanced)| new.get(service) != Some(balanced));
    let added = new.keys().filter(|service| !old.contains_key(service));
    gone_or_different.map(|(service, _)| *service).chain(added.copied()).collect()
}

/// Returns the services that lost a backend.
pub(crate) fn reduced(old: &Services, new: &Services) -> Vec<Service> {
    let is_reduced = |(service, before): &(&Service, &Balanced)| {
        let left = new.get(service).map(|balanced| balanced.backends.as_slice()).unwrap_or_default();
        before.backends.iter().any(|backend| left.binary_search(backend).is_err())
    };
    old.iter().filter(is_reduced).map(|(service, _)| *service).collect()
}

/// The services in the kernel, and the chain of each that has backends or holds connections.
#[derive(Debug, Default)]
pub(super) struct Applied {
    pub(super) services: Services,
    pub(super) chains: BTreeMap<Service, Chain>,
}

/// Chains that are no longer referenced, with the time since when.
#[derive(Debug, Default)]
pub(super) struct Retired(Vec<(Instant, Chain)>);

/// The time after which no packet can still be inside a retired chain.
const RETIRED_CHAIN_LIFETIME: Duration = Duration::from_millis(200);

impl Retired {
    pub(super) fn add(&mut self, now: Instant, chains: impl IntoIterator<Item = Chain>) {
        self.0.extend(chains.into_iter().map(|chain| (now, chain)));
    }

    /// Makes these chains the retired ones. Those that were retired before keep their time.
    pub(super) fn replace(&mut self, now: Instant, chains: Vec<Chain>) {
        let known: BTreeMap<_, _> = self.0.drain(..).map(|(since, chain)| (chain.name, since)).collect();
        self.0
            .extend(chains.into_iter().map(|chain| (known.get(&chain.name).copied().unwrap_or(now), chain)));
    }

    /// Writes the deletion of the chains that are old enough, and returns the others.
    pub(super) fn write_deletions(&self, table: &mut Table<'_>, now: Instant) -> Retired {
        let (rested, resting): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .cloned()
            .partition(|(since, _)| now.duration_since(*since) > RETIRED_CHAIN_LIFETIME);
        for (_, chain) in &rested {
            for version in chain.versions {
                table.of(*version).delete_chain(&chain.name);
            }
        }
        Retired(resting)
    }
}

/// The number of map elements in one transaction. A netlink socket sends a few hundred thousand at once.
const MAX_ELEMENTS: usize = 200_000;

/// Writes a chain for each changed service that needs one, before the switch to them. No packet notices these
/// transactions, and so there can be several: the first one continues `first`.
///
/// `turn` rotates the backends, so that frequent changes do not always start with the same one.
pub(super) fn write_chains<'a>(
    first: Table<'a>,
    changed: &[Service],
    new: &Services,
    serial: u32,
    turn: usize,
) -> (Vec<Table<'a>>, BTreeMap<Service, Chain>) {
    let name = first.name;
    let (mut tables, mut table, mut elements) = (Vec::new(), first, 0);
    let mut chains = BTreeMap::new();
    let balanced =
        |service| new.get(service).filter(|balanced| balanced.holds || !balanced.backends.is_empty());
    let served = changed.iter().filter_map(|service| Some((*service, balanced(service)?)));
    let mut set_ids = FIRST_FREE_SET_ID..;
    for (service, balanced) in served {
        if elements >= MAX_ELEMENTS {
            tables.push(std::mem::replace(&mut table, Table::new(name, Family::Ipv4)));
            elements = 0;
        }
        let chain = Chain { name: service.chain(serial), versions: service.versions(balanced) };
        for version in chain.versions.iter().copied() {
            table.of(version).chain(&chain.name);
            let writer = ChainWriter {
                table: &mut table,
                version,
                chain: &chain.name,
                ports: service.ports(),
                set_ids: &mut set_ids,
            };
            elements += writer.write(balanced, turn);
        }
        chains.insert(service, chain);
    }
    tables.push(table);
    (tables, chains)
}

/// Writes the switch of the changed services from their old chains to the new ones. This is the second transaction.
///
/// Entries that do not change are not written: lookups may miss an entry while it is replaced.
pub(super) fn write_switch(
    table: &mut Table<'_>,
    changed: &[Service],
    applied: &Applied,
    new: &Services,
    chains: &BTreeMap<Service, Chain>,
) {
    let old_entries = entries(changed, &applied.services, &applied.chains);
    let new_entries = entries(changed, new, chains);
    let gone: Vec<_> = old_entries.difference(&new_entries).collect();
    for set in SETS {
        let gone = gone.iter().filter(|entry| entry.set == set);
        let elements: Vec<_> = gone.map(|entry| Element { key: &entry.key, value: Value::None }).collect();
        table.of(set.0).delete_elements(set.1, &elements);
    }
    add_entries(table, new_entries.difference(&old_entries));
}

/// Writes the switch to the new chains when the previous entries are unknown: after a restart or a failure.
pub(super) fn write_switch_from_unknown(
    table: &mut Table<'_>,
    versions: &[IpVersion],
    new: &Services,
    chains: &BTreeMap<Service, Chain>,
) {
    for (version, set) in SETS.into_iter().filter(|(version, _)| versions.contains(version)) {
        table.of(version).flush_set(set);
    }
    let all: Vec<_> = new.keys().copied().collect();
    add_entries(table, entries(&all, new, chains).iter());
}

/// Returns the entries of those `of` the services that exist.
fn entries(of: &[Service], services: &Services, chains: &BTreeMap<Service, Chain>) -> BTreeSet<Entry> {
    let existing = of.iter().filter(|service| services.contains_key(service));
    existing.flat_map(|service| service.entries(chains.get(service))).collect()
}

fn add_entries<'a>(table: &mut Table<'_>, entries: impl Iterator<Item = &'a Entry>) {
    let entries: Vec<_> = entries.collect();
    for set in SETS {
        let element = |entry: &'a Entry| {
            let value = entry.chain.as_deref().map_or(Value::None, Value::GoTo);
            Element { key: &entry.key, value }
        };
        let elements: Vec<_> =
            entries.iter().copied().filter(|entry| entry.set == set).map(element).collect();
        table.of(set.0).add_elements(set.1, None, &elements);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: Service = Service::Ports(Ports::single(crate::Protocol::Tcp, 80));
    const ADDRESS: Service = Service::Address(IpVersion::V4, Ipv4Addr::new(10, 96, 0, 5));

    fn backends(last: &[u8]) -> Balanced {
        let backend = |last: &u8| Backend { address: [10, 64, 0, *last].into(), port: None };
        Balanced { backends: last.iter().map(backend).collect(), ..Balanced::default() }
    }

    #[test]
    fn only_services_that_lost_a_backend_are_reduced() {
        let old = Services::from([(PORT, backends(&[2, 3])), (ADDRESS, backends(&[2]))]);
        for (port, address, expected) in [
            (&[2, 3][..], &[2][..], vec![]),
            (&[2, 3, 4], &[1, 2], vec![]),
            (&[3, 4], &[2], vec![PORT]),
            (&[], &[3], vec![PORT, ADDRESS]),
        ] {
            let new = Services::from([(PORT, backends(port)), (ADDRESS, backends(address))]);
            assert_eq!(reduced(&old, &new), expected, "{port:?} {address:?}");
        }
        assert_eq!(reduced(&old, &Services::new()), [PORT, ADDRESS]);
    }

    #[test]
    fn a_virtual_address_stays_in_its_set_while_its_chain_changes() {
        let chain = Chain { name: "x".to_owned(), versions: &[IpVersion::V4] };
        let sets = |service: Service, chain: Option<&Chain>| -> Vec<&str> {
            service.entries(chain).iter().map(|entry| entry.set.1).collect()
        };
        assert_eq!(sets(PORT, Some(&chain)), [SERVICES]);
        assert_eq!(sets(PORT, None), [REFUSED]);
        assert_eq!(sets(ADDRESS, Some(&chain)), ["virtual_services", "virtual_addresses"]);
        assert_eq!(sets(ADDRESS, None), ["virtual_addresses"]);
    }
}

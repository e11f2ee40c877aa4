//! The rules in the chain of a service, which choose the backend of a new connection.
//!
//! | service                | rules |
//! |------------------------|-------|
//! | plain                  | `dnat to numgen inc mod N map {...}` |
//! | with a share           | the same twice, the first one after `numgen inc mod 100 {...}` |
//! | with session affinity  | `dnat to jhash ip saddr mod N map {...}`; the buckets contain the share ([`super::buckets`]) |
//! | that holds connections | `meta l4proto tcp drop` |
//!
//! For a range of ports, these maps have only addresses. The port is kept, or translated by a second map.
//!
//! Each `numgen` counts only the packets that reach it. The backends on each side of a share therefore take turns among
//! themselves.
//!
//! Conntrack stores a connection only when its first packet has passed all hooks. A dropped SYN therefore leaves no
//! entry, and the client's next one is a new connection, for which the rules of that time apply.

use std::ops::RangeFrom;

use super::{
    buckets::{self, buckets, divided_buckets},
    ports::Ports,
    rule::Rule,
    services::{Backend, Balanced},
    table::{Element, SetKind, SetShape, Table, Value},
    uapi::datatype::{INET_SERVICE, INTEGER, address, pair},
};
use crate::{Affinity, Protocol, ip::IpVersion};

/// The name of anonymous sets. The kernel fills in a number.
const SET: &str = "__turns%d";
/// Types of keys and values, with their lengths.
const NUMBER: (u32, u32) = (INTEGER, 4);
const PORT: (u32, u32) = (INET_SERVICE, 2);

/// Writes the rules of one chain, with their anonymous sets.
pub(super) struct ChainWriter<'a, 'b> {
    pub(super) table: &'a mut Table<'b>,
    pub(super) version: IpVersion,
    pub(super) chain: &'a str,
    /// `None` for a virtual address.
    pub(super) ports: Option<Ports>,
    pub(super) set_ids: &'a mut RangeFrom<u32>,
}

impl ChainWriter<'_, '_> {
    /// Returns the number of set elements that it wrote. `turn` selects the backend of the first connection.
    pub(super) fn write(mut self, balanced: &Balanced, turn: usize) -> usize {
        let Balanced { backends, affinity, share, holds, accepts_ipv6: _ } = balanced;
        let all = Rule::of(self.version);
        if *holds {
            self.table.rule(self.chain, all.protocol(Protocol::Tcp).drop());
            return 0;
        }
        let Some(share) = share else {
            return match affinity {
                // A single backend serves all clients in any case.
                Affinity::ClientAddress if backends.len() > 1 => self.by_client(&buckets(backends)),
                Affinity::ClientAddress | Affinity::None => self.in_turn(all, backends, turn),
            };
        };
        let percent = u32::from(share.percent.clamp(1, 99));
        let (inside, outside): (Vec<Backend>, Vec<Backend>) =
            backends.iter().partition(|backend| share.addresses.contains(&backend.address));
        match affinity {
            Affinity::ClientAddress => self.by_client(&divided_buckets(percent, &inside, &outside)),
            Affinity::None => {
                let chosen = self.percent_of_connections(percent, turn);
                percent as usize + self.in_turn(chosen, &inside, turn) + self.in_turn(all, &outside, turn)
            }
        }
    }

    /// Returns a rule that matches `percent` of every hundred connections, evenly spread.
    fn percent_of_connections(&mut self, percent: u32, turn: usize) -> Rule {
        // A prime factor spreads the starts of consecutive publications.
        let start = (turn % 100) as u32 * 37;
        let keys: Vec<_> =
            (0..percent).map(|one| ((one * 100 / percent + start) % 100).to_ne_bytes()).collect();
        let elements: Vec<_> = keys.iter().map(|key| Element { key, value: Value::None }).collect();
        let id = self.set(NUMBER, None, &elements);
        Rule::of(self.version).turn_in(100, SET, id)
    }

    fn in_turn(&mut self, matching: Rule, backends: &[Backend], turn: usize) -> usize {
        let mut ordered = backends.to_vec();
        ordered.rotate_left(turn % backends.len());
        self.translate(matching, &ordered, |rule, count, id| rule.next_backend(count, SET, id))
    }

    fn by_client(&mut self, buckets: &[Backend]) -> usize {
        let all = Rule::of(self.version);
        self.translate(all, buckets, |rule, count, id| rule.backend_of_client(count, buckets::SEED, SET, id))
    }

    /// Writes the rule that leads to backends, and its maps. `choose` gets the size and the id of their map.
    fn translate(
        &mut self,
        matching: Rule,
        ordered: &[Backend],
        choose: impl FnOnce(Rule, u32, u32) -> Rule,
    ) -> usize {
        let matching = self.ports.iter().fold(matching, |rule, ports| rule.protocol(ports.protocol));
        let shifted = self
            .ports
            .filter(|ports| ports.is_range())
            .zip(ordered[0].port)
            .filter(|(range, target)| range.first != *target);
        let Some((range, target)) = shifted else {
            let (id, keeps_port) = self.backend_map(ordered);
            let chosen = choose(matching, ordered.len() as u32, id);
            let rule = if keeps_port { chosen.dnat_to_address() } else { chosen.dnat_to_address_and_port() };
            self.table.rule(self.chain, rule);
            return ordered.len();
        };
        let mapped = matching.map_port(SET, self.port_map(range, target));
        let chosen = choose(mapped, ordered.len() as u32, self.backend_map(ordered).0);
        self.table.rule(self.chain, chosen.dnat_to_address_and_mapped_port());
        ordered.len() + range.numbers().len()
    }

    /// Writes the map from the ports of a range to those from `target` on, and returns its id.
    fn port_map(&mut self, range: Ports, target: u16) -> u32 {
        let pairs: Vec<_> = range
            .numbers()
            .map(|port| (port.to_be_bytes(), range.target(port, target).to_be_bytes()))
            .collect();
        let elements: Vec<_> =
            pairs.iter().map(|(key, port)| Element { key, value: Value::Bytes(port) }).collect();
        self.set(PORT, Some(PORT), &elements)
    }

    /// Writes the map from numbers to backends. Returns its id, and whether it has only addresses.
    fn backend_map(&mut self, ordered: &[Backend]) -> (u32, bool) {
        let keeps_port =
            self.ports.is_some_and(Ports::is_range) || ordered.iter().all(|backend| backend.port.is_none());
        let (address_type, address_length) = address(self.version);
        let data = match keeps_port {
            true => (address_type, address_length),
            false => (pair(address_type, INET_SERVICE), address_length + 4),
        };
        let numbered: Vec<_> = (0u32..)
            .zip(ordered)
            .map(|(number, backend)| {
                let port = backend.port.filter(|_| !keeps_port);
                (number.to_ne_bytes(), Backend { port, ..*backend }.value(self.version))
            })
            .collect();
        let elements: Vec<_> =
            numbered.iter().map(|(key, value)| Element { key, value: Value::Bytes(value) }).collect();
        (self.set(NUMBER, Some(data), &elements), keeps_port)
    }

    /// Writes an anonymous set or map, and returns its id.
    fn set(
        &mut self,
        (key_type, key_length): (u32, u32),
        data: Option<(u32, u32)>,
        elements: &[Element<'_>],
    ) -> u32 {
        let id = self.set_ids.next().expect("the range has no end");
        let kind = SetKind::Anonymous { size: elements.len() as u32 };
        self.table.set(&SetShape { name: SET, key_type, key_length, data, id, kind });
        self.table.add_elements(SET, Some(id), elements);
        id
    }
}

//! Source translation of connections between sandboxes, so that a caller appears with a virtual address.
//!
//! The host of the called sandbox translates, as the last step. Routes between hosts and network policies therefore
//! see the caller's own address. The map `callers` leads from that address to the virtual one.

use std::{collections::BTreeMap, net::Ipv4Addr};

use super::{
    Firewall,
    rule::{Rule, Want},
    table::{Element, SetShape, Table, Value},
    transaction::ignore_not_found,
    uapi::datatype,
};
use crate::{config::Names, ip::IpVersion, netlink::Error};

/// The virtual address with which each caller appears.
pub(crate) type Sources = BTreeMap<Ipv4Addr, Ipv4Addr>;

const CALLERS: &str = "callers";

impl Firewall {
    /// Translates exactly these sources. Returns the virtual addresses that may have lost a caller.
    pub(crate) fn translate_sources(&mut self, new: &Sources) -> Result<Vec<Ipv4Addr>, Error> {
        let old = match &self.sources {
            Some(old) if old == new => return Ok(Vec::new()),
            Some(old) => {
                old.iter().filter(|(caller, to)| new.get(caller) != Some(to)).map(|(_, to)| *to).collect()
            }
            None => new.values().copied().collect(),
        };
        let batch = self.of_versions(|version| {
            let mut table = Table::new(&self.names.table, version.into());
            fill(&mut table, version, new);
            table
        });
        // Another program flushed the table: the next publication writes it with these sources.
        ignore_not_found(self.commit(batch))?;
        self.sources = Some(new.clone());
        Ok(old)
    }
}

pub(super) fn map(table: &mut Table<'_>, version: IpVersion, id: u32) {
    table.set(&SetShape {
        data: Some(datatype::address(version)),
        ..SetShape::addresses(version, CALLERS, id)
    });
}

/// Replaces the elements of the map.
pub(super) fn fill(table: &mut Table<'_>, version: IpVersion, sources: &Sources) {
    let pairs: Vec<_> =
        sources.iter().map(|(from, to)| (version.octets(*from), version.octets(*to))).collect();
    let elements: Vec<_> = pairs.iter().map(|(key, to)| Element { key, value: Value::Bytes(to) }).collect();
    table.of(version).flush_set(CALLERS);
    table.add_elements(CALLERS, None, &elements);
}

/// Adds the rule to `leave`. [`super::ports`] explains why it occurs twice.
pub(super) fn translate(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let rule = Rule::of(version).out_link(Want::Is, &names.bridge).map_source(CALLERS);
    table.rule("leave", rule.clone());
    table.rule("leave", rule);
}

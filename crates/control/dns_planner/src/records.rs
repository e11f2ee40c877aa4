//! Plans the edits of one name, from the records that the provider has.
//!
//! The mark of a name is a TXT record at [`mark_name`]: `wharf cluster=ID`, followed by ` replaces=ID` if that cluster
//! was recovered from the backup of another.

use std::{collections::BTreeSet, net::IpAddr};

use model::{ClusterId, HostName, KeptZone, RecordState, ZoneName, ZoneSettings};

use crate::hosts;

const MAX_DETAIL_CHARS: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub data: Data,
    pub ttl_seconds: u32,
    /// Whether Cloudflare's proxy is in front. It chooses the TTL itself.
    pub is_proxied: bool,
    /// The provider's id, if it has such.
    pub id: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    Address(IpAddr),
    /// The target of a CNAME record, in lower case and without a final dot.
    Alias(String),
    /// A TXT record at [`mark_name`].
    Text(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    Add(Record),
    SetTtl(Record),
    Remove(Record),
}

#[derive(Clone, Debug, Default)]
pub struct Found {
    pub records: Vec<Record>,
    /// For a name without records: the nearest wildcard above it that has some.
    pub wildcard: Option<(HostName, Vec<Record>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Wanted,
    /// Wanted by a restricted namespace that no `domains` bound. It only keeps the records that it has.
    Restricted,
    /// Wanted, in place of any other records.
    Adopted,
    Unused,
    /// Unused for so long that its records are removed.
    Expired,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub name: HostName,
    /// To be executed in this order, up to the first failure.
    pub edits: Vec<Edit>,
    /// `None` if the cluster forgets the name.
    pub result: Option<ZoneName>,
}

impl Plan {
    fn new(name: HostName, edits: Vec<Edit>, state: RecordState, detail: &str) -> Plan {
        let is_own = matches!(state, RecordState::Kept | RecordState::Unused);
        let detail = detail.chars().take(MAX_DETAIL_CHARS).collect();
        Plan { result: Some(ZoneName { name: name.clone(), state, is_own, detail }), name, edits }
    }

    pub fn failed(zone: &KeptZone, name: HostName, reason: &str) -> Plan {
        let is_own = zone.keeps(&name);
        let plan = Plan::new(name, Vec::new(), RecordState::Failed, reason);
        Plan { result: plan.result.map(|it| ZoneName { is_own, ..it }), ..plan }
    }
}

/// Providers accept `*` only as the first label.
pub fn mark_name(name: &HostName) -> String {
    name.wildcard_parent()
        .map_or_else(|| format!("_wharf.{name}"), |parent| format!("_wharf-wildcard.{parent}"))
}

impl Record {
    /// Returns the owner and its predecessor, if this is a mark.
    fn mark(&self) -> Option<(ClusterId, Option<ClusterId>)> {
        let Data::Text(text) = &self.data else { return None };
        let mut words = text.strip_prefix("wharf cluster=")?.split(' ');
        let owner = words.next()?.parse().ok()?;
        Some((owner, words.find_map(|word| word.strip_prefix("replaces=")?.parse().ok())))
    }

    fn address(&self) -> Option<IpAddr> {
        if let Data::Address(address) = self.data { Some(address) } else { None }
    }
}

/// Returns the cluster whose mark says that it has replaced this one.
pub(crate) fn successor(settings: &ZoneSettings, found: &Found) -> Option<ClusterId> {
    let mut marks = found.records.iter().filter_map(Record::mark);
    marks.find(|(_, replaced)| *replaced == Some(settings.owner)).map(|(owner, _)| owner)
}

/// Returns the target of a CNAME record.
pub(crate) fn alias(records: &[Record]) -> Option<&str> {
    records
        .iter()
        .find_map(|it| if let Data::Alias(target) = &it.data { Some(target.as_str()) } else { None })
}

enum Owner<'a> {
    Nobody,
    ThisCluster,
    OtherCluster(ClusterId),
    Alias(&'a str),
    Person,
}

/// Two clusters that mark a name at the same moment both leave it alone. wharf never writes a CNAME record.
fn owner<'a>(settings: &ZoneSettings, records: &'a [Record]) -> Owner<'a> {
    let marks = || records.iter().filter_map(|record| Some(record.mark()?.0));
    match (marks().find(|id| *id != settings.owner && Some(*id) != settings.predecessor), alias(records)) {
        (Some(other), _) => Owner::OtherCluster(other),
        (None, Some(target)) => Owner::Alias(target),
        (None, None) if marks().next().is_some() => Owner::ThisCluster,
        (None, None) if records.iter().any(|it| it.address().is_some()) => Owner::Person,
        (None, None) => Owner::Nobody,
    }
}

pub(crate) fn plan(
    zone: &KeptZone,
    name: HostName,
    claim: Claim,
    found: &Found,
    successor: Option<ClusterId>,
    own_addresses: &BTreeSet<IpAddr>,
) -> Plan {
    let settings = &zone.settings;
    let wildcard = found.wildcard.as_ref();
    let foreign_wildcard = wildcard.filter(|(_, it)| !matches!(owner(settings, it), Owner::ThisCluster));
    let obstacle = match (claim, successor, owner(settings, &found.records)) {
        (Claim::Adopted, _, _) => None,
        (Claim::Unused | Claim::Expired, None, Owner::ThisCluster) => {
            return plan_unused(zone, name, claim, found, own_addresses);
        }
        (Claim::Unused | Claim::Expired, _, _) => return Plan { name, edits: Vec::new(), result: None },
        (_, Some(successor), _) => Some(format!("cluster {successor} has replaced this one")),
        (_, None, Owner::ThisCluster) => (!zone.keeps(&name) && has_moved(settings, found, own_addresses))
            .then(|| "its records were pointed elsewhere while wharf did not keep them".to_owned()),
        (_, None, Owner::Alias(target)) if zone.status.names.iter().any(|it| it.name.as_str() == target) => {
            return Plan::new(
                name,
                Vec::new(),
                RecordState::Alias,
                &format!("its CNAME record leads to {target}"),
            );
        }
        (_, None, Owner::Alias(target)) => Some(format!("its CNAME record leads to {target}")),
        (_, None, Owner::OtherCluster(other)) => Some(format!("cluster {other} keeps its records")),
        (_, None, Owner::Person) => Some("it has records that wharf did not create".to_owned()),
        (Claim::Restricted, None, Owner::Nobody) => {
            Some("its namespace is restricted, and has no `domains`".to_owned())
        }
        (Claim::Wanted, None, Owner::Nobody) => {
            foreign_wildcard.map(|(wildcard, _)| format!("the records of {wildcard} answer for it"))
        }
    };
    match obstacle {
        Some(obstacle) => Plan::new(name, Vec::new(), RecordState::Foreign, &obstacle),
        None if hosts::addresses(&zone.status.hosts).is_empty() => {
            Plan::failed(zone, name, "no host is fit for the records; `wharf proxy dns ls` says why")
        }
        None => Plan::new(name, edits(zone, found), RecordState::Kept, ""),
    }
}

/// Whether a name has the mark of this very cluster, but only addresses of others.
fn has_moved(settings: &ZoneSettings, found: &Found, own_addresses: &BTreeSet<IpAddr>) -> bool {
    let addresses = BTreeSet::from_iter(found.records.iter().filter_map(Record::address));
    found.records.iter().filter_map(Record::mark).all(|(owner, _)| owner == settings.owner)
        && !addresses.is_empty()
        && addresses.is_disjoint(own_addresses)
}

fn plan_unused(
    zone: &KeptZone,
    name: HostName,
    claim: Claim,
    found: &Found,
    own_addresses: &BTreeSet<IpAddr>,
) -> Plan {
    let (marks, others): (Vec<Record>, Vec<Record>) =
        found.records.iter().cloned().partition(|it| it.mark().is_some());
    let addresses = Vec::from_iter(others.into_iter().filter(|it| it.address().is_some()));
    let is_of_host = |record: &Record| record.address().is_some_and(|it| own_addresses.contains(&it));
    let removed = if addresses.is_empty() || !addresses.iter().all(is_of_host) {
        // The site has moved away, and a person has changed its records.
        marks
    } else if claim == Claim::Expired && !addresses.iter().any(|it| it.is_proxied) {
        [addresses, marks].concat()
    } else {
        // Proxied records stay, because new ones would expose the hosts when the route returns.
        let has_hosts = !hosts::addresses(&zone.status.hosts).is_empty();
        let edits = if has_hosts { edits(zone, found) } else { Vec::new() };
        return Plan::new(name, edits, RecordState::Unused, "no route has this name");
    };
    Plan { name, edits: removed.into_iter().map(Edit::Remove).collect(), result: None }
}

/// Returns the edits after which a name has the mark of this cluster and the addresses of the listed hosts.
fn edits(zone: &KeptZone, Found { records, wildcard }: &Found) -> Vec<Edit> {
    let ZoneSettings { owner, predecessor, ttl_seconds, .. } = zone.settings;
    let replaces = predecessor.map(|id| format!(" replaces={id}")).unwrap_or_default();
    let mark = Data::Text(format!("wharf cluster={owner}{replaces}"));
    let wanted = hosts::addresses(&zone.status.hosts);
    let is_proxied = records.iter().chain(wildcard.iter().flat_map(|(_, all)| all)).any(|it| it.is_proxied);
    let add = |data: Data, is_proxied| {
        let is_missing = records.iter().all(|it| it.data != data);
        is_missing.then_some(Edit::Add(Record { data, ttl_seconds, is_proxied, id: String::new() }))
    };
    let mut edits = Vec::from_iter(add(mark.clone(), false));
    // No address can be added beside a CNAME record.
    let obstacles = records
        .iter()
        .filter(|it| matches!(it.data, Data::Alias(_)) || it.mark().is_some() && it.data != mark);
    edits.extend(obstacles.cloned().map(Edit::Remove));
    let first_address = edits.len();
    edits.extend(wanted.iter().filter_map(|address| add(Data::Address(*address), is_proxied)));
    edits.extend(records.iter().filter_map(|record| match wanted.contains(&record.address()?) {
        true if record.is_proxied || record.ttl_seconds == ttl_seconds => None,
        true => Some(Edit::SetTtl(Record { ttl_seconds, ..record.clone() })),
        false => Some(Edit::Remove(record.clone())),
    }));
    // A full zone refuses additions, which must not keep a lost host in the records. So a removal precedes them if another
    // address of its family stays.
    let staying = Vec::from_iter(records.iter().filter_map(Record::address).filter(|it| wanted.contains(it)));
    let has_substitute = |old: IpAddr| staying.iter().any(|it| it.is_ipv4() == old.is_ipv4());
    edits[first_address..].sort_by_key(|edit| match edit {
        Edit::Remove(record) => !record.address().is_some_and(has_substitute),
        Edit::Add(_) | Edit::SetTtl(_) => true,
    });
    edits
}

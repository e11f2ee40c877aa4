//! Decides the A and AAAA records of routes. Pure: `server/src/leader/dns_records.rs` talks to the providers.
//!
//! - [`hosts`]: which hosts are in the records. [`records`]: the edits that bring one name there.
//! - [`Planner`]: which names are due, and the status of the zone. Start reading there.
//!
//! Invariants:
//! - Only names with the mark of this cluster change, unless a user adopts them. The mark is written first.
//! - A name in use never loses all its addresses.
//! - Names whose records may have a lost host never wait for the provider's budget of requests. All other work does.
//! - The hosts and the names are stored before their records change, so another leader continues. Only timers are lost
//!   with a leader, which delays each step and never brings one forward.

pub mod hosts;
pub mod records;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use backoff::Backoff;
use model::{
    ClusterId, HostName, KeptZone, Millis, RecordState, Timestamp, ZoneName, ZoneSettings, ZoneStatus,
};
use store::State;

use crate::{
    hosts::{Host, Roster},
    records::{Claim, Found, Plan},
};

/// The number of TTLs for which a name without a route stays. Resolvers remember a missing name for long, which would
/// outlast a `wharf down` and `wharf up`.
const UNUSED_TTLS: u64 = 60;
/// The time in which a change reaches all name servers of a zone.
const SPREAD: Millis = Millis::from_secs(5);

/// The memory of one leader about one zone. A round calls its four methods in their order.
#[derive(Debug, Default)]
pub struct Planner {
    roster: Roster,
    names: BTreeMap<HostName, Memory>,
    generation: u64,
    /// Since when all own names have the addresses of the listed hosts.
    current_since: Option<Timestamp>,
    /// A cluster whose mark says that it has replaced this one.
    successor: Option<ClusterId>,
    /// The present and earlier addresses of the hosts.
    own_addresses: BTreeSet<IpAddr>,
}

#[derive(Debug)]
struct Memory {
    claim: Claim,
    since: Timestamp,
    due_at: Timestamp,
    is_current: bool,
    /// The number of failures in a row since the hosts or the settings have changed.
    failures: u32,
    /// The target of its CNAME record at the last reading.
    alias: Option<String>,
}

/// Returns the names that are to have records in a zone.
pub fn claims(state: &State, settings: &ZoneSettings) -> BTreeMap<HostName, Claim> {
    let routed = state.routes().map(|(key, route)| {
        let is_restricted = state.grants_in(&key.namespace).is_some() || state.is_used_by_ci(&key.namespace);
        let has_domains = state.settings_of(&key.namespace).is_some_and(|it| it.domains.is_some());
        (route.host, if is_restricted && !has_domains { Claim::Restricted } else { Claim::Wanted })
    });
    let all = routed.chain(settings.names.iter().map(|name| (name.clone(), Claim::Wanted)));
    let access = &state.routing().settings().acme;
    all.filter(|(name, _)| access.zone_of(name.as_str()).is_some_and(|it| it.name == settings.zone)).collect()
}

impl Planner {
    /// Returns the status to store before any record changes.
    pub fn observe(
        &mut self,
        zone: &KeptZone,
        hosts: Vec<Host>,
        claims: &BTreeMap<HostName, Claim>,
        now: Timestamp,
    ) -> ZoneStatus {
        let ttl = Millis::from_secs(zone.settings.ttl_seconds.into());
        let have_caches_expired = self.current_since.is_some_and(|since| now.since(since) >= ttl + SPREAD);
        let mut status = zone.status.clone();
        status.hosts = self.roster.update(&zone.status.hosts, hosts, have_caches_expired, now);
        self.own_addresses.extend(zone.status.hosts.iter().chain(&status.hosts).flat_map(|it| &it.addresses));
        let known = BTreeSet::from_iter(zone.status.names.iter().map(|it| &it.name));
        let new = claims.keys().filter(|name| !known.contains(name)).map(|name| ZoneName {
            name: name.clone(),
            state: RecordState::Pending,
            is_own: false,
            detail: String::new(),
        });
        status.names.extend(new.take(KeptZone::MAX_NAMES.saturating_sub(known.len())));
        status.names.sort_by(|one, other| one.name.cmp(&other.name));

        if self.generation != zone.settings.generation {
            (self.generation, self.successor) = (zone.settings.generation, None);
            self.outdate_all(now);
        } else if hosts::addresses(&status.hosts) != hosts::addresses(&zone.status.hosts) {
            self.outdate_all(now);
        }
        let aliases = claims.keys().filter_map(|name| self.names.get(name)?.alias.clone());
        let targets = BTreeSet::from_iter(aliases);
        for ZoneName { name, .. } in &status.names {
            let claim = claims.get(name).copied().unwrap_or_else(|| match self.names.get(name) {
                _ if targets.contains(name.as_str()) => Claim::Unused,
                Some(Memory { claim: Claim::Expired, .. }) => Claim::Expired,
                Some(Memory { claim: Claim::Unused, since, .. })
                    if now.since(*since).0 >= UNUSED_TTLS * ttl.0 =>
                {
                    Claim::Expired
                }
                Some(_) | None => Claim::Unused,
            });
            if self.names.get(name).is_none_or(|memory| memory.claim != claim) {
                self.names.insert(
                    name.clone(),
                    Memory { claim, since: now, due_at: now, is_current: false, failures: 0, alias: None },
                );
            }
        }
        status
    }

    /// Returns the names to read from the provider: all urgent ones, and up to `spare` others. Those that have failed
    /// least come first.
    pub fn due(&self, zone: &KeptZone, spare: usize, now: Timestamp) -> Vec<HostName> {
        if self.awaits_first_host(zone) {
            return Vec::new();
        }
        let (mut urgent, mut others) = (Vec::new(), Vec::new());
        for ZoneName { name, is_own, .. } in &zone.status.names {
            let Some(memory) = self.names.get(name).filter(|it| it.due_at <= now) else { continue };
            if (*is_own && !memory.is_current) || is_adopted(zone, name) {
                urgent.push(name.clone());
            } else {
                others.push((memory.failures, memory.due_at, name));
            }
        }
        others.sort();
        urgent.extend(others.into_iter().take(spare).map(|(_, _, name)| name.clone()));
        urgent
    }

    /// Plans all names together, because the mark of a successor on one of them stops the edits of all.
    pub fn plan(
        &mut self,
        zone: &KeptZone,
        read: Vec<(HostName, Result<Found, String>)>,
        now: Timestamp,
    ) -> Vec<Plan> {
        let others = read
            .iter()
            .filter(|(name, _)| !is_adopted(zone, name))
            .filter_map(|(_, found)| found.as_ref().ok());
        let successor = others.filter_map(|found| records::successor(&zone.settings, found)).next();
        if self.successor.is_none() && successor.is_some() {
            self.successor = successor;
            self.outdate_all(now);
        }
        for (name, found) in &read {
            if let (Some(memory), Ok(found)) = (self.names.get_mut(name), found) {
                memory.alias = records::alias(&found.records).map(str::to_owned);
            }
        }
        let plan = |(name, found): (HostName, Result<Found, String>)| {
            let claim = if is_adopted(zone, &name) { Claim::Adopted } else { self.names.get(&name)?.claim };
            Some(match found {
                Ok(found) => records::plan(zone, name, claim, &found, self.successor, &self.own_addresses),
                Err(_) if claim == Claim::Unused && !zone.keeps(&name) => {
                    Plan { name, edits: Vec::new(), result: None }
                }
                Err(reason) => Plan::failed(zone, name, &reason),
            })
        };
        read.into_iter().filter_map(plan).collect()
    }

    /// Returns the status after the plans were executed. [`Plan::failed`] replaces those whose edits have failed.
    pub fn finish(&mut self, zone: &KeptZone, done: Vec<Plan>, now: Timestamp) -> ZoneStatus {
        let mut status = zone.status.clone();
        for Plan { name, result, .. } in done {
            status.names.retain(|it| it.name != name);
            let (Some(result), Some(memory)) = (result, self.names.get_mut(&name)) else {
                self.names.remove(&name);
                continue;
            };
            memory.is_current = result.state != RecordState::Failed;
            memory.failures = if memory.is_current { 0 } else { memory.failures.saturating_add(1) };
            memory.due_at = now + pause_after(&result, memory.failures);
            status.names.push(result);
        }
        status.names.sort_by(|one, other| one.name.cmp(&other.name));
        let may_be_outdated = |it: &ZoneName| {
            (it.is_own || it.state == RecordState::Pending)
                && !self.names.get(&it.name).is_some_and(|it| it.is_current)
        };
        self.current_since =
            (!status.names.iter().any(may_be_outdated)).then(|| self.current_since.unwrap_or(now));
        if !self.awaits_first_host(zone) {
            status.generation = zone.settings.generation;
        }
        status
    }

    fn awaits_first_host(&self, zone: &KeptZone) -> bool {
        self.roster.has_doubts && hosts::addresses(&zone.status.hosts).is_empty()
    }

    fn outdate_all(&mut self, now: Timestamp) {
        self.current_since = None;
        for memory in self.names.values_mut() {
            (memory.due_at, memory.is_current, memory.failures) = (now, false, 0);
        }
    }
}

/// Whether a user has just asked to replace the records of a name. That request lasts for one round.
fn is_adopted(KeptZone { settings, status }: &KeptZone, name: &HostName) -> bool {
    status.generation != settings.generation && settings.adopted.contains(name)
}

/// Returns the time until a name is read again. Cloudflare allows 1,200 requests in five minutes, and a read takes two.
fn pause_after(result: &ZoneName, failures: u32) -> Millis {
    match result.state {
        RecordState::Failed => {
            Millis::from(Backoff::from_secs(10, if result.is_own { 60 } else { 300 }).pause_after(failures))
        }
        RecordState::Pending => Millis::from_secs(10),
        RecordState::Foreign => Millis::from_secs(120),
        RecordState::Kept | RecordState::Unused | RecordState::Alias => Millis::from_secs(600),
    }
}

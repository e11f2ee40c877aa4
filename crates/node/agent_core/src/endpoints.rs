//! The replicas of each service, and the choice of those that get new connections.
//!
//! The choice has three steps. Nodes that do not answer this host are avoided, unless no other replica is available.
//! A canary or blue-green rollout divides the rest between two revisions. Within each revision, `preferLocal` then
//! keeps only the replicas of this node, if there are any: the preference never changes the share of a revision.
//!
//! With `serveUnready`, running replicas take the place of ready ones while there are none. The proxy then uses only the
//! slow ones, because a rush of visitors makes all checks time out. Replicas with a check for the primary have no
//! such fallbacks ([`primary`]).

mod primary;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use model::{
    Directory, ListedReplica, ListedService, NodeId, ObservedIpv6, Phase, ReplicaRole, RevisionNumber,
    ServiceKey, Slot, Split,
};
use subnet::Share;

use crate::record::Record;
use primary::choose_primaries;
pub(crate) use primary::demote_unlisted;

pub(super) type Services = BTreeMap<ServiceKey, ServiceEndpoints>;

/// A replica of this node, as far as it matters for connections.
pub(super) struct OwnReplica<'a> {
    pub(super) record: &'a Record,
    /// `None` until the sandbox is confirmed.
    pub(super) address: Option<Ipv4Addr>,
    pub(super) ipv6: Option<ObservedIpv6>,
    pub(super) fallback: Option<model::Fallback>,
}

/// A service with its replicas on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceEndpoints {
    /// The virtual address and the ports of the service.
    pub listed: Arc<ListedService>,
    /// The ready replicas. A rollout can have two in one slot for a while.
    pub slots: BTreeMap<Slot, BTreeSet<Ipv4Addr>>,
    /// The revision of each ready replica, including those without a share of the traffic.
    pub revisions: BTreeMap<Ipv4Addr, RevisionNumber>,
    /// The replicas that are not ready yet, and those with a check for the primary.
    pub starting: BTreeMap<Slot, BTreeSet<Ipv4Addr>>,
    /// The revision of each replica that gets connections although it is not ready.
    pub unready: BTreeMap<Ipv4Addr, RevisionNumber>,
    /// The same for requests. See [`model::ServiceSpec::is_last_resort`].
    pub last_resorts: BTreeMap<Ipv4Addr, RevisionNumber>,
    /// The replicas that others reach by name over IPv6. Empty unless the service is dual-stack.
    pub with_ipv6: BTreeSet<Ipv4Addr>,
    /// The replicas of this node, if the service prefers them.
    pub preferred: BTreeSet<Ipv4Addr>,
    /// The replicas whose connections come from the virtual address, including those that start or stop.
    pub represented: BTreeSet<Ipv4Addr>,
    /// The replicas that are not the primary, so that connections to them through the service have to end.
    pub demoted: BTreeSet<Ipv4Addr>,
    /// The primary, unless replicas without the check serve beside it.
    pub sole_primary: Option<Ipv4Addr>,
}

impl ServiceEndpoints {
    /// Returns the replicas behind the virtual address, among those that `accepts` selects.
    pub fn backends(&self, accepts: impl Fn(&Ipv4Addr) -> bool) -> Vec<Ipv4Addr> {
        let serving = if self.unready.is_empty() { &self.revisions } else { &self.unready };
        let groups = self.groups(serving, accepts).into_iter();
        groups.flat_map(|group| preferring(group, |address| self.preferred.contains(address))).collect()
    }

    /// Returns the ready replicas whose revisions have a share of the traffic.
    pub fn released(&self) -> BTreeSet<Ipv4Addr> {
        self.groups(&self.revisions, |_| true).into_iter().flatten().collect()
    }

    /// Returns the share of the new revision, while a rollout divides the connections.
    pub fn share(&self) -> Option<Share> {
        let Split { new, percent, .. } =
            self.listed.split.filter(|split| (1..100).contains(&split.percent))?;
        let of_new = self.revisions.iter().filter(|(_, revision)| **revision == new);
        Some(Share { percent, addresses: of_new.map(|(address, _)| *address).collect() })
    }

    /// Returns the ready replicas and the last resorts for the proxy, which applies the split itself: of each revision the
    /// preferred ones, or else all.
    pub fn proxied(&self) -> BTreeMap<Ipv4Addr, RevisionNumber> {
        let mut proxied = self.revisions.clone();
        proxied.extend(&self.last_resorts);
        let local: BTreeSet<_> = self.preferred.iter().filter_map(|own| proxied.get(own)).copied().collect();
        proxied.retain(|address, revision| self.preferred.contains(address) || !local.contains(revision));
        proxied
    }

    fn groups(
        &self,
        replicas: &BTreeMap<Ipv4Addr, RevisionNumber>,
        accepts: impl Fn(&Ipv4Addr) -> bool,
    ) -> Vec<Vec<Ipv4Addr>> {
        let accepted = replicas.iter().filter(|(address, _)| accepts(address));
        groups(self.listed.split, accepted.map(|(address, revision)| (*revision, *address)))
    }
}

/// Divides ready replicas into the groups that get connections. No group is empty.
pub(super) fn groups<T>(
    split: Option<Split>,
    ready: impl Iterator<Item = (RevisionNumber, T)>,
) -> Vec<Vec<T>> {
    let Some(split) = split else {
        let all: Vec<T> = ready.map(|(_, replica)| replica).collect();
        return if all.is_empty() { Vec::new() } else { vec![all] };
    };
    split.groups(ready).into_iter().map(|(_, group)| group).collect()
}

/// Returns the preferred replicas of a group, or all if it has none.
pub(super) fn preferring<T>(group: Vec<T>, is_preferred: impl Fn(&T) -> bool) -> Vec<T> {
    let (preferred, others): (Vec<_>, _) = group.into_iter().partition(is_preferred);
    if preferred.is_empty() { others } else { preferred }
}

/// Returns all services with their replicas. Ready replicas of unreachable nodes are only used if a service has no
/// others that get connections.
pub(super) fn services<'a>(
    replicas: impl Iterator<Item = &'a OwnReplica<'a>>,
    directory: &Directory,
    unreachable: &BTreeSet<NodeId>,
) -> Services {
    let listed = |(key, listed): (&ServiceKey, &Arc<ListedService>)| {
        (key.clone(), ServiceEndpoints { listed: Arc::clone(listed), ..ServiceEndpoints::default() })
    };
    let mut services: Services = directory.services().iter().map(listed).collect();
    let mut own = Vec::new();
    for replica in replicas
        .filter(|replica| replica.record.phase < Phase::Stopping && !replica.record.carried_out.stops())
    {
        if let Some(address) = replica.address {
            let assignment = &replica.record.assignment;
            let settings = replica.fallback.zip(directory.services().get(&assignment.service));
            let listed = ListedReplica {
                service: assignment.service.clone(),
                slot: assignment.slot,
                address,
                is_ready: replica.record.ready_since.is_some(),
                is_last_resort: settings.is_some_and(|(it, of)| it.is_used(of.serve_unready, of.fail_open)),
                role: replica.record.role(),
                has_ipv6: replica.ipv6.is_some(),
                revision: replica.record.listed_revision,
            };
            let endpoints = add_replica(&mut services, &listed);
            if endpoints.listed.prefer_local {
                endpoints.preferred.insert(address);
            }
            if replica.record.phase < Phase::Running {
                endpoints.unready.remove(&address);
            }
            own.push(listed);
        }
    }
    let elsewhere = directory.nodes().iter().filter(|(_, listing)| listing.subnet.is_some());
    let (silent, answering): (Vec<_>, Vec<_>) = elsewhere.partition(|(node, _)| unreachable.contains(node));
    let answering = answering.iter().flat_map(|(_, listing)| &listing.replicas);
    let silent = silent.iter().flat_map(|(_, listing)| &listing.replicas);
    for replica in answering.clone() {
        add_replica(&mut services, replica);
    }
    choose_primaries(&mut services, own.iter().chain(answering), silent.clone());
    let is_served = |service: &ServiceKey| services.get(service).is_some_and(|of| !of.released().is_empty());
    let unchecked = silent.filter(|replica| replica.role == ReplicaRole::Unchecked);
    let fallback: Vec<_> =
        unchecked.filter(|replica| replica.is_ready && !is_served(&replica.service)).collect();
    for replica in fallback {
        add_replica(&mut services, replica);
    }
    for service in services.values_mut() {
        let has_unready = !service.unready.is_empty() || !service.last_resorts.is_empty();
        if has_unready && !service.released().is_empty() {
            service.unready.clear();
            service.last_resorts.clear();
        }
        service.hold_without_primary();
    }
    services
}

/// Fills in [`ServiceEndpoints::represented`].
pub(super) fn add_represented(services: &mut Services, replicas: &[OwnReplica<'_>], directory: &Directory) {
    for (service, address) in own_members(replicas.iter()).chain(listed_members(directory)) {
        if let Some(endpoints) = services.get_mut(service).filter(|of| of.listed.calls_from_virtual_address) {
            endpoints.represented.insert(address);
        }
    }
}

/// Returns the service and the address of each replica of this node that may have connections.
pub(super) fn own_members<'a>(
    replicas: impl Iterator<Item = &'a OwnReplica<'a>>,
) -> impl Iterator<Item = (&'a ServiceKey, Ipv4Addr)> {
    let present = replicas.filter(|replica| replica.record.phase < Phase::Removed);
    present.filter_map(|replica| Some((&replica.record.assignment.service, replica.address?)))
}

/// Returns the service and the address of each replica of the other nodes.
pub(super) fn listed_members(directory: &Directory) -> impl Iterator<Item = (&ServiceKey, Ipv4Addr)> {
    directory.nodes().values().flat_map(|node| {
        let replicas = node.replicas.iter().map(|replica| (&replica.service, replica.address));
        replicas.chain(node.callers.iter().flatten().map(|caller| (&caller.service, caller.address)))
    })
}

/// Adds a replica to its service, and returns the service.
fn add_replica<'a>(services: &'a mut Services, replica: &ListedReplica) -> &'a mut ServiceEndpoints {
    // The directory may not have the service yet.
    let endpoints = services.entry(replica.service.clone()).or_default();
    let is_unchecked = replica.role == ReplicaRole::Unchecked;
    let serves = replica.is_ready && is_unchecked;
    let slots = if serves { &mut endpoints.slots } else { &mut endpoints.starting };
    slots.entry(replica.slot).or_default().insert(replica.address);
    let listed = &endpoints.listed;
    if serves {
        endpoints.revisions.insert(replica.address, replica.revision);
    } else if is_unchecked {
        if listed.serve_unready && (!listed.holds || listed.admits_peers || replica.is_last_resort) {
            endpoints.unready.insert(replica.address, replica.revision);
        }
        if replica.is_last_resort && (listed.serve_unready || listed.fail_open) {
            endpoints.last_resorts.insert(replica.address, replica.revision);
        }
    }
    if replica.has_ipv6 && endpoints.listed.dual_stack {
        endpoints.with_ipv6.insert(replica.address);
    }
    endpoints
}

//! Computes the published ports of this host and the services of the cluster, with the ready replicas behind each. The
//! same order contains the network policies ([`super::policies`]).
//!
//! The core knows the readiness of its own replicas directly. Replicas on other nodes come from the directory, which
//! the agent also stores on disk, so that ports keep working without a leader. New connections avoid nodes that do not
//! answer this host, unless no other replica is available. With `preferLocal`, they avoid all other nodes while this one
//! has a ready replica.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
};

use model::{
    Assignment, Directory, DirectoryUpdate, ListedReplica, ListedService, NodeId, ObservedIpv6, Phase,
    Protocol, ServiceKey, SessionAffinity, Timestamp, reserved_ports,
};

use network::Policies;

use super::{
    Action, Published, ServiceEndpoints,
    policies::policies,
    replica::{Drain, Registration, Replica},
    stopping::BALANCER_TIMEOUT,
};

#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// The last ordered ports and services. `None` before the first order, which replaces those of an earlier agent.
    ordered: Option<Order>,
    serial: u64,
    /// The highest serial number that is in effect.
    confirmed: u64,
    /// The other nodes and their endpoints.
    directory: Arc<Directory>,
    /// Nodes that do not answer this host.
    unreachable: BTreeSet<NodeId>,
    /// Whether `directory` or `unreachable` changed since the last order.
    has_changes: bool,
    /// The directory versions to confirm to the control plane when their orders are in effect, oldest first.
    pending_versions: VecDeque<PendingVersion>,
}

#[derive(Clone, Debug, PartialEq)]
struct Order {
    ports: Vec<Published>,
    services: Arc<Services>,
    policies: Option<Arc<Policies>>,
}

#[derive(Clone, Copy, Debug)]
struct PendingVersion {
    version: u64,
    serial: u64,
}

impl Balancer {
    /// Returns an order if the ports or the directory changed since the last one.
    pub(super) fn update<'a>(
        &mut self,
        replicas: impl Iterator<Item = &'a Replica> + Clone,
    ) -> Option<Action> {
        // Attempts of runs are only callers.
        let serving = replicas.clone().filter(|replica| !replica.is_attempt());
        let ports = published(serving.clone(), &self.directory, &self.unreachable);
        let services = Arc::new(services(serving, &self.directory, &self.unreachable));
        let policies = policies(replicas, &self.directory).map(Arc::new);
        let wanted = Order { ports, services, policies };
        if self.ordered.as_ref() == Some(&wanted) && !self.has_changes {
            return None;
        }
        self.serial += 1;
        if std::mem::take(&mut self.has_changes) {
            let serial = self.serial;
            let pending = self.directory.version().map(|version| PendingVersion { version, serial });
            self.pending_versions.extend(pending);
        }
        self.ordered = Some(wanted.clone());
        let (Order { ports, services, policies }, directory) = (wanted, Arc::clone(&self.directory));
        Some(Action::Balance { serial: self.serial, ports, services, directory, policies })
    }

    /// Whether the last order includes all known changes.
    pub(super) fn is_current(&self) -> bool {
        self.ordered.is_some() && !self.has_changes
    }

    pub(super) fn restore_directory(&mut self, directory: Directory) {
        self.directory = Arc::new(directory);
        self.has_changes = true;
    }

    pub(super) fn set_unreachable(&mut self, unreachable: BTreeSet<NodeId>) {
        self.has_changes |= self.unreachable != unreachable;
        self.unreachable = unreachable;
    }

    /// Applies a directory update. Returns false if it does not follow the known version; the caller then opens a new
    /// session. Further updates of the same gap return true.
    pub(super) fn update_directory(&mut self, update: DirectoryUpdate) -> bool {
        let could_follow = self.directory.version().is_some();
        let follows = Arc::make_mut(&mut self.directory).apply(update);
        self.has_changes |= follows;
        follows || !could_follow
    }

    /// Marks an order as being in effect. Returns the directory version that came into effect with it, if any.
    pub(super) fn confirmed(&mut self, serial: u64) -> Option<u64> {
        self.confirmed = self.confirmed.max(serial);
        let count = self.pending_versions.iter().take_while(|pending| pending.serial <= serial).count();
        self.pending_versions.drain(..count).next_back().map(|pending| pending.version)
    }

    /// Notes that the last order includes a replica that serves.
    pub(super) fn order_registration(&self, replica: &mut Replica) {
        let balance_state = replica.balance_state();
        match replica.registration {
            _ if !balance_state.serves => replica.registration = Registration::Absent,
            Registration::Absent => {
                replica.registration = Registration::Ordered { serial: self.serial };
                replica.registration_confirmed(self.confirmed);
            }
            Registration::Ordered { .. } | Registration::Active => {}
        }
    }

    /// Notes that the last order excludes a replica that requested a drain.
    pub(super) fn order_removal(&self, replica: &mut Replica, now: Timestamp) {
        if replica.drain == Drain::Requested {
            replica.drain = Drain::Ordered { serial: self.serial, deadline: now + BALANCER_TIMEOUT };
            replica.removal_confirmed(now, self.confirmed);
        }
    }
}

/// The replicas behind each published port, and whether they accept IPv6 connections.
type Ports = BTreeMap<(u16, Protocol), BTreeMap<SocketAddrV4, bool>>;

fn published<'a>(
    replicas: impl Iterator<Item = &'a Replica> + Clone,
    directory: &Directory,
    unreachable: &BTreeSet<NodeId>,
) -> Vec<Published> {
    let (mut ports, mut fallback, mut preferred) = (Ports::new(), Ports::new(), Ports::new());
    let with_affinity = ports_with_affinity(replicas.clone(), directory);
    let elsewhere = directory.nodes().iter().filter(|(_, listing)| listing.subnet.is_some());
    for (node, listing) in elsewhere {
        let ports = if unreachable.contains(node) { &mut fallback } else { &mut ports };
        for endpoint in listing.endpoints.iter().flatten() {
            let backends = ports.entry((endpoint.published, endpoint.protocol)).or_default();
            backends.insert(endpoint.backend, endpoint.accepts_ipv6);
        }
    }
    for replica in replicas.filter(|replica| replica.record.phase < Phase::Removed) {
        let backend = replica.address().filter(|_| replica.record.ready_since.is_some());
        let ipv6 = replica.ipv6();
        let listed = directory.services().get(&replica.record.assignment.service);
        let is_preferred = backend.is_some() && listed.is_some_and(|listed| listed.prefer_local);
        let ports = if is_preferred { &mut preferred } else { &mut ports };
        for port in &replica.record.assignment.template.ports {
            let Some(publish) = port.publish else { continue };
            let backends = ports.entry((publish, port.protocol)).or_default();
            let accepts_ipv6 =
                ipv6.as_ref().is_some_and(|ipv6| ipv6.ports.contains(&(port.protocol, port.port)));
            backends.extend(backend.map(|address| (SocketAddrV4::new(address, port.port), accepts_ipv6)));
        }
    }
    // Preferred replicas replace all others of their ports.
    ports.extend(preferred);
    // Ports without a reachable replica keep their unreachable ones, because those nodes may answer again at any
    // moment.
    for (port, backends) in fallback {
        let reachable = ports.entry(port).or_default();
        if reachable.is_empty() {
            *reachable = backends;
        }
    }
    // Services that were declared by an older version may publish these ports. Newer versions refuse that.
    ports.retain(|(port, _), _| !reserved_ports::is_reserved(*port));
    let published = |((port, protocol), backends): (_, BTreeMap<_, _>)| Published {
        port,
        protocol,
        accepts_ipv6: !backends.is_empty() && backends.values().all(|accepts_ipv6| *accepts_ipv6),
        backends: backends.into_keys().collect(),
        affinity: match with_affinity.contains(&(port, protocol)) {
            true => SessionAffinity::ClientAddress,
            false => SessionAffinity::None,
        },
    };
    ports.into_iter().map(published).collect()
}

/// Returns the published ports of services that keep clients at their replicas. The replicas tell the service of a
/// port: during a rollout, the replicas of an earlier revision can have ports that the service no longer declares.
fn ports_with_affinity<'a>(
    replicas: impl Iterator<Item = &'a Replica>,
    directory: &Directory,
) -> BTreeSet<(u16, Protocol)> {
    let has_affinity = |service: &ServiceKey| {
        let listed = directory.services().get(service);
        listed.is_some_and(|listed| listed.session_affinity == SessionAffinity::ClientAddress)
    };
    let mut ports = BTreeSet::new();
    for listing in directory.nodes().values() {
        let kept = listing.replicas.iter().filter(|replica| has_affinity(&replica.service));
        let addresses: BTreeSet<Ipv4Addr> = kept.map(|replica| replica.address).collect();
        let endpoints = listing.endpoints.iter().flatten();
        let endpoints = endpoints.filter(|endpoint| addresses.contains(endpoint.backend.ip()));
        ports.extend(endpoints.map(|endpoint| (endpoint.published, endpoint.protocol)));
    }
    for Assignment { template, .. } in
        replicas.map(|replica| &replica.record.assignment).filter(|it| has_affinity(&it.service))
    {
        ports.extend(template.ports.iter().filter_map(|port| Some((port.publish?, port.protocol))));
    }
    ports
}

type Services = BTreeMap<ServiceKey, ServiceEndpoints>;

/// Returns all services with their replicas. Ready replicas of unreachable nodes are only used if a service has no
/// others.
fn services<'a>(
    replicas: impl Iterator<Item = &'a Replica>,
    directory: &Directory,
    unreachable: &BTreeSet<NodeId>,
) -> Services {
    let listed = |(key, listed): (&ServiceKey, &Arc<ListedService>)| {
        (key.clone(), ServiceEndpoints { listed: Arc::clone(listed), ..ServiceEndpoints::default() })
    };
    let mut services: Services = directory.services().iter().map(listed).collect();
    for replica in replicas.filter(|replica| replica.record.phase < Phase::Stopping) {
        if let Some(address) = replica.address() {
            let assignment = &replica.record.assignment;
            let listed = ListedReplica {
                service: assignment.service.clone(),
                slot: assignment.slot,
                address,
                is_ready: replica.record.ready_since.is_some(),
                has_ipv6: replica.ipv6().is_some(),
            };
            let endpoints = add_replica(&mut services, &listed);
            if endpoints.listed.prefer_local {
                endpoints.preferred.insert(address);
            }
        }
    }
    let elsewhere = directory.nodes().iter().filter(|(_, listing)| listing.subnet.is_some());
    let (silent, answering): (Vec<_>, Vec<_>) = elsewhere.partition(|(node, _)| unreachable.contains(node));
    for replica in answering.iter().flat_map(|(_, listing)| &listing.replicas) {
        add_replica(&mut services, replica);
    }
    let is_served = |service: &ServiceKey| services.get(service).is_some_and(|of| !of.slots.is_empty());
    let silent = silent.iter().flat_map(|(_, listing)| &listing.replicas);
    let fallback: Vec<_> =
        silent.filter(|replica| replica.is_ready && !is_served(&replica.service)).collect();
    for replica in fallback {
        add_replica(&mut services, replica);
    }
    services
}

/// Adds a replica to its service, and returns the service.
fn add_replica<'a>(services: &'a mut Services, replica: &ListedReplica) -> &'a mut ServiceEndpoints {
    // The directory may not have the service yet.
    let endpoints = services.entry(replica.service.clone()).or_default();
    let slots = if replica.is_ready { &mut endpoints.slots } else { &mut endpoints.starting };
    slots.entry(replica.slot).or_default().insert(replica.address);
    if replica.has_ipv6 && endpoints.listed.dual_stack {
        endpoints.with_ipv6.insert(replica.address);
    }
    endpoints
}

/// The part of a replica's state that affects the load balancer. The ports are computed again only if it changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BalanceState {
    publishes: bool,
    serves: bool,
    address: Option<Ipv4Addr>,
    ipv6: Option<ObservedIpv6>,
    requests_drain: bool,
}

impl Replica {
    pub(super) fn balance_state(&self) -> BalanceState {
        BalanceState {
            publishes: self.record.phase < Phase::Removed,
            serves: self.record.ready_since.is_some() && self.address().is_some(),
            address: self.address().filter(|_| self.record.phase < Phase::Stopping),
            ipv6: self.ipv6(),
            requests_drain: self.drain == Drain::Requested,
        }
    }

    /// Handles the confirmation of an order. Returns whether the replica has started to receive connections.
    pub(super) fn registration_confirmed(&mut self, serial: u64) -> bool {
        let joins =
            matches!(self.registration, Registration::Ordered { serial: ordered } if ordered <= serial);
        if joins {
            self.registration = Registration::Active;
        }
        joins
    }

    /// Whether the load balancer of this node leads to the replica, if it has ports.
    pub(super) fn is_reachable(&self) -> bool {
        self.registration == Registration::Active || !self.has_ports()
    }

    /// Whether others connect to the replica.
    pub(super) fn has_ports(&self) -> bool {
        !self.record.assignment.template.ports.is_empty() && !self.is_attempt()
    }
}

//! The directory: the list of nodes and endpoints that every agent receives. See [`model::directory`].
//!
//! The leader builds it from committed state (services, nodes, subnets, desired replicas) and from the reports of agents
//! (ready replicas). It is not stored. A new leader lists the endpoints of a node as unknown until the node has reported, and
//! agents keep the ones that they know. A silent node keeps its endpoints until it is down, because other nodes may
//! still reach it. After that, it keeps those without a replacement while its host answers. A leader that does not
//! know their addresses names them in [`DirectoryEntry::kept`].
//!
//! Each change of an entry gets its own version, and a session receives the changes since the version that was sent to
//! it last. An agent without a subnet receives only the entry of its own node, and then connects again.
//!
//! Start at [`Directory`]. `endpoint_draining` delays stops; each other module contributes one part of the entries.

mod endpoint_draining;
mod gaps;
mod impaired;
mod primary;
mod sleep;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddrV4},
    ops::RangeInclusive,
    sync::Arc,
};

use model::{
    AllowRule, Desired, DirectoryEntry, DirectoryUpdate, Endpoint, KeptReplica, ListedCaller, ListedProxies,
    ListedReplica, ListedRule, ListedService, ListedServices, ListedSource, Mode, Node, NodeEncryption,
    NodeId, Port, ReleaseState, Replica, ReplicaId, ReplicaRole, RevisionNumber, RolloutPhase, Service,
    ServiceKey, ServiceSpec, Split, Timestamp,
};

use crate::{Codec, Effect, Manager, SessionId, requests::routes};
use endpoint_draining::EndpointDraining;
use gaps::Gaps;
use impaired::impaired_nodes;

/// The low bits of a version count the changes of one term; the high bits are the term.
const CHANGE_BITS: u32 = 32;

#[derive(Debug, Default)]
pub(crate) struct Directory {
    version: u64,
    listings: BTreeMap<NodeId, Arc<DirectoryEntry>>,
    changed_nodes: ChangeLog<NodeId>,
    services: ListedServices,
    changed_services: ChangeLog<ServiceKey>,
    /// The jobs that run a command for a service, with that service: [`Service::RUN_OF`].
    runs_of: BTreeMap<ServiceKey, ServiceKey>,
    /// [`store::State::unfinished_releases`] of the services that have any.
    unfinished: BTreeMap<ServiceKey, RangeInclusive<u64>>,
    /// The namespaces with services that can sleep.
    activities: BTreeMap<model::Name, sleep::Activity>,
    proxies: Arc<ListedProxies>,
    /// The version in which `proxies` changed last.
    proxies_version: u64,
    pub(crate) gaps: Gaps,
    /// The encryption of a node changes when all nodes have a session.
    awaits_nodes: bool,
    /// The nodes whose kept replicas may expire without an event, because no other node reports tests.
    untested: BTreeSet<NodeId>,
    /// Nodes and services whose entry may be out of date.
    dirty: BTreeSet<NodeId>,
    dirty_services: BTreeSet<ServiceKey>,
    /// A session may not have received the newest version.
    is_update_due: bool,
    /// Sessions of agents that ask for a subnet.
    subnet_requests: BTreeMap<SessionId, SubnetRequest>,
    pub(crate) draining: EndpointDraining,
}

/// The version in which each key changed last. Removed keys remain.
#[derive(Debug)]
struct ChangeLog<K> {
    versions: BTreeMap<K, u64>,
    /// The inverse map.
    keys: BTreeMap<u64, K>,
}

impl<K> Default for ChangeLog<K> {
    fn default() -> ChangeLog<K> {
        ChangeLog { versions: BTreeMap::new(), keys: BTreeMap::new() }
    }
}

impl<K: Clone + Ord> ChangeLog<K> {
    fn record(&mut self, key: K, version: u64) {
        if let Some(before) = self.versions.insert(key.clone(), version) {
            self.keys.remove(&before);
        }
        self.keys.insert(version, key);
    }

    fn since(&self, version: u64) -> impl Iterator<Item = &K> {
        self.keys.range(version + 1..).map(|(_, key)| key)
    }
}

#[derive(Debug)]
struct SubnetRequest {
    node: NodeId,
    /// The node's entry as last sent.
    sent: Option<Arc<DirectoryEntry>>,
}

impl Directory {
    pub(crate) fn mark_dirty(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.dirty.extend(nodes);
    }

    pub(crate) fn mark_services_dirty(&mut self, services: impl IntoIterator<Item = ServiceKey>) {
        self.dirty_services.extend(services);
    }

    /// Starts the versions of a term above those of all earlier ones, so that a late confirmation of an earlier
    /// leader's version is never taken for one of this leader. Entries from the time as a follower may be of
    /// objects that no longer exist.
    pub(crate) fn start_term(&mut self, term: u64) {
        self.version = term << CHANGE_BITS;
        self.dirty.extend(self.listings.keys());
        self.dirty_services.extend(self.services.keys().cloned());
    }

    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.draining.next_wake().into_iter().chain(self.gaps.next_wake()).min()
    }

    /// Returns the version in which the entry of a node changed last.
    pub(crate) fn last_change(&self, node: NodeId) -> u64 {
        self.changed_nodes.versions.get(&node).copied().unwrap_or_default()
    }

    /// Sends the directory to sessions that have not received it, in this step.
    pub(crate) fn request_update(&mut self) {
        self.is_update_due = true;
    }

    /// Replaces the entry of a node. Returns whether the node's subnet changed, so that its old addresses may belong
    /// to another node now.
    fn put(&mut self, node: NodeId, listing: Option<Arc<DirectoryEntry>>) -> bool {
        let before = match &listing {
            Some(listing) => self.listings.insert(node, Arc::clone(listing)),
            None => self.listings.remove(&node),
        };
        if before == listing {
            return false;
        }
        let none = BTreeSet::new();
        let [old, new] = [&before, &listing].map(|one| one.as_ref().map_or(&none, |one| &one.replicas));
        // Their last ready replica may have gone, or their first one arrived.
        self.dirty_services.extend(old.symmetric_difference(new).map(|replica| replica.service.clone()));
        let subnet = |listing: Option<Arc<DirectoryEntry>>| listing.and_then(|listing| listing.subnet);
        let has_moved = before.is_some() && subnet(before) != subnet(listing);
        self.version += 1;
        self.changed_nodes.record(node, self.version);
        self.is_update_due = true;
        has_moved
    }

    fn put_service(&mut self, key: ServiceKey, listed: Option<Arc<ListedService>>) {
        let before = match &listed {
            Some(listed) => self.services.insert(key.clone(), Arc::clone(listed)),
            None => self.services.remove(&key),
        };
        let [was, is] = [&before, &listed].map(|it| it.as_ref().map_or(&[][..], |it| &it.networks));
        if was != is {
            // Their rules list the members of their networks.
            let members = self.services.iter().filter(|(_, other)| !other.networks.is_empty());
            self.dirty_services.extend(members.map(|(key, _)| key.clone()));
        }
        if before != listed {
            self.version += 1;
            self.changed_services.record(key, self.version);
            self.is_update_due = true;
        }
    }

    /// Records the service for which a job runs. The rules of all services can name that one.
    fn put_run_of(&mut self, job: &ServiceKey, service: Option<ServiceKey>) {
        let before = match service.clone() {
            Some(service) => self.runs_of.insert(job.clone(), service),
            None => self.runs_of.remove(job),
        };
        if before != service {
            self.dirty_services.extend(self.services.keys().cloned());
        }
    }

    fn put_proxies(&mut self, proxies: ListedProxies) {
        if *self.proxies != proxies {
            self.version += 1;
            (self.proxies, self.proxies_version) = (Arc::new(proxies), self.version);
            self.is_update_due = true;
        }
    }

    /// Returns the changes since a version, or the whole directory if nothing was sent yet.
    fn update_since(&self, sent: Option<u64>) -> DirectoryUpdate {
        let version = self.version;
        let Some(follows) = sent else {
            let (nodes, services) = (self.listings.clone(), self.services.clone());
            return DirectoryUpdate::Full { version, nodes, services, proxies: Arc::clone(&self.proxies) };
        };
        let mut changed = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for node in self.changed_nodes.since(follows) {
            match self.listings.get(node) {
                Some(listing) => drop(changed.insert(*node, Arc::clone(listing))),
                None => drop(removed.insert(*node)),
            }
        }
        let services = self.changed_services.since(follows);
        let services = services.map(|key| (key.clone(), self.services.get(key).cloned())).collect();
        let proxies = (self.proxies_version > follows).then(|| Arc::clone(&self.proxies));
        DirectoryUpdate::Change { follows, version, changed, removed, services, proxies }
    }
}

impl<C: Codec> Manager<C> {
    pub(crate) fn add_subnet_request(&mut self, session: SessionId, node: NodeId) {
        self.directory.subnet_requests.insert(session, SubnetRequest { node, sent: None });
        self.directory.request_update();
    }

    /// Returns whether the session was one that asks for a subnet.
    pub(crate) fn remove_subnet_request(&mut self, session: SessionId) -> bool {
        self.directory.subnet_requests.remove(&session).is_some()
    }

    /// Clears the directory and closes the sessions that ask for a subnet.
    pub(crate) fn close_directory(&mut self, reason: &str) {
        for session in std::mem::take(&mut self.directory).subnet_requests.into_keys() {
            self.end_session(session, reason.to_owned());
        }
    }

    /// Ends the proxy of a node that was just removed. It gets no further directory, so it would keep its ports and send
    /// requests to outdated addresses. `sent` is the last version that its session has received.
    pub(crate) fn end_proxy(&mut self, session: SessionId, node: NodeId, sent: u64) {
        if self.directory.services.values().all(|listed| listed.routes.is_empty()) {
            return;
        }
        let proxies =
            ListedProxies { except: [node].into(), ..ListedProxies::clone(&self.directory.proxies) };
        let (changed, removed, services) = Default::default();
        let proxies = Some(Arc::new(proxies));
        let update =
            DirectoryUpdate::Change { follows: sent, version: sent, changed, removed, services, proxies };
        self.effects.push(Effect::Directory { session, update: Arc::new(update) });
    }

    /// Updates the entries of all dirty nodes and services.
    pub(crate) fn refresh_directory(&mut self, now: Timestamp) {
        let expired = self.directory.gaps.expire(now);
        self.directory.mark_services_dirty(expired);
        if self.directory.awaits_nodes && !self.may_node_return() {
            self.directory.awaits_nodes = false;
            self.directory.mark_dirty(self.state.nodes().map(|node| node.info.id));
        }
        self.directory.dirty.append(&mut self.directory.untested);
        if self.directory.dirty.is_empty() && self.directory.dirty_services.is_empty() {
            return;
        }
        let mut proxies = routes::listed_proxies(&self.state);
        proxies.impaired = impaired_nodes(&self.state, &self.observed, &self.directory.listings, &proxies);
        self.directory.put_proxies(proxies);
        // Their endpoints depend on the replicas and the tests of the others.
        self.directory
            .mark_dirty(self.state.nodes().filter(|it| it.down_since.is_some()).map(|it| it.info.id));
        while let Some(node) = self.directory.dirty.pop_first() {
            let listing = self.state.node(node).cloned().map(|known| Arc::new(self.listing(now, &known)));
            if self.directory.put(node, listing) {
                self.directory.mark_dirty(self.state.nodes().map(|node| node.info.id));
            }
        }
        if !self.directory.dirty_services.is_empty() {
            // The names of their customers depend on all routes, namespaces and certificates.
            let asking =
                self.state.askers().iter().map(|asker| asker.service.key.clone()).collect::<Vec<_>>();
            let standing_in = self.state.handovers().iter().filter(|it| it.route.ask.is_some());
            self.directory.mark_services_dirty(standing_in.map(|it| it.from.clone()).chain(asking));
        }
        let namespaces =
            BTreeSet::from_iter(self.directory.dirty_services.iter().map(|key| key.namespace.clone()));
        namespaces.iter().for_each(|namespace| self.follow_activity(namespace));
        while let Some(key) = self.directory.dirty_services.pop_first() {
            self.follow_releases(&key);
            self.directory.put_run_of(&key, self.state.service(&key).and_then(|service| service.run_of()));
            let listed =
                self.state.service(&key).cloned().map(|service| Arc::new(self.listed(now, &service)));
            if listed.is_none() {
                self.directory.gaps.close(&key);
                self.observed.change_if(|observed| observed.note_missing_primary(&key, None));
                self.observed.change_if(|observed| observed.note_unready(&key, None));
            }
            self.directory.put_service(key, listed);
        }
    }

    /// Marks the services as dirty whose guards begin or cease to wait for this one.
    fn follow_releases(&mut self, key: &ServiceKey) {
        let now = self.state.service(key).and_then(|service| self.state.unfinished_releases(service));
        let before = self.directory.unfinished.remove(key);
        if before != now {
            let waits = |other: &&Arc<Service>| {
                other.replaced_exposure.is_some() && other.key.namespace == key.namespace
            };
            self.directory
                .mark_services_dirty(self.state.services().filter(waits).map(|other| other.key.clone()));
        }
        self.directory.unfinished.extend(now.map(|releases| (key.clone(), releases)));
    }

    /// Sends the directory to every session that has not received its newest version.
    pub(crate) fn send_directory(&mut self) {
        if !std::mem::take(&mut self.directory.is_update_due) {
            return;
        }
        let mut updates: BTreeMap<Option<u64>, Arc<DirectoryUpdate>> = BTreeMap::new();
        let version = self.directory.version;
        for (session, sent) in self.sessions.take_outdated(version) {
            let update = updates.entry(sent).or_insert_with(|| Arc::new(self.directory.update_since(sent)));
            self.effects.push(Effect::Directory { session, update: Arc::clone(update) });
        }
        // Subnets are sent without a confirmation that this server still leads: they are committed, so every leader
        // agrees.
        for (session, SubnetRequest { node, sent }) in &mut self.directory.subnet_requests {
            let listing = self.directory.listings.get(node).filter(|listing| sent.as_ref() != Some(listing));
            let Some(listing) = listing else { continue };
            *sent = Some(Arc::clone(listing));
            let nodes = BTreeMap::from([(*node, Arc::clone(listing))]);
            let (services, proxies) = Default::default();
            let update = Arc::new(DirectoryUpdate::Full { version, nodes, services, proxies });
            self.effects.push(Effect::Directory { session: *session, update });
        }
    }

    fn listed(&mut self, now: Timestamp, service: &Service) -> ListedService {
        let revision = self.state.revision(&service.key, service.revision);
        let ports = match self
            .state
            .reported_specs(&service.key)
            .find(|(newer, _)| newer.revision == service.revision)
        {
            Some((_, spec)) => spec.ports.clone(),
            None => revision.map(|revision| revision.template.ports.clone()).unwrap_or_default(),
        };
        let earlier = self.state.earlier_exposures(service);
        let differing =
            earlier.filter(|(exposure, _)| exposure.allow_from.as_deref() != self.state.allow_from(service));
        let allow_from = differing.fold(self.listed_rules(service), |rules, (exposure, ports)| {
            exposure.restrict_rules(rules, &service.key.namespace, ports, &service.spec.template.ports)
        });
        let ServiceSpec { session_affinity, dual_stack, prefer_local, serve_unready, .. } = *service.spec;
        let has_ready = self.state.replicas_of(&service.key).any(|replica| self.is_ready_endpoint(replica));
        let needs_primary = self.needs_primary(service);
        let missed_at = (needs_primary && !has_ready).then_some(now);
        self.observed.change_if(|observed| observed.note_missing_primary(&service.key, missed_at));
        let unready_at = (service.should_serve() && !has_ready).then_some(now);
        self.observed.change_if(|observed| observed.note_unready(&service.key, unready_at));
        // With stop-first, the old replica is gone when the new one starts.
        let listens = self
            .state
            .replicas_of(&service.key)
            .any(|it| self.observed.replica(it.id).is_some_and(|seen| seen.listens))
            || !has_ready && self.directory.services.get(&service.key).is_some_and(|it| it.listens);
        // Programs connect back to their callers, so the address must lead to the calling replica, also an unready one.
        let is_single = service.spec.mode == Mode::Replicated && service.spec.replicas <= 1;
        let sleep_after = self.state.sleep_after(service);
        let abandoned = self.abandoned_revisions(service);
        ListedService {
            signal: service.spec.signal().filter(|_| service.should_serve()).cloned(),
            sleep_after,
            logs: self.state.log_settings(&service.key),
            stays_awake: sleep_after.is_some() && self.stays_awake(service),
            is_watched: sleep_after.is_some() && sleep::is_watched(service),
            calls_from_virtual_address: is_single && serve_unready,
            virtual_address: service.virtual_address,
            listens,
            ports,
            allow_from,
            session_affinity,
            dual_stack,
            prefer_local,
            serve_unready,
            fail_open: service.spec.fail_open,
            is_restricted: self.state.first_revision_of_ci(&service.key).is_some(),
            routes: routes::listed(&self.state, service, &abandoned),
            maintenance: service.maintenance.clone(),
            revision: match service.rollout.phase {
                RolloutPhase::Paused { .. } => Default::default(),
                RolloutPhase::Progressing
                | RolloutPhase::RollingBack { .. }
                | RolloutPhase::Completed { .. }
                | RolloutPhase::RolledBack { .. } => service.revision,
            },
            split: service.split().or_else(|| self.withdrawal(service)),
            withheld: self.is_withheld(service, &abandoned, now).then_some(service.revision),
            aliases: service.spec.aliases.clone(),
            networks: self.state.networks_of(service).cloned().collect(),
            holds: self.directory.gaps.update(&self.state, &self.observed, service, has_ready, now),
            admits_peers: self.directory.gaps.admits_peers(&service.key),
            needs_primary,
            primary: self.latest_primary(service),
            keeps_outliers: !service.spec.repairs.avoid,
        }
    }

    /// Keeps visitors from a release that is being taken back, once enough replicas are back.
    fn withdrawal(&self, service: &Service) -> Option<Split> {
        let mut returning = self.state.open_releases().filter(|it| it.state == ReleaseState::TakingBack);
        let failed = returning.find_map(|release| {
            let is_last = service.last_release.as_ref().is_some_and(|it| it.number <= release.number);
            release
                .service(&service.key)
                .filter(|part| part.is_changed() && is_last)
                .map(|part| part.revision)
        })?;
        let suffices =
            self.can_serve_visitors(service, service.replicas(), |revision| revision == service.revision);
        (suffices && failed != service.revision).then_some(Split {
            new: service.revision,
            old: failed,
            percent: 100,
        })
    }

    fn is_withheld(&self, service: &Service, abandoned: &BTreeSet<RevisionNumber>, now: Timestamp) -> bool {
        // The old replicas had all visitors before the release or a user has raised their number.
        let record = service.last_release.as_ref().filter(|_| service.spec.scale.is_none());
        let before = record.and_then(|it| it.replaced.as_ref().map(|old| old.spec.replicas).or(it.replicas));
        let needed = before.unwrap_or(u32::MAX).min(service.replicas());
        let is_old = |revision| revision != service.revision && !abandoned.contains(&revision);
        orchestrator::holder(&self.state, &self.observed, service, now).is_some()
            && service.split().is_none()
            && self.can_serve_visitors(service, needed, is_old)
    }

    /// Returns the revisions whose rollouts were replaced or undone before they had taken over a slot.
    fn abandoned_revisions(&self, service: &Service) -> BTreeSet<RevisionNumber> {
        let replicas = || self.state.replicas_of(&service.key).filter(|it| it.run.is_none());
        let is_spare = |one: &&Arc<Replica>| {
            let precedes = |it: &&Arc<Replica>| {
                orchestrator::has_not_replaced(&self.state, service, one.revision, it.revision)
            };
            replicas().filter(|it| it.slot == one.slot).filter(precedes).any(|it| self.is_ready_endpoint(it))
        };
        let others =
            replicas().filter(|it| it.revision != service.revision && !service.spec.routes.is_empty());
        let (spare, needed): (Vec<_>, Vec<_>) = others.partition(is_spare);
        let revisions =
            |replicas: Vec<&Arc<Replica>>| BTreeSet::from_iter(replicas.iter().map(|it| it.revision));
        &revisions(spare) - &revisions(needed)
    }

    /// Whether a service has routes, and a third of the `needed` replicas are ready with such revisions. Fewer might
    /// collapse.
    fn can_serve_visitors(
        &self,
        service: &Service,
        needed: u32,
        counts: impl Fn(RevisionNumber) -> bool,
    ) -> bool {
        let replicas = self.state.replicas_of(&service.key);
        let ready = replicas.filter(|it| counts(it.revision) && self.is_ready_endpoint(it));
        !service.spec.routes.is_empty() && 3 * ready.count() as u32 >= needed.max(1)
    }

    fn is_ready_endpoint(&self, replica: &Replica) -> bool {
        self.listed_unless_down(replica).is_some_and(|listed| listed.is_ready)
    }

    pub(crate) fn listed_unless_down(&self, replica: &Replica) -> Option<ListedReplica> {
        let node = self.state.node(replica.node?).filter(|node| node.down_since.is_none())?;
        self.listed_replica(node, replica).filter(|_| replica.desired == Desired::Running)
    }

    /// Returns the rules about callers of a service, with the ports of all revisions that run.
    fn listed_rules(&self, service: &Service) -> Option<Vec<ListedRule>> {
        let key = &service.key;
        let rules = self.state.allow_from(service)?;
        let running: BTreeSet<_> = self.state.replicas_of(key).map(|replica| replica.revision).collect();
        let revisions = running.into_iter().chain([service.revision]);
        let revisions = revisions.filter_map(|number| self.state.revision(key, number));
        let reported = self.state.reported_specs(key).map(|(_, spec)| &spec.ports[..]);
        let ports: Vec<&[Port]> =
            revisions.map(|revision| &revision.template.ports[..]).chain(reported).collect();
        // The rules of a namespace do not change with a release.
        let declared = if service.spec.allow_from.is_some() { &service.spec.template.ports[..] } else { &[] };
        // Rules apply to all replicas, so an earlier number must not open another port of the new ones.
        let is_reused = |old: &Port| {
            ports.contains(&declared)
                && declared
                    .iter()
                    .any(|new| new.protocol == old.protocol && new.numbers().contains(&old.port))
        };
        let listed = |rule: &AllowRule| {
            let earlier = ports.iter().flat_map(|ports| {
                let found = rule.ports.iter().filter_map(|port| port.counterpart(declared, ports));
                found.filter(|port| !port.find(ports).is_some_and(is_reused))
            });
            let rule =
                AllowRule { from: rule.from.clone(), ports: earlier.chain(rule.ports.clone()).collect() };
            rule.resolve(&key.namespace, ports.iter().copied().flatten())
        };
        let members: BTreeSet<_> =
            self.state.networks_of(service).flat_map(|it| self.state.members_of(it)).collect();
        let of_networks =
            members.into_iter().map(|it| ListedRule { from: ListedSource::Service(it.clone()), ports: None });
        let mut all: Vec<ListedRule> = rules.iter().map(listed).chain(of_networks).collect();
        for (job, caller) in &self.directory.runs_of {
            let naming =
                all.iter().filter(|rule| matches!(&rule.from, ListedSource::Service(key) if key == caller));
            // Replicas of one service reach all its ports.
            let opened: Vec<_> =
                naming.map(|rule| rule.ports.clone()).chain((caller == key).then_some(None)).collect();
            all.extend(
                opened
                    .into_iter()
                    .map(|ports| ListedRule { from: ListedSource::Service(job.clone()), ports }),
            );
        }
        Some(all)
    }

    fn listing(&mut self, now: Timestamp, node: &Node) -> DirectoryEntry {
        let encryption = self.encryption(node);
        let kept = self.kept_replicas(now, node);
        if !kept.is_empty() && self.observed.awaits_host_test(node, now) {
            self.directory.untested.insert(node.info.id);
        }
        let subnet = node.subnet.filter(|_| self.state.subnet_conflict(node).is_none());
        let is_known = node.down_since.is_some() || self.observed.has_reported(node.info.id);
        let listed: Vec<(&Arc<Replica>, ListedReplica)> = self
            .state
            .replicas_on(node.info.id)
            .filter(|replica| match node.down_since {
                None => is_known && replica.desired == Desired::Running,
                Some(_) => self.observed.outlasts_its_agent(&self.state, replica, now),
            })
            .filter_map(|replica| Some((replica, self.listed_replica(node, replica)?)))
            .collect();
        let ready = listed.iter().filter(|(_, listed)| listed.is_ready);
        let endpoints = ready.flat_map(|(replica, listed)| self.endpoints(replica, listed.address));
        DirectoryEntry {
            name: node.info.name.clone(),
            address: node.info.address,
            other_addresses: node.info.facts.other_addresses.clone(),
            subnet,
            endpoints: is_known.then(|| endpoints.collect()),
            callers: self.observed.has_reported(node.info.id).then(|| self.listed_callers(node, &listed)),
            replicas: listed.iter().map(|(_, listed)| listed.clone()).collect(),
            kept,
            encryption,
        }
    }

    /// Returns [`DirectoryEntry::kept`].
    fn kept_replicas(&self, now: Timestamp, node: &Node) -> BTreeSet<KeptReplica> {
        if node.down_since.is_none()
            || self.observed.has_reported(node.info.id)
            || !self.observed.host_may_answer(node, now)
        {
            return BTreeSet::new();
        }
        let replicas = self.state.replicas_on(node.info.id);
        let needed = replicas.filter(|replica| self.observed.lacks_replacement(&self.state, replica));
        needed
            .map(|it| KeptReplica { service: it.service.clone(), slot: it.slot, revision: it.revision })
            .collect()
    }

    /// Returns how other nodes encrypt packets to a node.
    ///
    /// A change of it cuts off each node that does not learn of it. It therefore waits until all nodes have a session,
    /// except those that are down or refused.
    fn encryption(&mut self, node: &Node) -> NodeEncryption {
        let id = node.info.id;
        let listed = self.directory.listings.get(&id).map(|listing| listing.encryption).unwrap_or_default();
        if !self.observed.has_reported(id) {
            return listed;
        }
        let key = self.observed.node(id).and_then(|report| report.tunnel_key);
        let reported = key.map_or(NodeEncryption::None, NodeEncryption::With);
        if reported == listed || !self.may_node_return() {
            return reported;
        }
        self.directory.awaits_nodes = true;
        listed
    }

    /// Returns the replicas that have an address and are not listed as replicas: those that do not run yet, those that
    /// stop, and the others of a node that is down, because they may still run.
    fn listed_callers(
        &self,
        node: &Node,
        listed: &[(&Arc<Replica>, ListedReplica)],
    ) -> BTreeSet<ListedCaller> {
        let listed: BTreeSet<ReplicaId> = listed.iter().map(|(replica, _)| replica.id).collect();
        let others = self.state.replicas_on(node.info.id).filter(|replica| !listed.contains(&replica.id));
        let caller = |replica: &Arc<Replica>| {
            let address = self.routed_address(node, replica)?;
            Some(ListedCaller { service: replica.service.clone(), address })
        };
        others.filter_map(caller).collect()
    }

    /// Returns the address of a replica, as its node has reported it.
    fn routed_address(&self, node: &Node, replica: &Replica) -> Option<Ipv4Addr> {
        // Other hosts have no route to an address of a subnet that the node had before.
        let is_routed = |address: &Ipv4Addr| node.subnet.is_some_and(|subnet| subnet.contains(*address));
        self.observed.replica(replica.id)?.address.filter(is_routed)
    }

    /// Returns the entry of a replica that has an address. An attempt of a run has none, nor has a replica that an
    /// instruction stops or is about to restart.
    fn listed_replica(&self, node: &Node, replica: &Replica) -> Option<ListedReplica> {
        let seen = self.observed.replica(replica.id).filter(|_| replica.run.is_none())?;
        let service = self.state.service(&replica.service)?;
        let instruction = service.instruction;
        if seen.instruction.stops() || instruction != seen.instruction && instruction.ends(replica.slot) {
            return None;
        }
        let address = self.routed_address(node, replica)?;
        let role = self.role(replica);
        Some(ListedReplica {
            service: replica.service.clone(),
            slot: replica.slot,
            address,
            is_ready: seen.ready_since.is_some() && role != ReplicaRole::Standby,
            is_last_resort: service.spec.is_last_resort(seen),
            role,
            has_ipv6: seen.ipv6.is_some(),
            revision: replica.revision,
        })
    }

    /// Returns the endpoints of a ready replica behind published ports.
    fn endpoints(&self, replica: &Replica, address: Ipv4Addr) -> Vec<Endpoint> {
        let ipv6 = self.observed.replica(replica.id).and_then(|seen| seen.ipv6.as_ref());
        let endpoint = |port: &model::Port| {
            let backend = SocketAddrV4::new(address, port.port);
            let accepts_ipv6 = ipv6.is_some_and(|ipv6| ipv6.ports.contains(&(port.protocol, port.port)));
            let Port { protocol, count, address, .. } = *port;
            Some(Endpoint { protocol, published: port.publish?, backend, accepts_ipv6, count, address })
        };
        self.state.ports_of(replica).iter().filter(|port| !port.local).filter_map(endpoint).collect()
    }
}

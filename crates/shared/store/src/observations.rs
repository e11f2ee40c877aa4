//! Observations: the state of replicas and nodes as agents have reported it to the leader.
//!
//! They are not replicated: agents report everything again to a new leader. A missing value means "not reported yet"
//! and must be treated as unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;
use model::{
    ContainerObserved, ContainerState, CopyId, CopyProgress, Desired, Digest, ExitCause, LevelSkew, Mount,
    NodeId, Observed, Phase, Replica, ReplicaId, RolloutPhase, Route, Service, ServiceKey, Symptoms,
    Timestamp, TunnelKey, UnreachableReason, Usage, VolumeInventory,
};

use crate::{ImageLocations, Refusals, ResponseCounts, Rises, RouteErrors, State, Trials};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    replicas: OrdMap<ReplicaId, Arc<Observed>>,
    /// When this leader last learned that a container of a replica has survived the OOM kill of one of its processes.
    oom_kills: OrdMap<ReplicaId, Timestamp>,
    /// The last time at which this leader has seen each replica lose its readiness.
    lost_readiness: OrdMap<ReplicaId, Timestamp>,
    /// The services that lack their primary, and since when this leader knows that.
    without_primary: OrdMap<ServiceKey, Timestamp>,
    without_ready: OrdMap<ServiceKey, Timestamp>,
    scaling: OrdMap<ServiceKey, ScalingStatus>,
    pub(crate) outliers: crate::outliers::Outliers,
    nodes: OrdMap<NodeId, NodeReport>,
    image_locations: ImageLocations,
    refusals: Refusals,
    responses: ResponseCounts,
    pub route_errors: RouteErrors,
    pub rises: Rises,
    pub trials: Trials,
    /// The progress of the copies of volumes that each node makes.
    copies: OrdMap<NodeId, Arc<BTreeMap<CopyId, CopyProgress>>>,
    /// The copies of volumes on each node that has opened a session with this leader.
    inventories: OrdMap<NodeId, Arc<VolumeInventory>>,
}

/// The leader's last measurement of a service that scales.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalingStatus {
    /// See [`model::Load::thousandths`].
    pub thousandths: u64,
    /// Since when and why the service does not follow its load, once that has lasted.
    pub trouble: Option<(Timestamp, String)>,
}

/// The current status of a node, and what its agent reported last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    pub status: NodeStatus,
    pub since: Timestamp,
    /// Set if the node is unreachable.
    pub unreachable_reason: Option<UnreachableReason>,
    /// Whether the agent has had a session with this leader. Its last report stays valid while it is silent.
    pub has_reported: bool,
    /// The key with which the node encrypts packets to others. `None` if it cannot encrypt.
    pub tunnel_key: Option<TunnelKey>,
    /// The resources in use on the host.
    pub usage: Option<Usage>,
    /// How far the node's time of day is ahead of the leader's.
    pub clock_ahead_s: i64,
    /// The start of the agent, if it is the first one after a boot of its host.
    pub booted_at: Option<Timestamp>,
    /// The manifest digests of the images on the node, by normalized name.
    pub images: OrdMap<String, Digest>,
    /// The digests of all images on the node, including those without a name.
    pub digests: Arc<BTreeSet<Digest>>,
    /// The images in `digests` that other nodes cannot copy from this one.
    pub unpacked_only: Arc<BTreeSet<Digest>>,
    /// The images in `digests` that nodes of all platforms can copy from this one.
    pub all_platforms: Arc<BTreeSet<Digest>>,
    /// The indexes from which the images with names were selected, by the digest of the manifest.
    pub indexes: Arc<std::collections::BTreeMap<Digest, Vec<Digest>>>,
}

impl NodeReport {
    pub fn has(&self, image: &Digest) -> bool {
        self.digests.contains(image)
    }

    /// Returns the reason why the agent gets no session, while it keeps calling.
    pub fn refusal(&self) -> Option<LevelSkew> {
        let Some(UnreachableReason::Refused(skew)) = self.unreachable_reason else { return None };
        Some(skew)
    }

    /// Returns whether other nodes can copy an image from this one.
    pub fn can_provide(&self, image: &Digest) -> bool {
        self.has(image) && !self.unpacked_only.contains(image)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStatus {
    /// The agent has a session with the leader.
    Ready,
    /// The agent has no session. Its replicas continue to run.
    Unknown,
}

impl NodeStatus {
    pub fn as_str(self) -> &'static str {
        match self {
            NodeStatus::Ready => "ready",
            NodeStatus::Unknown => "unknown",
        }
    }
}

impl Observations {
    pub fn replica(&self, id: ReplicaId) -> Option<&Arc<Observed>> {
        self.replicas.get(&id)
    }

    pub fn scaling(&self, service: &ServiceKey) -> Option<&ScalingStatus> {
        self.scaling.get(service)
    }

    /// Returns whether that is a change.
    pub fn note_scaling(&mut self, service: &ServiceKey, status: Option<ScalingStatus>) -> bool {
        match status {
            Some(status) => self.scaling.insert(service.clone(), status.clone()) != Some(status),
            None => self.scaling.remove(service).is_some(),
        }
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeReport> {
        self.nodes.get(&id)
    }

    pub fn is_ready(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|report| report.status == NodeStatus::Ready)
    }

    /// See [`NodeReport::has_reported`].
    pub fn has_reported(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|report| report.has_reported)
    }

    pub fn nodes(&self) -> impl Iterator<Item = (&NodeId, &NodeReport)> {
        self.nodes.iter()
    }

    pub fn observe(&mut self, observed: Observed) {
        self.replicas.insert(observed.replica, Arc::new(observed));
    }

    /// Like [`Observations::observe`], for a report that follows an earlier one and may end the readiness of its replica.
    pub fn observe_at(&mut self, observed: Observed, now: Timestamp) {
        let was_ready = self.replica(observed.replica).is_some_and(|before| before.ready_since.is_some());
        if was_ready && observed.ready_since.is_none() {
            self.lost_readiness.insert(observed.replica, now);
        }
        self.observe(observed);
    }

    pub fn lost_readiness_at(&self, id: ReplicaId) -> Option<Timestamp> {
        self.lost_readiness.get(&id).copied()
    }

    pub fn without_primary_since(&self, service: &ServiceKey) -> Option<Timestamp> {
        self.without_primary.get(service).copied()
    }

    /// Notes that a service lacks its primary at this time, or with `None` that it does not. Returns whether that is new.
    pub fn note_missing_primary(&mut self, service: &ServiceKey, at: Option<Timestamp>) -> bool {
        note_first(&mut self.without_primary, service, at)
    }

    /// Returns since when a service that should run has had no ready replica, as far as this leader knows.
    pub fn unready_since(&self, service: &ServiceKey) -> Option<Timestamp> {
        self.without_ready.get(service).copied()
    }

    /// Like [`Observations::note_missing_primary`], for any ready replica.
    pub fn note_unready(&mut self, service: &ServiceKey, at: Option<Timestamp>) -> bool {
        note_first(&mut self.without_ready, service, at)
    }

    pub fn last_oom_kill(&self, id: ReplicaId) -> Option<Timestamp> {
        self.oom_kills.get(&id).copied()
    }

    pub fn note_oom_kill(&mut self, id: ReplicaId, at: Timestamp) {
        self.oom_kills.insert(id, at);
    }

    /// Converts all times to another clock.
    pub fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        let replicas = std::mem::take(&mut self.replicas).into_iter();
        self.replicas = replicas
            .map(|(id, mut observed)| {
                Arc::make_mut(&mut observed).translate(&to);
                (id, observed)
            })
            .collect();
        let nodes = std::mem::take(&mut self.nodes).into_iter();
        let nodes = nodes.map(|(id, report)| {
            (id, NodeReport { since: to(report.since), booted_at: report.booted_at.map(&to), ..report })
        });
        self.nodes = nodes.collect();
        self.oom_kills = self.oom_kills.iter().map(|(id, at)| (*id, to(*at))).collect();
        self.lost_readiness = self.lost_readiness.iter().map(|(id, at)| (*id, to(*at))).collect();
        self.without_primary = self.without_primary.iter().map(|(key, at)| (key.clone(), to(*at))).collect();
        self.without_ready = self.without_ready.iter().map(|(key, at)| (key.clone(), to(*at))).collect();
        self.outliers =
            self.outliers.iter().map(|(key, (ids, at))| (key.clone(), (ids.clone(), to(*at)))).collect();
        self.route_errors.translate(&to);
        self.rises.translate(&to);
        self.responses.translate(&to);
        // They begin again, as under a new leader.
        self.trials = Trials::default();
        self.refusals.translate(to);
    }

    /// Returns the progress of a copy of a volume that a node makes.
    pub fn copy(&self, node: NodeId, id: CopyId) -> Option<&CopyProgress> {
        self.copies.get(&node)?.get(&id)
    }

    pub fn set_copies(&mut self, node: NodeId, copies: BTreeMap<CopyId, CopyProgress>) {
        self.copies.insert(node, Arc::new(copies));
    }

    /// Returns the copies of volumes on a node. `None` if it has not reported to this leader.
    pub fn inventory(&self, node: NodeId) -> Option<&VolumeInventory> {
        self.inventories.get(&node).map(|inventory| &**inventory)
    }

    pub fn inventories(&self) -> impl Iterator<Item = (NodeId, &VolumeInventory)> {
        self.inventories.iter().map(|(node, inventory)| (*node, &**inventory))
    }

    pub fn set_inventory(&mut self, node: NodeId, inventory: VolumeInventory) {
        self.inventories.insert(node, Arc::new(inventory));
    }

    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    pub fn refusals_mut(&mut self) -> &mut Refusals {
        &mut self.refusals
    }

    pub fn responses(&self) -> &ResponseCounts {
        &self.responses
    }

    /// Returns the port of one of these routes at which a ready replica does not listen.
    pub fn closed_port(&self, state: &State, replica: &Replica, routes: &[Route]) -> Option<u16> {
        let seen =
            self.replica(replica.id).filter(|it| it.ready_since.is_some() && !it.closed_ports.is_empty())?;
        let (declared, own) = (&state.service(&replica.service)?.spec.template, state.template_of(replica)?);
        let mut ports = routes.iter().filter_map(|route| route.port_in(&declared.ports, &own.ports));
        ports.find(|port| seen.closed_ports.contains(port))
    }

    /// Like [`Observations::closed_port`], for the routes that an earlier replica of the same slot still serves.
    pub fn port_of_predecessor(&self, state: &State, replica: &Replica, routes: &[Route]) -> Option<u16> {
        routes.iter().map(std::slice::from_ref).find_map(|route| {
            let port = self.closed_port(state, replica, route)?;
            let serves = |other: &Arc<Replica>| {
                other.fills_slot()
                    && other.slot == replica.slot
                    && self.replica(other.id).is_some_and(|seen| seen.ready_since.is_some() && seen.listens)
                    && self.closed_port(state, other, route).is_none()
            };
            state.replicas_of(&replica.service).any(serves).then_some(port)
        })
    }

    /// Whether a new replica may be upgrading its data, so that a rollout with `awaitUpgrades` must not end it: it has
    /// started, may have changed a database, was never available, and its program has not exited. `true` without a report. A check that
    /// cannot run is no sign of an upgrade.
    ///
    /// The exit of another container does not count while a writer is starting, because it may wait for that writer.
    pub fn may_be_upgrading(&self, state: &State, replica: &Replica, now: Timestamp) -> bool {
        let is_deployed = |service: &&Arc<Service>| {
            service.spec.update.await_upgrades
                && (service.revision, service.rollout.to) == (replica.revision, replica.revision)
                && matches!(service.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Paused { .. })
        };
        let Some(service) = state.service(&replica.service).filter(is_deployed) else { return false };
        let Some(template) = state.template_of(replica) else { return false };
        let is_started =
            replica.run.is_none() && replica.node.is_some() && replica.desired == Desired::Running;
        let may_upgrade = |mount: &Mount| service.spec.update.may_upgrade(mount);
        if !is_started || !template.mounts().any(may_upgrade) {
            return false;
        }
        let Some(seen) = self.replica(replica.id) else { return true };
        // A reboot of the host ends the program without a fault of its own.
        let has_exited = |container: &ContainerObserved| {
            container.last_exit.as_ref().is_some_and(|exit| match container.state {
                ContainerState::BackingOff { .. } => exit.cause != ExitCause::Unknown,
                ContainerState::Ended => seen.phase == Phase::Running && !exit.cause.is_success(),
                ContainerState::Waiting | ContainerState::Running { .. } => false,
            })
        };
        let has_starting_writer = template.containers().zip(&seen.containers).any(|(spec, container)| {
            spec.mounts.iter().any(may_upgrade)
                && matches!(container.state, ContainerState::Running { ready: false, .. })
        });
        let is_unchanged =
            |mount: &Mount| mount.volume().is_some_and(|name| seen.unchanged_volumes.contains(name));
        if template.mounts().filter(|mount| may_upgrade(mount)).all(is_unchanged) {
            return false;
        }
        let has_failed = seen.lacks_check()
            || seen.containers.last().is_some_and(has_exited)
            || !has_starting_writer && seen.containers.iter().any(has_exited);
        let was_available = seen.was_ever_ready_for(service.spec.update.min_ready, now)
            && self.closed_port(state, replica, &service.spec.routes).is_none();
        seen.timeline.started.is_some() && seen.phase <= Phase::Stopping && !has_failed && !was_available
    }

    pub fn responses_mut(&mut self) -> &mut ResponseCounts {
        &mut self.responses
    }

    pub fn forget(&mut self, id: ReplicaId) {
        self.replicas.remove(&id);
        self.oom_kills.remove(&id);
        self.lost_readiness.remove(&id);
    }

    pub fn set_node(&mut self, id: NodeId, status: NodeStatus, since: Timestamp) {
        let unreachable_reason = match status {
            NodeStatus::Ready => None,
            NodeStatus::Unknown => Some(UnreachableReason::SessionEnded),
        };
        self.put_node(id, status, since, unreachable_reason);
    }

    /// Marks a node as unreachable.
    pub fn set_unreachable(&mut self, id: NodeId, since: Timestamp, reason: UnreachableReason) {
        self.put_node(id, NodeStatus::Unknown, since, Some(reason));
    }

    fn put_node(
        &mut self,
        id: NodeId,
        status: NodeStatus,
        since: Timestamp,
        unreachable_reason: Option<UnreachableReason>,
    ) {
        let known = self.nodes.get(&id);
        let images = known.map(|report| report.images.clone()).unwrap_or_default();
        let digests = known.map(|report| report.digests.clone()).unwrap_or_default();
        let unpacked_only = known.map(|report| report.unpacked_only.clone()).unwrap_or_default();
        let usage = known.and_then(|report| report.usage.clone());
        let has_reported = status == NodeStatus::Ready || self.has_reported(id);
        let tunnel_key = known.and_then(|report| report.tunnel_key);
        let report = NodeReport {
            status,
            since,
            unreachable_reason,
            has_reported,
            tunnel_key,
            usage,
            images,
            digests,
            unpacked_only,
            all_platforms: known.map(|report| report.all_platforms.clone()).unwrap_or_default(),
            indexes: known.map(|report| report.indexes.clone()).unwrap_or_default(),
            clock_ahead_s: 0,
            booted_at: known.and_then(|report| report.booted_at),
        };
        self.nodes.insert(id, report);
    }

    pub fn set_tunnel_key(&mut self, id: NodeId, key: Option<TunnelKey>) {
        if let Some(report) = self.nodes.get_mut(&id) {
            report.tunnel_key = key;
        }
    }

    /// Removes a node. Returns the image names whose set of digests changed.
    pub fn forget_node(&mut self, id: NodeId) -> BTreeSet<String> {
        self.copies.remove(&id);
        self.inventories.remove(&id);
        let Some(report) = self.nodes.remove(&id) else { return BTreeSet::new() };
        self.image_locations.replace(id, &report.images, &OrdMap::new())
    }

    /// Updates the resource usage of a known node. Returns whether it has changed.
    pub fn set_usage(&mut self, id: NodeId, usage: Usage) -> bool {
        let has_changed = self.nodes.get(&id).is_some_and(|report| report.usage.as_ref() != Some(&usage));
        if let Some(report) = self.nodes.get_mut(&id).filter(|_| has_changed) {
            report.usage = Some(usage);
        }
        has_changed
    }

    /// Returns whether the difference has changed by more than the delays of messages explain.
    pub fn set_clock(&mut self, id: NodeId, ahead_s: i64) -> bool {
        let report = self.nodes.get_mut(&id).filter(|report| report.clock_ahead_s.abs_diff(ahead_s) > 2);
        report.map(|report| report.clock_ahead_s = ahead_s).is_some()
    }

    /// Returns whether the time has changed by more than the delays of messages explain.
    pub fn set_boot(&mut self, id: NodeId, at: Timestamp) -> bool {
        let is_new = |known: Option<Timestamp>| known.is_none_or(|known| known.0.abs_diff(at.0) > 2_000);
        let report = self.nodes.get_mut(&id).filter(|report| is_new(report.booted_at));
        report.map(|report| report.booted_at = Some(at)).is_some()
    }

    pub fn symptoms(&self, node: NodeId) -> Option<&Symptoms> {
        Some(&self.nodes.get(&node)?.usage.as_ref()?.health.symptoms)
    }

    /// Returns when the node became unreachable, or `None` if it is reachable or unknown.
    pub fn unreachable_since(&self, node: NodeId) -> Option<Timestamp> {
        self.nodes.get(&node).filter(|report| report.status == NodeStatus::Unknown).map(|report| report.since)
    }

    /// Replaces the images of a known node. Returns the image names whose set of digests changed.
    pub fn set_images(
        &mut self,
        id: NodeId,
        images: impl IntoIterator<Item = (String, Digest)>,
    ) -> BTreeSet<String> {
        let Some(report) = self.nodes.get_mut(&id) else { return BTreeSet::new() };
        let before = std::mem::replace(&mut report.images, images.into_iter().collect());
        self.image_locations.replace(id, &before, &report.images)
    }

    /// Replaces the list of every image on a known node.
    pub fn set_digests(&mut self, id: NodeId, digests: BTreeSet<Digest>) {
        if let Some(report) = self.nodes.get_mut(&id) {
            report.digests = Arc::new(digests);
        }
    }

    /// Replaces the list of the images that other nodes cannot copy from a known node.
    pub fn set_unpacked_only(&mut self, id: NodeId, digests: BTreeSet<Digest>) {
        if let Some(report) = self.nodes.get_mut(&id) {
            report.unpacked_only = Arc::new(digests);
        }
    }

    /// Replaces the facts about the platforms of the images on a known node.
    pub fn set_image_platforms(&mut self, id: NodeId, images: &[model::NodeImage]) {
        let Some(report) = self.nodes.get_mut(&id) else { return };
        let complete = images.iter().filter(|image| image.all_platforms);
        report.all_platforms = Arc::new(complete.map(|image| image.digest.clone()).collect());
        let selected = images.iter().filter(|image| !image.indexes.is_empty());
        report.indexes =
            Arc::new(selected.map(|image| (image.digest.clone(), image.indexes.clone())).collect());
    }

    pub fn image_locations(&self) -> &ImageLocations {
        &self.image_locations
    }
}

/// Keeps the first time of a condition until it ends. Returns whether it has begun or ended.
fn note_first(
    times: &mut OrdMap<ServiceKey, Timestamp>,
    service: &ServiceKey,
    at: Option<Timestamp>,
) -> bool {
    match at {
        Some(_) if times.contains_key(service) => false,
        Some(at) => times.insert(service.clone(), at).is_none(),
        None => times.remove(service).is_some(),
    }
}

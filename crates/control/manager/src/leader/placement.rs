//! Placement: runs the scheduler for replicas without a node, and explains those that no node can take.
//!
//! The explanation is part of the service's view while it lasts, and is recorded once as an event.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Desired, EventKind, Mode, NodeId, Replica, ReplicaId, Scheduling, ServiceKey, Timestamp, TransferPurpose,
    Unplaceable, Version, WaitingOn,
};
use scheduler::{Decision, Pending};
use store::{Changes, Command, State};

use crate::{
    Codec, Manager,
    leader::recovery_order,
    log::proposals::Origin,
    volumes::{awaits_founder, explain_sharing_conflict, holds_attempts, slot_conflict},
};

/// The leader's knowledge about replicas without a node.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// Whether placements are proposed and not applied yet.
    in_flight: bool,
    /// Whether a replica may have become placeable.
    is_dirty: bool,
    /// Whether placements could not be proposed or wait for reports, so that the next tick tries again.
    retry_at_tick: bool,
    /// Replicas that need a node and have none.
    unplaced: BTreeSet<ReplicaId>,
    /// The reasons for replicas that no node can take, by service.
    pub(crate) unplaceable: BTreeMap<ServiceKey, Vec<WaitingOn>>,
    /// The unplaceable services for which an event is recorded.
    recorded: BTreeSet<ServiceKey>,
    /// The services whose plans depend on nodes on which they have no replica: global ones, and those with moves.
    node_watchers: BTreeSet<ServiceKey>,
    /// The version of each node that the watchers have seen.
    node_versions: BTreeMap<NodeId, Version>,
}

impl Placement {
    /// Collects the replicas without a node for a new leader.
    pub(crate) fn start(state: &State) -> Placement {
        let unplaced = state.replicas().filter(|replica| is_unplaced(replica)).map(|replica| replica.id);
        let node_versions = state.nodes().map(|node| (node.info.id, node.version)).collect();
        Placement { is_dirty: true, unplaced: unplaced.collect(), node_versions, ..Placement::default() }
    }

    /// Returns whether the scheduler has to run now. It does not run while earlier placements are in the log.
    pub(crate) fn take_due(&mut self) -> bool {
        !self.in_flight && std::mem::take(&mut self.is_dirty)
    }

    /// Updates the replicas without a node after a committed command.
    pub(crate) fn handle_changes(&mut self, state: &State, changes: &Changes) {
        // Freed resources, changed nodes and new replicas can all allow a placement.
        self.is_dirty |= !changes.forgotten.is_empty() || !changes.nodes.is_empty();
        for id in &changes.replicas {
            if state.replica(*id).is_some_and(|replica| is_unplaced(replica)) {
                self.unplaced.insert(*id);
                self.is_dirty = true;
            } else {
                self.unplaced.remove(id);
            }
        }
        for id in &changes.forgotten {
            self.unplaced.remove(id);
        }
        // After a retried rollout or with new placement rules, other nodes may be able to take a replica.
        let has_unplaced =
            |service: &ServiceKey| state.replicas_of(service).any(|replica| is_unplaced(replica));
        self.is_dirty |= changes.services.iter().any(has_unplaced);
        // Another service may have dropped the `apartFrom` that excludes a replica, or begun to share its volume.
        let is_excluded = |on: &WaitingOn| matches!(on, WaitingOn::Placement { reason, .. } if !reason.excluded.is_empty() || reason.data_wait().is_some());
        self.is_dirty |= !changes.services.is_empty() && self.unplaceable.values().flatten().any(is_excluded);
    }
}

impl<C: Codec> Manager<C> {
    /// Notes whether a service has to be reconciled when any node changes.
    pub(crate) fn watch_nodes_for(&mut self, key: &ServiceKey) {
        let is_global = self.state.service(key).is_some_and(|service| service.spec.mode == Mode::Global);
        let watchers = &mut self.leader.placement.node_watchers;
        if is_global || self.state.replicas_of(key).any(|one| one.target.is_some() && one.target != one.node)
        {
            watchers.insert(key.clone());
        } else {
            watchers.remove(key);
        }
    }

    /// Handles the nodes that a committed command has touched. Most commands only change their replicas, which matters
    /// to global services only during a drain.
    pub(crate) fn note_node_versions(&mut self, nodes: &BTreeSet<NodeId>) {
        let (mut is_changed, mut is_draining) = (false, false);
        let versions = &mut self.leader.placement.node_versions;
        for id in nodes {
            let node = self.state.node(*id);
            is_draining |= node.is_some_and(|node| matches!(node.scheduling, Scheduling::Draining { .. }));
            is_changed |= match node {
                Some(node) => versions.insert(*id, node.version) != Some(node.version),
                None => versions.remove(id).is_some(),
            };
        }
        if is_changed {
            self.leader.rebalancing.node_changed(self.clock.now());
            self.leader.spreading.node_changed(self.clock.now());
        }
        if is_changed || is_draining {
            self.mark_node_watchers_dirty();
        }
    }

    pub(crate) fn mark_node_watchers_dirty(&mut self) {
        self.mark_dirty(self.leader.placement.node_watchers.clone());
    }

    pub(crate) fn place(&mut self, now: Timestamp) {
        if self.leader.placement.unplaced.is_empty() {
            self.set_exhausted(BTreeMap::new());
            return self.set_unplaceable(BTreeMap::new());
        }
        let (mut placements, mut exhausted) = (Vec::new(), BTreeMap::new());
        let mut unplaceable: BTreeMap<ServiceKey, Vec<WaitingOn>> = BTreeMap::new();
        for attempt in self.leader.placement.unplaced.iter().filter_map(|id| self.state.replica(*id)) {
            if attempt.run.is_some() && self.awaits_transfer(attempt) {
                let state = "are being copied; the run starts afterwards".to_owned();
                let waiting = WaitingOn::Transfer { slot: attempt.slot, state };
                unplaceable.entry(attempt.service.clone()).or_default().push(waiting);
            }
        }
        for decision in self.decide(now) {
            match decision {
                Decision::Placed { replica, node } => {
                    placements.push(store::ReplicaPlacement { replica, node })
                }
                Decision::Unplaceable { replica, reason } => {
                    let Some(replica) = self.state.replica(replica) else { continue };
                    exhausted.insert(replica.id, reason.clone());
                    if let Some(waiting) = self.explain_unplaceable(replica, reason) {
                        unplaceable.entry(replica.service.clone()).or_default().push(waiting);
                    }
                }
            }
        }
        self.set_exhausted(exhausted);
        self.record_unplaceable(now, &unplaceable);
        self.set_unplaceable(unplaceable);
        if placements.is_empty() {
            return;
        }
        match self.propose_command(Command::Place { placements, at: now }, Origin::Placement) {
            Ok(()) => self.leader.placement.in_flight = true,
            Err(error) => {
                tracing::debug!(%error, "placements could not be proposed");
                self.leader.placement.retry_at_tick = true;
            }
        }
    }

    /// Runs the scheduler for the replicas whose volumes allow a placement.
    fn decide(&mut self, now: Timestamp) -> Vec<Decision> {
        let (pending, nodes) = scheduler::views(&self.state, &self.observed);
        let (mut decisions, mut placeable, mut conflicting) = (Vec::new(), Vec::new(), Vec::new());
        for pending in pending {
            let Some(replica) = self.state.replica(pending.replica) else { continue };
            if self.awaits_transfer(replica) || awaits_founder(&self.state, replica) {
                continue;
            }
            let with_data = pending.volumes.first().and_then(|(node, _)| self.state.node(*node));
            let sharing_conflict = || {
                let uses = with_data.map(|_| self.state.volume_uses(replica))?;
                let running = self.state.conflicting_replica(&replica.service, &uses);
                let running = running.map(|(other, held)| (&other.service, held));
                running.or_else(|| self.state.exclusive_user(&replica.service, &uses))
            };
            if let Some(reason) = slot_conflict(self.reported_copies(), replica) {
                decisions.push(Decision::Unplaceable { replica: replica.id, reason });
            } else if let Some(awaited) = recovery_order::awaited(self.reported_copies(), replica, now) {
                let reason = Unplaceable::for_data(model::DataWait::Turn, awaited);
                decisions.push(Decision::Unplaceable { replica: replica.id, reason });
                self.leader.placement.retry_at_tick = true;
            } else if let Some((other, held)) = sharing_conflict() {
                let reason = explain_sharing_conflict(replica, other, &held);
                decisions.push(Decision::Unplaceable { replica: replica.id, reason });
                conflicting.push(other.clone());
            } else {
                let may_return = with_data.is_some_and(|node| self.state.may_return_to(replica, node, now));
                placeable.push(Pending { may_return, ..pending });
            }
        }
        // These services stop their outdated replicas if their rollouts depend on the waiting ones.
        self.mark_dirty(conflicting);
        decisions.extend(scheduler::place(&placeable, &nodes));
        decisions
    }

    /// Whether a replica gets no node before the end of a transfer. During the switch it would start with an incomplete
    /// copy, so the planner replaces it by a prepared one.
    fn awaits_transfer(&self, replica: &Replica) -> bool {
        let transfer = self.state.transfer_for(replica).filter(|_| replica.desired == Desired::Running);
        transfer.is_some_and(|transfer| {
            transfer.is_switching()
                || replica.run.is_some() && holds_attempts(self.reported_copies(), transfer)
        })
    }

    /// Returns what a replica without a node waits for. `None` if the planner names that already.
    fn explain_unplaceable(&self, replica: &Replica, reason: Unplaceable) -> Option<WaitingOn> {
        let slot = replica.slot;
        let transfer = self.state.transfer_for(replica);
        if replica.target.is_some()
            || transfer
                .is_some_and(|transfer| transfer.purpose == TransferPurpose::Move && !transfer.has_failed())
        {
            return None;
        }
        let pending_move = (reason.cordoned > 0).then(|| self.pending_move(replica)).flatten();
        Some(
            pending_move
                .map_or(WaitingOn::Placement { slot, reason }, |state| WaitingOn::Transfer { slot, state }),
        )
    }

    /// Records an event for each service that has become unplaceable. A new leader finds the events of earlier leaders
    /// and does not repeat them. Nothing is recorded while an unreachable node may still return.
    fn record_unplaceable(&mut self, now: Timestamp, unplaceable: &BTreeMap<ServiceKey, Vec<WaitingOn>>) {
        self.leader.placement.recorded.retain(|key| unplaceable.contains_key(key));
        if self.may_node_return() {
            return;
        }
        let mut events = Vec::new();
        for (key, waiting) in unplaceable {
            let Some(WaitingOn::Placement { slot, reason }) = waiting.first() else { continue };
            if self.leader.placement.recorded.insert(key.clone()) && !self.is_recorded_unplaceable(key) {
                let kind = EventKind::ReplicaUnplaceable { slot: *slot, reason: reason.clone() };
                events.push(model::Event { at: now, service: Some(key.clone()), kind });
            }
        }
        if events.is_empty() {
            return;
        }
        if let Err(error) = self.propose_command(Command::Record { events }, Origin::Internal) {
            tracing::warn!(%error, "the event that a service is unplaceable could not be recorded");
        }
    }

    /// Whether the latest event about the placement of a service says that it is unplaceable.
    fn is_recorded_unplaceable(&self, key: &ServiceKey) -> bool {
        let state = self.proposed_state();
        let of_service = state.events().rev().filter(|event| event.service.as_ref() == Some(key));
        let mut placement = of_service.filter_map(|event| match event.kind {
            EventKind::ReplicaUnplaceable { .. } => Some(true),
            EventKind::ReplicaPlaced { .. } | EventKind::Applied { .. } => Some(false),
            _ => None,
        });
        placement.next().unwrap_or(false)
    }

    /// Replaces the unplaceable services, and reconciles those that changed to update the reasons that they show.
    fn set_unplaceable(&mut self, unplaceable: BTreeMap<ServiceKey, Vec<WaitingOn>>) {
        let before = std::mem::replace(&mut self.leader.placement.unplaceable, unplaceable);
        let now = &self.leader.placement.unplaceable;
        let differs = |key: &&ServiceKey| before.get(*key) != now.get(*key);
        let changed: Vec<ServiceKey> = before.keys().chain(now.keys()).filter(differs).cloned().collect();
        // The replicas that a shrink has removed may hold the missing room.
        let scaled = self.leader.scaling.services().filter(|_| !changed.is_empty() && !now.is_empty());
        let scaled = Vec::from_iter(scaled.cloned());
        self.mark_dirty(changed.into_iter().chain(scaled));
    }

    pub(crate) fn placement_applied(&mut self) {
        self.leader.placement.in_flight = false;
    }

    /// Runs the scheduler again in this step, because a replica may have become placeable.
    pub(crate) fn request_placement(&mut self) {
        self.leader.placement.is_dirty = true;
    }

    pub(crate) fn retry_placement(&mut self) {
        self.leader.placement.is_dirty |= std::mem::take(&mut self.leader.placement.retry_at_tick);
    }
}

fn is_unplaced(replica: &Replica) -> bool {
    replica.node.is_none() && replica.desired != Desired::Stopped
}

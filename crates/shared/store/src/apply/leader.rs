//! Commands of the leader: registering nodes, placing replicas, and executing the steps of reconcile plans.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Desired, EventKind, Mode, Node, NodeInfo, PauseCause, Replica, ReplicaId, Revision, RevisionNumber,
    RevisionStatus, RolloutPhase, Service, ServiceKey, StopReason, Subnet, Timestamp, Version,
};

use super::{Changes, Outcome, Rejected};
use crate::{ReplicaPlacement, State, Step, earlier::Rule};

impl State {
    pub(super) fn register(&mut self, info: NodeInfo, at: Timestamp) -> (Outcome, Changes) {
        let id = info.id;
        if self.removed_nodes.contains_key(&id) {
            return (Outcome::Done, Changes::default());
        }
        let known = self.nodes.get(&id).cloned();
        if known.is_none() {
            let kind = EventKind::NodeRegistered { node: id, name: info.name.clone() };
            self.record(model::Event { at, service: None, kind });
        }
        let before = known.as_ref().map(|known| known.subnet);
        // An agent keeps the subnet that it uses already, because running replicas have addresses in it.
        let used = info.subnet.or(before.flatten());
        let subnet = used.or_else(|| self.free_subnet());
        let node = match known {
            Some(known) => Node { info, version: self.version, subnet, ..Node::clone(&known) },
            None => Node { subnet, ..Node::new(info, at, self.version) },
        };
        self.record_subnet_change(before, &node, at);
        self.nodes.insert(id, Arc::new(node));
        let services = if before == Some(subnet) { BTreeSet::new() } else { self.assign_virtual_addresses() };
        (Outcome::Done, Changes { services, nodes: BTreeSet::from([id]), ..Changes::default() })
    }

    /// Records an event if the subnet of a node has changed and its replicas cannot be reached from other hosts.
    /// `before` is `None` for a new node.
    fn record_subnet_change(&mut self, before: Option<Option<Subnet>>, node: &Node, at: Timestamp) {
        if before == Some(node.subnet) {
            return;
        }
        let change = match (node.subnet, self.subnet_conflict(node)) {
            (None, _) => format!("has no subnet: all of {} are given", self.settings.replica_range.range()),
            (Some(subnet), Some(other)) => {
                format!("uses subnet {subnet}, of which {} has addresses already", other.info.name)
            }
            (Some(_), None) => return,
        };
        self.record_node_change(node, change, at);
    }

    /// Returns the first subnet of the cluster's address range that does not overlap with that of any node.
    fn free_subnet(&self) -> Option<Subnet> {
        let mut used: Vec<Subnet> = self.nodes.values().filter_map(|node| node.subnet).collect();
        used.sort_unstable();
        // Both lists are sorted by address, so used subnets before the current one need not be checked again.
        let mut used = used.into_iter().peekable();
        self.settings.replica_range.node_subnets().find(|share| {
            while used.next_if(|used| used.broadcast() < share.network()).is_some() {}
            !used.peek().is_some_and(|used| used.overlaps(*share))
        })
    }

    pub(super) fn place(&mut self, placements: Vec<ReplicaPlacement>, at: Timestamp) -> (Outcome, Changes) {
        let mut changes = Changes::default();
        for ReplicaPlacement { replica: id, node } in placements {
            let Some(replica) = self.replicas.get(&id).cloned() else { continue };
            let waits = replica.node.is_none() && replica.desired != Desired::Stopped;
            let takes = self
                .nodes
                .get(&node)
                .is_some_and(|node| node.scheduling.is_open() || self.may_return_to(&replica, node, at));
            if !waits || !takes {
                continue;
            }
            let Some(volumes) = self.bind_volumes(&replica, node, at) else { continue };
            changes.merge(self.enrol_volumes(&replica.service, at));
            // The attempts of one large run would displace all other events.
            if let Some(run) = replica.run {
                self.place_attempt(&replica, run, node);
            } else {
                let kind = EventKind::ReplicaPlaced { replica: id, slot: replica.slot, node };
                self.record_service_event(at, &replica.service, kind);
            }
            let placed =
                Replica { node: Some(node), placed_at: Some(at), volumes, ..Replica::clone(&replica) };
            self.put_replica(placed);
            changes.services.insert(replica.service.clone());
            changes.replicas.insert(id);
            changes.nodes.insert(node);
        }
        for key in &changes.services {
            self.touch_service(key);
        }
        (Outcome::Done, changes)
    }

    pub(super) fn progress(
        &mut self,
        key: ServiceKey,
        based_on: Version,
        steps: Vec<Step>,
        at: Timestamp,
    ) -> Result<(Outcome, Changes), Rejected> {
        let current = self.services.get(&key).map(|service| service.version);
        if current != Some(based_on) {
            return Err(Rejected::Stale { service: key });
        }
        // The version does not cover other services. One of them may now use a port or a volume that only the target of
        // the rollback used before.
        let takes_from_others = |step: &Step| match step {
            Step::RollBack { back_to, .. } => !self.may_run(&key, *back_to),
            _ => false,
        };
        if steps.iter().any(takes_from_others) {
            return Err(Rejected::Stale { service: key });
        }
        let mut changes = Changes::of_service(&key);
        for step in steps {
            self.step(&key, step, at, &mut changes);
        }
        self.touch_service(&key);
        Ok((Outcome::Done, changes))
    }

    fn step(&mut self, key: &ServiceKey, step: Step, at: Timestamp, changes: &mut Changes) {
        match step {
            Step::Create { id, slot, revision, desired } => {
                let (service, node, placed_at, stop_reason) = (key.clone(), None, None, None);
                let created_at = at;
                self.put_replica(Replica {
                    id,
                    service,
                    slot,
                    revision,
                    node,
                    desired,
                    created_at,
                    placed_at,
                    volumes: BTreeMap::new(),
                    stop_reason,
                    run: None,
                    target: None,
                    reserved: None,
                    reported: None,
                });
                changes.replicas.insert(id);
            }
            Step::Start { id } => self.set_desired(id, Desired::Running, None, changes),
            Step::Stop { id, reason } => self.stop(key, id, reason, at, changes),
            Step::Forget { id } => {
                if let Some(node) = self.replicas.get(&id).and_then(|replica| replica.node) {
                    changes.nodes.insert(node);
                }
                self.drop_replica(id);
                changes.forgotten.insert(id);
            }
            Step::Remove => self.drop_service(key),
            Step::Target { id, node } => {
                if let Some(replica) = self.replicas.get(&id).cloned() {
                    self.put_replica(Replica { target: node, ..Replica::clone(&replica) });
                    changes.replicas.insert(id);
                }
            }
            Step::Run(step) => self.step_run(key, step, at, changes),
            Step::Scripts(runs) => {
                if let Some(service) = self.service_mut(key) {
                    service.scripts = Some(runs);
                }
            }
            Step::Stage(stage) => self.set_stage(key, stage, at),
            Step::Repair { slot, reason } => {
                self.record_service_event(at, key, EventKind::Repaired { slot, reason })
            }
            Step::Instruct(instruction) => self.instruct(key, instruction, at, changes),
            Step::Maintenance(text) => self.set_maintenance(key, text, at),
            Step::Scale(scaled) => self.follow_load(key, scaled, at),
            Step::Progressed { .. }
            | Step::Complete
            | Step::RollBack { .. }
            | Step::RolledBack
            | Step::Pause { .. }
            | Step::PauseByUser => self.step_rollout(key, step, at),
        }
    }

    pub(super) fn stop(
        &mut self,
        key: &ServiceKey,
        id: ReplicaId,
        reason: StopReason,
        at: Timestamp,
        changes: &mut Changes,
    ) {
        let Some(slot) = self.replicas.get(&id).map(|replica| replica.slot) else { return };
        let has_names = self.follows(Rule::NameEventSubjects);
        let words = if has_names { reason.describe(|node| self.node_name(node)) } else { reason.to_string() };
        let kind = match &reason {
            StopReason::Failed { reason } => {
                EventKind::ReplicaFailed { replica: id, slot, reason: reason.clone() }
            }
            StopReason::ScaledDown { .. }
            | StopReason::Replaced { .. }
            | StopReason::Deleted
            | StopReason::NodeDown { .. }
            | StopReason::NodeDrained { .. }
            | StopReason::Misplaced { .. }
            | StopReason::Surplus
            | StopReason::VolumesCopied => EventKind::ReplicaStopping { replica: id, slot, reason: words },
        };
        self.record_service_event(at, key, kind);
        self.set_desired(id, Desired::Stopped, Some(reason), changes);
    }

    pub(super) fn set_desired(
        &mut self,
        id: ReplicaId,
        desired: Desired,
        reason: Option<StopReason>,
        changes: &mut Changes,
    ) {
        let Some(replica) = self.replicas.get(&id).cloned() else { return };
        // A second stop ends the time in which a replica may finish its work.
        if !(replica.desired.may_become(desired) || replica.is_finishing() && desired == Desired::Stopped) {
            return;
        }
        self.put_replica(Replica { desired, stop_reason: reason, ..Replica::clone(&replica) });
        changes.replicas.insert(id);
        changes.nodes.extend(replica.node);
    }

    fn step_rollout(&mut self, key: &ServiceKey, step: Step, at: Timestamp) {
        let Some(service) = self.services.get(key).cloned() else { return };
        if !may_follow(&service.rollout.phase, &step) {
            return;
        }
        let mut next = Service::clone(&service);
        let to = service.rollout.to;
        match step {
            Step::Progressed { available } => {
                next.rollout.available = available;
                next.rollout.progressed_at = at;
            }
            Step::Complete => {
                // A rollout without running replicas does not prove that the revision works.
                let has_run = match service.spec.mode {
                    Mode::Replicated => service.replicas() > 0,
                    Mode::Global => self.replicas_of(key).any(|one| one.revision == to && one.run.is_none()),
                    Mode::Job(_) => true,
                };
                if has_run && service.halt().is_none() {
                    self.set_revision_status(key, to, RevisionStatus::Stable);
                }
                self.set_taken_back(key, to, false);
                if service.rollout.from != Some(to) {
                    self.record_service_event(at, key, EventKind::RolloutCompleted { to });
                }
                next.rollout.stage = None;
                next.rollout.phase = RolloutPhase::Completed { at };
            }
            Step::RollBack { back_to, reason } => {
                self.set_revision_status(key, to, RevisionStatus::Failed { reason: reason.clone() });
                self.record_service_event(
                    at,
                    key,
                    EventKind::RollbackStarted { from: to, back_to, reason: reason.clone() },
                );
                if self.revision(key, back_to).is_some_and(|it| next.spec.predates_members(&it.template)) {
                    self.return_to_single(&mut next, at);
                }
                self.set_taken_back(key, back_to, false);
                next.revision = back_to;
                next.rollout.awaited_run = None;
                next.rollout.available = 0;
                next.rollout.progressed_at = at;
                next.rollout.phase = RolloutPhase::RollingBack { back_to, reason };
            }
            Step::RolledBack => self.rolled_back(&mut next, at),
            Step::Pause { reason, cause } => {
                // If a rollback is paused, the target revision is already marked as failed.
                if service.rollout.from != Some(to) && service.revision == to && cause != PauseCause::Release
                {
                    self.set_revision_status(key, to, RevisionStatus::Failed { reason: reason.clone() });
                }
                self.record_service_event(
                    at,
                    key,
                    EventKind::RolloutPaused { to: service.revision, reason: reason.clone() },
                );
                next.rollout.phase = RolloutPhase::Paused { reason, cause, at };
            }
            Step::PauseByUser => {
                let reason = "by a user".to_owned();
                self.record_service_event(at, key, EventKind::RolloutPaused { to, reason: reason.clone() });
                next.rollout.phase = RolloutPhase::Paused { reason, cause: PauseCause::User, at };
            }
            Step::Create { .. }
            | Step::Start { .. }
            | Step::Stop { .. }
            | Step::Forget { .. }
            | Step::Target { .. }
            | Step::Run(_)
            | Step::Stage(_)
            | Step::Maintenance(_)
            | Step::Scale(_)
            | Step::Repair { .. }
            | Step::Instruct(_)
            | Step::Scripts(_)
            | Step::Remove => {
                unreachable!("only steps of a rollout are handed here")
            }
        }
        self.put_service(next);
    }

    /// Completes a rollback, which may have been paused before.
    fn rolled_back(&mut self, next: &mut Service, at: Timestamp) {
        let (back_to, reason) = match next.rollout.phase.clone() {
            RolloutPhase::RollingBack { back_to, reason } => (back_to, reason),
            RolloutPhase::Paused { reason, .. } => {
                let status = self.revision(&next.key, next.rollout.to).map(|failed| failed.status.clone());
                match status {
                    Some(RevisionStatus::Failed { reason }) => (next.revision, reason),
                    Some(RevisionStatus::Untried | RevisionStatus::Stable) | None => (next.revision, reason),
                }
            }
            RolloutPhase::Progressing | RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => {
                return;
            }
        };
        self.record_service_event(at, &next.key, EventKind::RollbackCompleted { back_to });
        next.rollout.stage = None;
        next.rollout.phase = RolloutPhase::RolledBack { back_to, reason, at };
    }

    pub(super) fn set_revision_status(
        &mut self,
        key: &ServiceKey,
        number: RevisionNumber,
        status: RevisionStatus,
    ) {
        if let Some(revision) = self.revision(key, number).cloned() {
            let next = Revision { status, ..Revision::clone(&revision) };
            self.revisions.insert((key.clone(), number), Arc::new(next));
        }
    }

    /// Sets the version of a service to this log entry, which invalidates earlier plans.
    pub(super) fn touch_service(&mut self, key: &ServiceKey) {
        if let Some(service) = self.services.get(key).cloned() {
            self.put_service(Service { version: self.version, ..Service::clone(&service) });
        }
    }
}

/// Returns whether a step is allowed in a phase of a rollout. New rollouts are not steps: users can start them in every
/// phase.
fn may_follow(phase: &RolloutPhase, step: &Step) -> bool {
    match phase {
        RolloutPhase::Progressing => {
            matches!(
                step,
                Step::Progressed { .. }
                    | Step::Complete
                    | Step::RollBack { .. }
                    | Step::Pause { .. }
                    | Step::PauseByUser
            )
        }
        RolloutPhase::RollingBack { .. } => {
            matches!(step, Step::Progressed { .. } | Step::RolledBack | Step::Pause { .. })
        }
        RolloutPhase::Paused { .. } => {
            matches!(step, Step::Complete | Step::RollBack { .. } | Step::RolledBack)
        }
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => false,
    }
}

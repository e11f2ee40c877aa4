//! Leadership: its start and end, and the reconcile loop, which only the leader runs.
//!
//! Events mark services as dirty. The loop plans the next steps of each dirty service and proposes them, and plans
//! nothing else for that service until they are applied. Replicas without a node are placed in the same way: see
//! `placement`.
//!
//! An elected server leads only once it has applied the first entry of its term, and so all earlier ones, and has
//! raised the level of an old state. Requests and sessions that arrive before that are deferred.
//!
//! Start at [`Manager::lead`]. `nodes` decides which nodes are ready; `rebalance` and `spreading` move replicas,
//! and `scaling` chooses their number.

mod placement;
mod recovery_order;
mod refusals;

mod nodes;
pub(crate) mod rebalance;
mod scaling;
mod spreading;
pub(crate) mod timers;
pub mod upkeep;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;
use model::{Millis, NodeId, RolloutPhase, ServiceKey, Timestamp, Version, WaitingOn};
use store::{Changes, Command, Observations, Step};

use crate::{
    Codec, Effect, Event, Manager, MemberError, RequestError, Versioned, log::proposals::Origin,
    sessions::NOT_LEADER,
};
use nodes::Nodes;
use placement::Placement;
use rebalance::Rebalancing;
use scaling::Scaling;
use spreading::Spreading;
use timers::Timers;

/// The pause before a refused proposal is repeated. Proposals are refused while too much is uncommitted and during a
/// leadership transfer.
pub(crate) const RETRY_DELAY: Millis = Millis(100);

/// The knowledge of a leader beyond the state. Empty on followers.
#[derive(Debug, Default)]
pub(crate) struct Leader {
    /// The term that this server leads. Set once it has applied everything that was committed in earlier terms.
    pub(crate) term: Option<u64>,
    dirty: BTreeSet<ServiceKey>,
    /// Services with a proposed plan that is not applied yet.
    in_flight: BTreeSet<ServiceKey>,
    pub(crate) placement: Placement,
    pub(crate) rebalancing: Rebalancing,
    pub(crate) spreading: Spreading,
    pub(crate) scaling: Scaling,
    /// When delayed progress records of a service must be written.
    progress_due: BTreeMap<ServiceKey, Timestamp>,
    pub(crate) waiting_on: Versioned<OrdMap<ServiceKey, Arc<[WaitingOn]>>>,
    /// Names whose digests may differ between the replicated state and the reports of the nodes.
    pub(crate) image_names: BTreeSet<String>,
    /// Services whose rollouts wait for another service or whose placement rules name it, by that service.
    dependents: BTreeMap<ServiceKey, BTreeSet<ServiceKey>>,
    timers: Timers<ServiceKey>,
    /// Whether a transfer of volumes may have reached its next phase.
    pub(crate) are_volumes_dirty: bool,
    pub(crate) nodes: Nodes,
    /// Whether a rollout may have failed. Its release is then decided before other rollouts take their next steps.
    are_releases_due: bool,
    pub(crate) doubts: orchestrator::Doubts,
    /// The last version of the state that had no running deadline. It saves a pass over all services in each tick.
    pub(crate) without_deadlines: Option<Version>,
}

impl Leader {
    pub(crate) fn leads(&self) -> bool {
        self.term.is_some()
    }

    /// Converts all times after the cluster's time was set.
    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        self.timers.translate(&to);
        self.progress_due.values_mut().chain(self.doubts.values_mut()).for_each(|at| *at = to(*at));
        self.rebalancing.due = self.rebalancing.due.map(&to);
        self.spreading.due = self.spreading.due.map(&to);
        // The scaling begins again, as with a new leader.
        self.dirty.extend(std::mem::take(&mut self.scaling).into_services());
        self.nodes.translate(to);
    }

    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.timers.next().into_iter().chain(self.nodes.next_wake()).chain(self.rebalancing.due).min()
    }
}

impl<C: Codec> Manager<C> {
    pub(crate) fn start_leading(&mut self, term: u64) {
        self.clock.lead();
        self.leader = Leader {
            term: Some(term),
            dirty: self.state.services().map(|service| service.key.clone()).collect(),
            placement: Placement::start(&self.state),
            image_names: self.state.image_names().iter().map(|(name, _)| name.clone()).collect(),
            are_releases_due: true,
            ..Leader::default()
        };
        self.directory.start_term(term);
        self.directory.mark_dirty(self.state.nodes().map(|node| node.info.id));
        self.directory.mark_services_dirty(self.state.services().map(|service| service.key.clone()));
        // The first requests to a new cluster may need the newest level.
        self.raise_level();
    }

    /// Drops everything that only a leader may know, and informs the users and agents that wait for it.
    pub(crate) fn stop_leading(&mut self) {
        for proposal in self.proposals.take_all() {
            self.command_lost(proposal.origin);
        }
        self.stop_leading_membership();
        self.redirect_leader_replies();
        if self.leader.leads() {
            self.clock.lead();
            self.leader = Leader::default();
            *self.observed.change() = Observations::default();
            self.close_all_sessions("this server does not lead the cluster any more");
        }
        if !self.is_elected() {
            self.refuse_deferred();
        }
    }

    /// Whether this server won the election, but does not lead yet. Requests are deferred until then.
    pub(crate) fn is_elected(&self) -> bool {
        !self.leader.leads() && self.consensus.leads()
    }

    fn refuse_deferred(&mut self) {
        for event in std::mem::take(&mut self.deferred) {
            match event {
                Event::Request { id, .. } => {
                    self.refuse(id, RequestError::NotLeader { leader: self.consensus.leader() });
                }
                Event::Members { id, .. } => {
                    let error = MemberError::NotLeader { leader: self.consensus.leader() };
                    self.effects.push(Effect::MembersReply { id, result: Err(error) });
                }
                Event::SessionOpened { session, .. } | Event::SubnetRequested { session, .. } => {
                    self.end_session(session, NOT_LEADER.to_owned());
                }
                Event::SessionReport { .. }
                | Event::SessionHeartbeat { .. }
                | Event::SessionDirectoryApplied { .. }
                | Event::SessionVolumes { .. }
                | Event::SessionProxy { .. }
                | Event::SessionTrial { .. }
                | Event::SessionLoad { .. }
                | Event::SessionClosed { .. } => {}
                Event::Tick
                | Event::Read { .. }
                | Event::Peer { .. }
                | Event::PeerDisconnected { .. }
                | Event::Unreachable { .. }
                | Event::SnapshotSent { .. }
                | Event::Persisted { .. }
                | Event::SnapshotWritten(_) => unreachable!("only requests and session events are deferred"),
            }
        }
    }

    /// Handles everything that is dirty or due. Returns whether there was anything.
    pub(crate) fn lead(&mut self, now: Timestamp) -> bool {
        if !self.leader.leads() {
            return false;
        }
        let mut anything = self.watch_nodes(now) | self.end_refusals(now);
        let deferred = std::mem::take(&mut self.deferred);
        anything |= !deferred.is_empty();
        for event in deferred {
            self.handle(now, event);
        }
        if std::mem::take(&mut self.leader.are_releases_due) {
            anything = true;
            self.advance_releases(now);
        }
        let expired = self.leader.timers.take_expired(now);
        self.leader.dirty.extend(expired);
        let ready: Vec<ServiceKey> = self.leader.dirty.difference(&self.leader.in_flight).cloned().collect();
        for service in ready {
            anything = true;
            self.leader.dirty.remove(&service);
            self.reconcile(now, service);
        }
        anything |= self.advance_volumes(now) | self.rebalance_if_due(now) | self.spread_if_due(now);
        // After a restore, the first report of a node may add replicas that use its resources.
        let is_reported = self.state.after_restore().unchecked.len()
            == self.proposed_state().after_restore().unchecked.len();
        if is_reported && self.leader.placement.take_due() {
            anything = true;
            self.place(now);
        }
        anything
    }

    fn reconcile(&mut self, now: Timestamp, key: ServiceKey) {
        self.watch_placement_inputs(now, &key);
        self.watch_load(now, &key);
        let Some(based_on) = self.state.service(&key).map(|service| service.version) else {
            self.leader.timers.set(&key, None);
            self.leader.progress_due.remove(&key);
            self.leader.waiting_on.change_if(|waiting_on| waiting_on.remove(&key).is_some());
            return;
        };
        let mut plan = orchestrator::reconcile(&self.state, &self.observed, &key, &mut self.ids, now);
        if let Some(holder) =
            self.state.service(&key).and_then(|it| orchestrator::holder(&self.state, &self.observed, it, now))
        {
            self.leader.dependents.entry(holder.key.clone()).or_default().insert(key.clone());
        }
        plan.steps.splice(..0, self.end_finishing(&key));
        self.add_schedule(now, &key, &mut plan);
        self.leader.timers.set(&key, plan.wake_at);
        self.set_waiting_on(&key, plan.waiting_on);
        if let Some(request) = plan.trial {
            self.send_trial(now, request);
        }
        if let Some(later) = self.delay_progress(now, &key, &plan.steps) {
            let wake_at = plan.wake_at.map_or(later, |at| at.min(later));
            return self.leader.timers.set(&key, Some(wake_at));
        }
        if plan.steps.is_empty() {
            return;
        }
        let command = Command::Progress { service: key.clone(), based_on, steps: plan.steps, at: now };
        match self.propose_command(command, Origin::Plan(key.clone())) {
            Ok(()) => {
                self.leader.in_flight.insert(key);
            }
            // A rejection means that a change of the service is proposed. The service is reconciled again once that is
            // applied.
            Err(error) => {
                tracing::debug!(%error, service = %key, "a plan could not be proposed");
                self.leader.timers.set(&key, Some(now + RETRY_DELAY));
            }
        }
    }

    /// Registers a service for the changes of nodes and other services that its placement depends on.
    fn watch_placement_inputs(&mut self, now: Timestamp, key: &ServiceKey) {
        self.watch_nodes_for(key);
        let service = self.state.service(key).map(|service| &**service);
        self.leader.rebalancing.note(now, key, service);
        let rules = service.map(|service| &service.spec.placement);
        for name in rules.into_iter().flat_map(|rules| rules.with.iter().chain(&rules.apart_from)) {
            let other = ServiceKey { namespace: key.namespace.clone(), name: name.clone() };
            self.leader.dependents.entry(other).or_default().insert(key.clone());
        }
    }

    /// Returns the time until which a plan waits that only records progress; see [`crate::Config::progress_delay`].
    /// `None` if the plan is empty, or has a step that nodes wait for.
    fn delay_progress(&mut self, now: Timestamp, key: &ServiceKey, steps: &[Step]) -> Option<Timestamp> {
        let only_records = !steps.is_empty() && steps.iter().all(Step::is_note);
        if only_records {
            let due = *self.leader.progress_due.entry(key.clone()).or_insert(now + self.progress_delay);
            if due > now {
                return Some(due);
            }
        }
        self.leader.progress_due.remove(key);
        None
    }

    fn set_waiting_on(&mut self, key: &ServiceKey, mut waiting_on: Vec<WaitingOn>) {
        for waiting in &waiting_on {
            if let WaitingOn::Dependency { service } = waiting {
                let dependency = ServiceKey { namespace: key.namespace.clone(), name: service.clone() };
                self.leader.dependents.entry(dependency).or_default().insert(key.clone());
            }
        }
        waiting_on.extend(self.leader.placement.unplaceable.get(key).into_iter().flatten().cloned());
        let known = self.leader.waiting_on.get(key).map_or(&[][..], |known| known);
        if *known == *waiting_on {
            return;
        }
        if waiting_on.is_empty() {
            self.leader.waiting_on.change().remove(key);
        } else {
            self.leader.waiting_on.change().insert(key.clone(), waiting_on.into());
        }
    }

    pub(crate) fn plan_applied(&mut self, service: ServiceKey) {
        self.leader.are_releases_due |= self.state.service(&service).is_some_and(|it| {
            !matches!(it.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Completed { .. })
        });
        self.leader.in_flight.remove(&service);
        self.leader.dirty.insert(service);
    }

    pub(crate) fn mark_dirty(&mut self, services: impl IntoIterator<Item = ServiceKey>) {
        self.leader.dirty.extend(services);
    }

    /// Dependents register again when they are reconciled, if they still wait.
    pub(crate) fn mark_dependents_dirty(&mut self, service: &ServiceKey) {
        let dependents = self.leader.dependents.remove(service).unwrap_or_default();
        self.directory.mark_services_dirty(dependents.iter().cloned());
        self.mark_dirty(dependents);
    }

    /// Marks everything as dirty that depends on the changes of a committed command.
    pub(crate) fn handle_changes(&mut self, changes: Changes) {
        if !self.leader.leads() {
            return;
        }
        self.leader.placement.handle_changes(&self.state, &changes);
        self.note_node_versions(&changes.nodes);
        self.leader.are_volumes_dirty = self.state.volumes().transfers().next().is_some();
        for id in &changes.forgotten {
            self.observed.change().forget(*id);
            self.directory.draining.forget(*id);
        }
        changes.services.iter().for_each(|service| self.mark_dependents_dirty(service));
        self.directory.mark_services_dirty(changes.services.iter().cloned());
        self.mark_dirty(changes.services);
        for node in &changes.nodes {
            let images = self.observed.node(*node).into_iter().flat_map(|report| report.images.keys());
            self.leader.image_names.extend(images.cloned());
        }
        let removed: Vec<NodeId> =
            changes.nodes.iter().filter(|node| self.state.node(**node).is_none()).copied().collect();
        removed.into_iter().for_each(|node| self.node_removed(node));
        self.mark_nodes_dirty(changes.nodes);
    }
}

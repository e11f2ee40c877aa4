//! The core of the agent: decides how to bring the replicas of this node to their desired state. Pure.
//!
//! [`Core::handle`] takes one [`Event`] and returns [`Action`]s. [`Core::next_wake`] returns the time of the next
//! [`Event::Wake`]. The core reads no clock, does no I/O and uses no random numbers, so the agent, the scripts in
//! `tests/scripts` and the simulator run the same code.
//!
//! Invariants:
//! - Records are saved before the actions that depend on them; see [`action`] for the exact order.
//! - Nothing is started, stopped or removed before the events `LedgerRestored` and `HostInspected`.
//! - A container starts only after the exit of its previous attempt was processed. Two attempts never run at once.
//! - A replica with published ports is reported as ready only when the load balancer sends it connections.
//! - A container receives its stop signal only after the load balancer has confirmed the removal of its replica, or has
//!   not answered for five seconds.
//! - Replicas with `onPartition: stop` run only under a lease ([`lease`]).
//! - At most one replica uses a volume at a time ([`writers`]).
//! - An attempt of a run starts at most once ([`once`]).
//! - The desired state of a replica only moves forward, regardless of the order of messages.
//!
//! Start reading at `next_step` in [`replica`], the table of transitions. Continue with [`container`] (starts and
//! exits), [`health`] (probes), [`stopping`], [`adoption`] (after a restart of the agent) and [`dispatch`]
//! (assignments). [`instructions`] stops and starts containers in place, and [`sleep`] does so for idle ones.

mod adoption;
mod attempts;
mod balancer;
mod callers;
mod container;
mod dispatch;
mod endpoints;
mod file_access;
mod gauge;
mod health;
mod hooks;
mod instructions;
mod lease;
mod load;
mod observe;
mod once;
mod orphans;
mod policies;
mod probes;
mod published;
mod replica;
mod restart;
mod running;
mod sleep;
mod stopping;
mod wakes;
mod writers;

mod action;
mod event;
mod id;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use model::{Assignment, ContentId, Digest, Observed, Phase, ReplicaId, Sleep, Timestamp};

pub use action::{
    Action, Change, Condition, ContainerExit, GateOrder, ProbeTarget, SIGTERM, StopSignal, Volumes,
};
pub use endpoints::ServiceEndpoints;
pub use event::{
    ActionError, ContainerStatus, Event, Fault, GateState, Inventory, Ports, Prepared, ProbeFailure,
    ProbeKind, Sample, ShutdownReason, SignalEffect, Started,
};
pub use file_access::FileAccess;
pub use id::{ContainerId, ContainerIdError};
pub use observe::Overview;
pub use published::Published;
pub use record::{ContainerRecord, ContainerStage, Record};

use crate::{
    balancer::Balancer,
    gauge::Duty,
    lease::Lease,
    orphans::Orphans,
    replica::{Effects, Registration, Replica},
    wakes::Wakes,
};

#[derive(Debug, Default)]
pub struct Core {
    lifecycle: Lifecycle,
    replicas: BTreeMap<ReplicaId, Replica>,
    orphans: Orphans,
    balancer: Balancer,
    sequence: Option<u64>,
    lease: Lease,
    wakes: Wakes,
    /// The replicas of which the host had containers at the start, but the ledger had no record.
    unrecorded: BTreeSet<ReplicaId>,
    /// The replicas that wait for another writer of their volumes.
    waiting_for_volumes: BTreeSet<ReplicaId>,
    /// During a batch, the replicas whose changes the load balancer does not have yet.
    batch: Option<BTreeSet<ReplicaId>>,
}

/// The lifecycle of the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lifecycle {
    /// The ledger or the host's inventory is still missing. Assignments are stored, but nothing is changed on the host.
    #[default]
    Recovering,
    Active,
    /// All replicas stop. If only the agent ends, only attempts are reported, because the control plane did not
    /// request the stops.
    ShuttingDown(ShutdownReason),
}

impl Lifecycle {
    fn reports(self, replica: &Replica) -> bool {
        match self {
            Lifecycle::Recovering => false,
            Lifecycle::Active => true,
            // The next agent does not start an attempt again.
            Lifecycle::ShuttingDown(reason) => reason.is_reported() || replica.is_attempt(),
        }
    }
}

impl Core {
    pub fn new() -> Core {
        Core::default()
    }

    /// Handles an event. See [`Action`] for the order in which the returned actions must be executed.
    pub fn handle(&mut self, now: Timestamp, event: Event) -> Vec<Action> {
        let mut out = Effects::default();
        let concerns_all = event.concerns_all();
        let mut touched = self.apply(now, event, &mut out);
        let mut balance_changed = false;
        if self.lifecycle != Lifecycle::Recovering {
            self.orphans.step(now, &mut out);
            for id in &touched {
                balance_changed |= self.step(now, *id, &mut out);
            }
            // The event or the steps above may have ended the writers that these replicas wait for.
            for id in std::mem::take(&mut self.waiting_for_volumes) {
                balance_changed |= self.step(now, id, &mut out);
                touched.insert(id);
            }
        }
        if let Some(batch) = self.batch.as_mut().filter(|_| balance_changed) {
            batch.extend(&touched);
        }
        let actions = self.finish(now, &touched, balance_changed, out);
        if concerns_all {
            self.set_all_wakes();
        }
        actions
    }

    /// Postpones the orders for the load balancer until [`Core::end_batch`]. Each order is computed from all replicas,
    /// so one for each event would make the cost of many starts quadratic.
    pub fn begin_batch(&mut self) {
        self.batch.get_or_insert_default();
    }

    /// Returns the actions that the batch has postponed; none without a batch.
    pub fn end_batch(&mut self, now: Timestamp) -> Vec<Action> {
        let Some(changed) = self.batch.take() else { return Vec::new() };
        self.finish(now, &changed, !changed.is_empty(), Effects::default())
    }

    fn set_all_wakes(&mut self) {
        self.replicas.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.set_wake(id));
    }

    fn set_wake(&mut self, id: ReplicaId) {
        let replica = self.replicas.get(&id).filter(|_| !self.orphans.blocks(id));
        self.wakes.set(id, replica.and_then(Replica::wake));
    }

    /// Returns the latest time for the next [`Event::Wake`].
    pub fn next_wake(&self) -> Option<Timestamp> {
        match self.lifecycle {
            Lifecycle::Recovering => None,
            Lifecycle::Active | Lifecycle::ShuttingDown(_) => {
                self.wakes.first().into_iter().chain(self.orphans.wake()).min()
            }
        }
    }

    /// Returns the observed state of all replicas, for the hello of a new session.
    ///
    /// Empty before the host was inspected: the ledger has the state that an earlier agent saw, and containers may have
    /// ended since. The replicas are reported after the inspection.
    pub fn observed(&self) -> Vec<Observed> {
        match self.lifecycle {
            Lifecycle::Recovering => Vec::new(),
            Lifecycle::Active | Lifecycle::ShuttingDown(_) => {
                self.replicas.values().map(Replica::observed).collect()
            }
        }
    }

    pub fn observed_of(&self, replica: ReplicaId) -> Option<Observed> {
        let known = self.replicas.get(&replica).filter(|_| self.lifecycle != Lifecycle::Recovering);
        known.map(Replica::observed)
    }

    /// Returns the observed state of all replicas with their services.
    pub fn overview(&self) -> Vec<Overview> {
        self.replicas.values().map(Replica::overview).collect()
    }

    pub fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.replicas.values().map(|replica| &replica.record.assignment)
    }

    pub fn assignment(&self, replica: ReplicaId) -> Option<&Assignment> {
        self.replicas.get(&replica).map(|replica| &replica.record.assignment)
    }

    /// Returns the sequence number of the last applied dispatch, or `None` while an increment is missing.
    pub fn sequence(&self) -> Option<u64> {
        self.sequence
    }

    /// Returns the contents of configs and secrets that the containers of all replicas use.
    pub fn contents(&self) -> BTreeSet<ContentId> {
        let used = self.assignments().flat_map(|assignment| assignment.template.value_refs());
        used.filter_map(|used| used.content).collect()
    }

    /// Returns the images that the containers of all replicas use.
    pub fn images(&self) -> BTreeSet<Digest> {
        let templates = self.assignments().map(|assignment| &assignment.template);
        templates.flat_map(|template| template.digests()).collect()
    }

    /// Whether everything is stopped and cleaned up after [`Event::Shutdown`].
    pub fn is_closed(&self) -> bool {
        let is_gone = |replica: &Replica| match replica.record.phase {
            Phase::Assigned | Phase::Removed => true,
            Phase::Completed | Phase::Failed => replica.is_clean(),
            Phase::Preparing | Phase::Prepared | Phase::Running | Phase::Stopping => false,
        };
        self.shutdown_reason().is_some() && self.orphans.is_empty() && self.replicas.values().all(is_gone)
    }

    fn shutdown_reason(&self) -> Option<ShutdownReason> {
        match self.lifecycle {
            Lifecycle::ShuttingDown(reason) => Some(reason),
            Lifecycle::Recovering | Lifecycle::Active => None,
        }
    }

    /// Applies an event to the state. Returns the replicas that need a step.
    fn apply(&mut self, now: Timestamp, event: Event, out: &mut Effects) -> BTreeSet<ReplicaId> {
        match event {
            Event::LedgerRestored(records) => {
                for record in records {
                    let saved = Some(record.clone());
                    // The ports of an earlier agent remain in effect until the first order of this one.
                    let registration =
                        record.ready_since.map_or(Registration::Absent, |_| Registration::Active);
                    let replica = Replica { saved, registration, ..Replica::new(record) };
                    self.replicas.insert(replica.id(), replica);
                }
                BTreeSet::new()
            }
            Event::HostInspected(found) => {
                self.lifecycle = Lifecycle::Active;
                self.adopt(now, found, out)
            }
            Event::Assigned(dispatch) => self.assigned(now, dispatch, out),
            Event::DirectoryRestored(directory) => {
                self.balancer.restore_directory(directory);
                BTreeSet::new()
            }
            Event::DirectoryUpdated(update) => {
                if !self.balancer.update_directory(update) {
                    out.actions.push(Action::ReopenSession);
                }
                self.with_new_duty().collect()
            }
            Event::NodesUnreachable(nodes) => {
                self.balancer.set_unreachable(nodes);
                BTreeSet::new()
            }
            Event::Leaving(addresses) => {
                self.balancer.set_leaving(addresses);
                BTreeSet::new()
            }
            Event::LeaseRenewed { until } => {
                self.lease.renew(until);
                let needing = self.replicas.values().filter(|replica| replica.needs_lease());
                needing.map(Replica::id).collect()
            }
            Event::Prepared { replica, result } => self.with_replica(replica, |r| r.prepared(now, result)),
            Event::Started { id, result } => self.started(now, &id, result, out),
            Event::Exited { id, exit } => {
                if self.orphans.exited(&id, out) {
                    return BTreeSet::from([id.replica]);
                }
                self.with_container(&id, out, |r, index, out| r.exited(now, index, exit, out))
            }
            Event::SignalObserved { id, effect } => {
                self.with_container(&id, out, |r, index, _| r.signal_observed(index, effect))
            }
            Event::LimitHits { id, reached } => {
                self.with_container(&id, out, |r, index, _| r.live[index].limits = reached)
            }
            Event::StorageMeasured { id, written } => {
                self.with_container(&id, out, |r, index, _| r.measured(now, index, written))
            }
            Event::VolumesCompared { replica, unchanged, until_stop } => self.with_replica(replica, |r| {
                (r.unchanged_volumes, r.unchanged_until_stop) = (unchanged, until_stop)
            }),
            // The containers of a replica share its ports, so the newest observation counts.
            Event::Ipv6Observed { id, ipv6 } => self.with_container(&id, out, |r, _, _| {
                r.live.iter_mut().for_each(|live| live.ipv6 = Some(ipv6.clone()));
            }),
            Event::PortsObserved { id, ports } => {
                self.with_container(&id, out, |r, index, _| r.ports_observed(index, ports))
            }
            Event::Awaited { id } => self.with_container(&id, out, |r, index, _| r.awaited(now, index)),
            Event::Sampled { replica, sample } => self.with_replica(replica, |r| r.sampled(now, sample, out)),
            Event::Measured { replica, result } => {
                self.with_replica(replica, |r| r.load_measured(now, result, out))
            }
            Event::Gated { replica, result } => self.with_replica(replica, |r| r.gated(now, result)),
            Event::Knocked { replica } => self.with_replica(replica, Replica::knocked),
            Event::HooksEnded { id, kind, result } => {
                self.with_container(&id, out, |r, index, _| r.hooks_ended(index, kind, result))
            }
            Event::Probed { id, kind, result } => {
                self.with_container(&id, out, |r, index, _| r.probed(now, index, kind, result))
            }
            Event::Frozen { replica, result } => self.with_replica(replica, |r| r.frozen(now, result)),
            Event::Attached { replica } => self.with_replica(replica, |r| r.attached_at = Some(now)),
            Event::Detached { replica, cause } => self.with_replica(replica, |r| r.detached(now, cause)),
            Event::Balanced { serial } => {
                if let Some(version) = self.balancer.confirmed(serial) {
                    out.actions.push(Action::ConfirmDirectory { version });
                }
                // The drain pauses that start now end with a wake, so these replicas need no step.
                self.replicas.values_mut().for_each(|replica| replica.removal_confirmed(now, serial));
                let joined = self.replicas.values_mut().filter_map(|r| {
                    (r.registration_confirmed(serial) || r.awaits_policies).then_some(r.id())
                });
                let joined = BTreeSet::from_iter(joined);
                joined.into_iter().chain(self.with_new_duty()).collect()
            }
            Event::ProxyDraining(addresses) => self
                .replicas
                .values_mut()
                .filter_map(|r| r.proxy_drains(&addresses).then_some(r.id()))
                .collect(),
            Event::Cleaned { replica, result } if self.orphans.blocks(replica) => {
                self.orphans.cleaned(now, replica, result);
                BTreeSet::from([replica])
            }
            Event::Cleaned { replica, result } => self.with_replica(replica, |r| r.cleaned(now, result)),
            Event::Wake => self.wakes.due(now),
            Event::Shutdown(reason) => {
                self.lifecycle = Lifecycle::ShuttingDown(reason);
                self.replicas.keys().copied().collect()
            }
        }
    }

    fn with_replica(&mut self, id: ReplicaId, what: impl FnOnce(&mut Replica)) -> BTreeSet<ReplicaId> {
        self.replicas.get_mut(&id).map(what).map(|()| id).into_iter().collect()
    }

    fn started(
        &mut self,
        now: Timestamp,
        id: &ContainerId,
        result: Result<Started, ActionError>,
        out: &mut Effects,
    ) -> BTreeSet<ReplicaId> {
        let listens = self.assignment(id.replica).is_some_and(|it| self.balancer.listens(&it.service));
        self.with_container(id, out, |replica, index, out| {
            replica.started(now, index, result, out);
            if replica.record.sleep == Sleep::Waking {
                replica.await_wake(index, out);
            } else if listens {
                replica.await_listener(index, out);
            }
        })
    }

    /// Applies `what` to a container. Ignores events of earlier attempts.
    fn with_container(
        &mut self,
        id: &ContainerId,
        out: &mut Effects,
        what: impl FnOnce(&mut Replica, usize, &mut Effects),
    ) -> BTreeSet<ReplicaId> {
        let Some(replica) = self.replicas.get_mut(&id.replica) else { return BTreeSet::new() };
        let Some(index) = replica.index_of(id) else { return BTreeSet::new() };
        what(replica, index, out);
        BTreeSet::from([id.replica])
    }

    /// Advances a replica. Returns whether its part in the load balancer changed.
    fn step(&mut self, now: Timestamp, id: ReplicaId, out: &mut Effects) -> bool {
        if self.orphans.blocks(id) {
            return false;
        }
        let shutdown = self.shutdown_reason();
        let other_writer = self.other_writer(id);
        let duty = self.replicas.get(&id).map(|replica| self.duty(replica));
        let Some((replica, duty)) = self.replicas.get_mut(&id).zip(duty) else { return false };
        replica.gauge.duty = duty;
        if other_writer.is_some() {
            self.waiting_for_volumes.insert(id);
        }
        replica.other_writer = other_writer;
        replica.awaits_policies = self.balancer.lacks_confinement(replica);
        replica.is_server = self.balancer.listens(&replica.record.assignment.service);
        replica.routed_host = self.balancer.routed_host(&replica.record.assignment.service);
        replica.step(now, shutdown, self.lease, out);
        replica.last_balanced != Some(replica.balance_state())
    }

    fn with_new_duty(&self) -> impl Iterator<Item = ReplicaId> {
        self.replicas.values().filter(|replica| replica.gauge.duty != self.duty(replica)).map(Replica::id)
    }

    fn duty(&self, replica: &Replica) -> Duty {
        let Record { assignment, listed_revision, .. } = &replica.record;
        let Some(listed) = self.balancer.listed(&assignment.service).filter(|_| !replica.is_attempt()) else {
            return Duty::default();
        };
        let is_first = || self.balancer.ready_slots(&assignment.service).all(|slot| slot >= assignment.slot);
        Duty::of(assignment, listed, listed.is_watched && listed.revision == *listed_revision, is_first)
    }

    /// Orders the actions: the save first, then the load balancer, then the actions of the replicas. Updates the wakes.
    fn finish(
        &mut self,
        now: Timestamp,
        touched: &BTreeSet<ReplicaId>,
        balance_changed: bool,
        out: Effects,
    ) -> Vec<Action> {
        let rebalances = self.lifecycle != Lifecycle::Recovering
            && self.batch.is_none()
            && (balance_changed || !self.balancer.is_current());
        let mut actions = Vec::new();
        if rebalances {
            self.rebalance(now, &mut actions);
        }
        actions.extend(out.actions);
        let (changes, reports) = self.collect_changes(touched);
        if !reports.is_empty() {
            actions.push(Action::Report(reports));
        }
        if !out.exits.is_empty() && self.lifecycle == Lifecycle::Active {
            actions.push(Action::Exits(out.exits));
        }
        if !changes.is_empty() {
            actions.insert(0, Action::Save(changes));
        }
        // Some of the touched replicas may have been removed.
        touched.iter().for_each(|id| self.set_wake(*id));
        if rebalances {
            self.set_all_wakes();
        }
        actions
    }

    fn rebalance(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        actions.extend(self.balancer.update(self.replicas.values()));
        for replica in self.replicas.values_mut() {
            self.balancer.order_registration(replica);
            self.balancer.order_policies(replica);
            self.balancer.order_removal(replica, now);
            replica.last_balanced = Some(replica.balance_state());
        }
    }

    /// Returns the changes that the ledger and the control plane do not have yet. Forgets removed replicas that are no
    /// longer assigned.
    fn collect_changes(&mut self, touched: &BTreeSet<ReplicaId>) -> (Vec<Change>, Vec<Observed>) {
        let (mut changes, mut reports) = (Vec::new(), Vec::new());
        for id in touched {
            let Some(replica) = self.replicas.get_mut(id) else { continue };
            if self.lifecycle.reports(replica) {
                reports.extend(replica.take_unreported());
            }
            if replica.record.dropped && replica.record.phase == Phase::Removed {
                self.replicas.remove(id);
                changes.push(Change::Forget(*id));
            } else if replica.saved.as_ref() != Some(&replica.record) {
                replica.saved = Some(replica.record.clone());
                changes.push(Change::Put(Box::new(replica.record.clone())));
            }
        }
        (changes, reports)
    }
}

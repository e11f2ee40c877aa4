//! Planned gaps: the times in which a service has no ready replica because of a stop-first update, a restart, a drain or
//! the move of a volume. Proxies and load balancers let their clients wait then ([`model::ListedService::holds`]).
//!
//! A gap begins in the same directory update that removes the last ready replica. It ends when another one is ready,
//! when the rollout is paused, or after the time that a replica has to become ready. This is not stored: a new leader
//! finds the gaps whose cause is still visible in the state.
//!
//! A service with `serveUnready` may need connections to become ready, like the members of a quorum that are all
//! updated at once. So connections wait only until shortly after its new replica has opened a port
//! ([`model::ListedService::admits_peers`]), and requests for half of that replica's time. Such a service has no gaps
//! before it was ever stable.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Desired, Millis, Mode, Observed, Operation, Replica, RevisionStatus, RolloutPhase, Service, ServiceKey,
    StopReason, Timestamp,
};
use store::{Observations, State};

use crate::leader::timers::Timers;

/// The time that a replica with an open port has to become ready before its peers may connect. Many servers open their
/// port first, and answer with errors for a moment.
const PEERS_WAIT: Millis = Millis::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// Whether clients still wait. An expired gap remains until the service recovers, so that it does not begin again.
    open: BTreeMap<ServiceKey, bool>,
    ends: Timers<ServiceKey>,
    /// The services with `serveUnready` whose gap has a new replica.
    starting: BTreeSet<ServiceKey>,
    /// Those whose new replica has opened a port, and whether their peers may connect by now.
    listening: BTreeMap<ServiceKey, bool>,
    admissions: Timers<ServiceKey>,
}

impl Gaps {
    /// Returns whether the clients of a service have to wait now.
    pub(crate) fn update(
        &mut self,
        state: &State,
        observed: &Observations,
        service: &Service,
        has_ready: bool,
        now: Timestamp,
    ) -> bool {
        let key = &service.key;
        if has_ready || !expects_replicas(state, service) {
            self.close(key);
        } else if !self.open.contains_key(key) && has_planned_cause(state, observed, service) {
            self.open.insert(key.clone(), true);
            self.ends.set(key, Some(now + service.spec.update.healthy_deadline));
        }
        if service.spec.serve_unready && self.holds(key) {
            self.follow_start(state, observed, service, now);
        }
        self.holds(key)
    }

    /// Shortens the gap of a service with `serveUnready` as its new replicas start.
    fn follow_start(&mut self, state: &State, observed: &Observations, service: &Service, now: Timestamp) {
        let key = &service.key;
        let new = state
            .replicas_of(key)
            .filter(|replica| replica.run.is_none() && replica.desired == Desired::Running);
        // In a restart, the old program listens until its node has carried out the instruction.
        let is_old = |seen: &Observed| seen.instruction.number < service.instruction.number;
        let seen: Vec<_> =
            new.filter_map(|replica| observed.replica(replica.id)).filter(|seen| !is_old(seen)).collect();
        if seen.iter().any(|seen| seen.address.is_some()) && self.starting.insert(key.clone()) {
            self.ends.set(key, Some(now + Millis(service.spec.update.healthy_deadline.0 / 2)));
        }
        if !seen.iter().any(|seen| seen.listens) {
            self.exclude_peers(key);
        } else if !self.listening.contains_key(key) {
            self.listening.insert(key.clone(), false);
            self.admissions.set(key, Some(now + PEERS_WAIT));
        }
    }

    fn exclude_peers(&mut self, key: &ServiceKey) {
        self.listening.remove(key);
        self.admissions.set(key, None);
    }

    pub(crate) fn admits_peers(&self, key: &ServiceKey) -> bool {
        self.holds(key) && self.listening.get(key) == Some(&true)
    }

    /// Whether the clients of a service wait.
    pub(crate) fn holds(&self, key: &ServiceKey) -> bool {
        self.open.get(key) == Some(&true)
    }

    pub(crate) fn close(&mut self, key: &ServiceKey) {
        if self.open.remove(key).is_some() {
            self.starting.remove(key);
            self.exclude_peers(key);
            self.ends.set(key, None);
        }
    }

    /// Returns the services whose clients or peers have stopped waiting since the last call.
    pub(crate) fn expire(&mut self, now: Timestamp) -> Vec<ServiceKey> {
        let expired: Vec<ServiceKey> = self.ends.take_expired(now).into_iter().collect();
        self.open.extend(expired.iter().map(|key| (key.clone(), false)));
        let admitted: Vec<ServiceKey> = self.admissions.take_expired(now).into_iter().collect();
        self.listening.extend(admitted.iter().map(|key| (key.clone(), true)));
        [expired, admitted].concat()
    }

    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.ends.next().into_iter().chain(self.admissions.next()).min()
    }

    /// Converts all times after the cluster's time was set.
    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        self.ends.translate(&to);
        self.admissions.translate(&to);
    }
}

fn expects_replicas(state: &State, service: &Service) -> bool {
    let has_node = service.spec.mode != Mode::Global
        || state.replicas_of(&service.key).any(|replica| replica.fills_slot());
    let was_stable = || state.revisions(&service.key).any(|one| one.status == RevisionStatus::Stable);
    service.should_serve()
        && has_node
        && (!service.spec.serve_unready || was_stable())
        && !matches!(service.rollout.phase, RolloutPhase::Paused { .. })
}

/// An update explains a gap only until a new replica has been ready. Later gaps are failures of that replica.
fn has_planned_cause(state: &State, observed: &Observations, service: &Service) -> bool {
    let replicas = || state.replicas_of(&service.key);
    let was_ready = |replica: &Replica| {
        replica.revision == service.revision
            && observed.replica(replica.id).is_some_and(|seen| seen.timeline.ready.is_some())
    };
    let is_restarted = |replica: &Replica| {
        let (last, seen) = (service.instruction, observed.replica(replica.id));
        let awaits = |seen: &Observed| seen.instruction != last && seen.ready_since.is_some();
        last.operation == Operation::Restart
            && last.ends(replica.slot)
            && seen.is_some_and(|seen| awaits(seen))
    };
    let is_update = !service.rollout.phase.is_over() && service.rollout.from.is_some();
    is_update && !replicas().any(|replica| was_ready(replica))
        || replicas().any(|replica| is_stopped_by_plan(replica) || is_restarted(replica))
}

fn is_stopped_by_plan(replica: &Replica) -> bool {
    replica.stop_reason.as_ref().is_some_and(|reason| match reason {
        StopReason::Replaced { .. }
        | StopReason::NodeDrained { .. }
        | StopReason::Misplaced { .. }
        | StopReason::Surplus
        | StopReason::VolumesCopied => true,
        StopReason::ScaledDown { .. }
        | StopReason::Failed { .. }
        | StopReason::Deleted
        | StopReason::NodeDown { .. } => false,
    })
}

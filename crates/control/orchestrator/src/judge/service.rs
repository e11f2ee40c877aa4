//! The judgement that users get about the last rollout of a service. Start at [`Judge::service`].

use std::sync::Arc;

use imbl::OrdMap;
use model::{
    Desired, Millis, Mode, OnFailure, PauseCause, Replica, RolloutPhase, Service, ServiceKey, Strategy,
    Timestamp, Unplaceable, WaitingOn,
    verdict::{Doubt, Failure, Judgement, Reason, Verdict},
};
use store::{Observations, State};

use crate::facts::counts::Counts;

/// The time in which other replicas may free resources, a program may open its port, or a rollout may end by itself.
pub(super) const PATIENCE: Millis = Millis::from_secs(10);
/// The same while nodes are unreachable. Agents need some seconds to find a new leader.
pub(super) const PATIENCE_WITH_NODES: Millis = Millis::from_secs(30);

/// The leader's knowledge at one moment. All methods are pure.
#[derive(Clone, Copy, Debug)]
pub struct Judge<'a> {
    pub state: &'a State,
    pub observed: &'a Observations,
    /// The waits of the last plans, with those for nodes.
    pub waiting_on: &'a OrdMap<ServiceKey, Arc<[WaitingOn]>>,
    /// The cluster's time.
    pub now: Timestamp,
}

/// Returns the result of the last rollout. A job that does not run for each change is done once it is stored.
pub fn verdict_of_rollout(service: &Service) -> Verdict {
    let (to, is_job) = (service.rollout.to, service.spec.is_job());
    Verdict::Failed(match &service.rollout.phase {
        _ if is_job && service.spec.rollout_cause().is_none() => return Verdict::Done,
        RolloutPhase::Progressing if service.awaits_promotion() => return Verdict::AwaitsPromotion,
        RolloutPhase::Progressing if service.only_keeps_old_replicas() => return Verdict::Done,
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => return Verdict::Open,
        RolloutPhase::Completed { .. } => return Verdict::Done,
        RolloutPhase::Paused { reason, .. } | RolloutPhase::RolledBack { reason, .. } if is_job => {
            let kind = if service.awaits_unknown_run() { Reason::UnknownRun } else { Reason::Run };
            kind.with(format!("did not succeed: {reason}"))
        }
        RolloutPhase::RolledBack { back_to, reason, .. } => Reason::RolledBack
            .with(format!("revision {to} failed: {reason}; rolled back to revision {back_to}")),
        RolloutPhase::Paused { cause: PauseCause::User, .. } => {
            Reason::Paused.with(format!("was paused by a user on its way to revision {to}"))
        }
        RolloutPhase::Paused { reason, .. } => Reason::Paused.with(format!("revision {to} failed: {reason}")),
    })
}

pub(super) fn doubt(failure: Failure, patience: Millis) -> Doubt {
    Doubt { failure, patience, arose_at: None }
}

impl<'a> Judge<'a> {
    /// `counts` are those of the service.
    pub fn service(self, service: &Service, counts: Counts) -> Judgement {
        Judgement {
            verdict: verdict_of_rollout(service),
            doubt: self.obstacle(service).or_else(|| self.flaw(service)),
            serves: has_replica(service, counts) && !self.lacks_primary(service, counts),
        }
    }

    pub(super) fn waits(self, service: &ServiceKey) -> &'a [WaitingOn] {
        self.waiting_on.get(service).map_or(&[], |all| all)
    }

    pub(super) fn kept_replicas(self, service: &'a Service) -> impl Iterator<Item = &'a Arc<Replica>> {
        self.state.replicas_of(&service.key).filter(|replica| replica.fills_slot())
    }

    pub(super) fn lacks_primary(self, service: &Service, counts: Counts) -> bool {
        // The last report of a lost node may still claim the role.
        let is_up = |node| self.state.node(node).is_some_and(|node| node.down_since.is_none());
        let replicas = self.state.replicas_of(&service.key).filter(|replica| replica.node.is_some_and(is_up));
        let mut seen = replicas.filter_map(|replica| self.observed.replica(replica.id));
        counts.finished < counts.wanted
            && service.spec.template.main.health.primary.is_some()
            && !seen.any(|seen| seen.is_primary)
    }

    /// Judges the waits that a rollout would continue for long, or without end.
    pub(super) fn obstacle(self, service: &Service) -> Option<Doubt> {
        let (update, replicas) = (&service.spec.update, || self.state.replicas_of(&service.key));
        let awaits_upgrade = update.await_upgrades
            && update.on_failure != OnFailure::Continue
            && service.rollout.phase == RolloutPhase::Progressing;
        // The slots of a run can wait for the room that its other slots use.
        let advances = service.spec.is_job() && replicas().any(|attempt| attempt.node.is_some());
        self.waits(&service.key).iter().find_map(|waiting| match waiting {
            WaitingOn::Placement { slot, reason } if !advances => {
                let running = replicas().filter(|it| it.slot == *slot && it.desired == Desired::Running);
                let surges = update.strategy == Strategy::Rolling && running.count() > 1;
                Some(unplaceable(reason, reason.advice_to_stop_first().filter(|_| surges)))
            }
            WaitingOn::Readiness { deadline, .. } if awaits_upgrade && *deadline <= self.now => {
                let failure = Reason::Upgrade.with(format!("is late: {waiting}"));
                Some(Doubt { failure, patience: PATIENCE, arose_at: Some(*deadline) })
            }
            _ => None,
        })
    }

    /// Judges the faults that have not kept a rollout from completing. Programs with data are not rolled back for a hook.
    pub(super) fn flaw(self, service: &Service) -> Option<Doubt> {
        if verdict_of_rollout(service) != Verdict::Done {
            return None;
        }
        let mut seen = self.kept_replicas(service).filter_map(|replica| self.observed.replica(replica.id));
        if let Some(hook) = seen.find_map(|seen| seen.hooks.failure.as_ref()) {
            let failure = Reason::Hook.with(format!("runs revision {}, but in {hook}", service.revision));
            return Some(Doubt {
                failure,
                patience: Millis::ZERO,
                arose_at: Some(service.rollout.started_at),
            });
        }
        let has_no_node = service.spec.mode == Mode::Global
            && service.halt().is_none()
            && self.kept_replicas(service).next().is_none();
        has_no_node.then(|| unplaceable(&self.why_without_nodes(service), None))
    }

    /// Explains why a global service wants no replica, so that the scheduler is not asked.
    fn why_without_nodes(self, service: &Service) -> Unplaceable {
        let mut reason = Unplaceable::default();
        for node in self.state.nodes() {
            let counter = match service.spec.placement.lacking(&node.effective_labels()) {
                Some((key, value)) => reason.lacking.entry(format!("{key}={value}")).or_default(),
                None if !node.scheduling.is_open() => &mut reason.cordoned,
                None if !self.observed.is_ready(node.info.id) => &mut reason.not_ready,
                None => reason.excluded.entry("`reserved`, `with` or `apartFrom`".to_owned()).or_default(),
            };
            *counter += 1;
            reason.nodes += 1;
        }
        reason
    }
}

pub(super) fn has_replica(service: &Service, counts: Counts) -> bool {
    service.spec.is_job() || counts.finished >= counts.wanted || counts.available > 0
}

fn unplaceable(reason: &Unplaceable, advice: Option<&str>) -> Doubt {
    let failure = Reason::NoNode.with(format!("cannot be scheduled: {reason}{}", advice.unwrap_or_default()));
    doubt(failure, if reason.may_pass() { PATIENCE_WITH_NODES } else { PATIENCE })
}

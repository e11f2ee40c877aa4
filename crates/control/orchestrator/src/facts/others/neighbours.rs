//! The other services of a namespace whose start can explain the exits of a new replica, its failed checks or its errors.
//!
//! Neighbours are the jobs that run for a deploy, and the services that are new or have stopped first. Those that depend
//! on this service, keep exiting or never appear do not count. Start at [`outages`].

use model::{Millis, Name, Observed, RolloutPhase, Service, Timestamp, UpdateOrder};

use crate::facts::{
    Facts, RolloutLimits,
    others::relations::{depends_on, is_only_watched},
    replica::ended_twice,
};

/// The time in which a neighbour has to appear. One without a check counts as up so long after its start.
const STARTS_WITHIN: Millis = Millis::from_secs(30);

/// The time in which a neighbour did not answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    Lasts,
    /// This time is in the future while a ready neighbour without a check may not listen yet.
    Ends(Timestamp),
}

impl Outage {
    pub(crate) fn ends_after(self, at: Timestamp) -> bool {
        self.end().is_none_or(|up| at < up)
    }

    pub(crate) fn end(self) -> Option<Timestamp> {
        match self {
            Outage::Lasts => None,
            Outage::Ends(up) => Some(up),
        }
    }
}

/// Iterates over the last outage of each neighbour.
pub(crate) fn outages(
    facts: &Facts<'_>,
    may_be_needed: impl Fn(&Name) -> bool,
) -> impl Iterator<Item = Outage> {
    let key = &facts.service.key;
    let others = facts.state.services_in(&key.namespace).filter(move |other| {
        other.key != *key && may_be_needed(&other.key.name) && !depends_on(facts.state, other, key)
    });
    others
        .filter_map(|other| if other.spec.is_job() { of_job(facts, other) } else { of_service(facts, other) })
}

/// A job may be migrating the database.
fn of_job(facts: &Facts<'_>, job: &Service) -> Option<Outage> {
    job.spec.rollout_cause()?;
    match job.rollout.phase {
        RolloutPhase::Progressing => job.runs.active().next().map(|_| Outage::Lasts),
        RolloutPhase::Completed { at } => recorded(facts, at),
        RolloutPhase::RollingBack { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            None
        }
    }
}

/// Start-first causes no outage: without a check, a node keeps a replica from being ready until it listens like its
/// predecessor.
fn of_service(facts: &Facts<'_>, other: &Service) -> Option<Outage> {
    let rollout = &other.rollout;
    if rollout.from.is_some() && RolloutLimits::of(facts.state, other).order == UpdateOrder::StartFirst {
        return None;
    }
    let replicas = || facts.state.replicas_of(&other.key).filter(|replica| replica.run.is_none());
    let new = replicas().filter(|replica| replica.revision == other.revision);
    let new = Vec::from_iter(new.filter_map(|replica| facts.observations.replica(replica.id)));
    let ended = new.iter().filter_map(|seen| up_at(other, seen)).max().map(Outage::Ends);
    // A new leader may have no report yet.
    let recorded = recorded(facts, rollout.progressed_at);
    match rollout.phase {
        RolloutPhase::Completed { .. } => ended.or(recorded),
        RolloutPhase::Progressing if is_only_watched(facts.state, other) => ended.or(recorded),
        RolloutPhase::Progressing => {
            let old_serve = replicas().any(|it| it.revision != other.revision && it.fills_slot())
                && new.iter().all(|seen| seen.timeline.started.is_none());
            let has_appeared = !new.is_empty() || facts.now < rollout.started_at + STARTS_WITHIN;
            let makes_progress = facts.now < rollout.started_at + other.spec.update.healthy_deadline
                && new.iter().all(|seen| ended_twice(seen).is_none());
            (!old_serve && has_appeared && makes_progress).then(|| ended.unwrap_or(Outage::Lasts))
        }
        RolloutPhase::RollingBack { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            None
        }
    }
}

/// A stored time in the future is from before the cluster's time was set back.
fn recorded(facts: &Facts<'_>, end: Timestamp) -> Option<Outage> {
    (end <= facts.now).then_some(Outage::Ends(end))
}

fn up_at(service: &Service, seen: &Observed) -> Option<Timestamp> {
    let has_check = service.spec.traits().has_check
        || seen.containers.last().is_some_and(|main| main.image_probe.is_some());
    let ready = seen.timeline.ready?;
    Some(if has_check { ready } else { ready.max(seen.timeline.started? + STARTS_WITHIN) })
}

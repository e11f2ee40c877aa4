//! The other services of a namespace whose start can explain the exits of a new replica, or its failed checks.
//!
//! A neighbour counts only if the service can call it, and if it was really down: it is new, or has stopped first. Jobs
//! count while they run, because they may be migrating. Start at [`are_starting`].

use model::{AllowRule, Caller, Millis, Name, Observed, RolloutPhase, Service, Timestamp, UpdateOrder};

use crate::facts::{
    Facts, RolloutLimits,
    others::relations::{depends_on, is_only_watched},
    replica::ended_twice,
};

/// How long exits are tolerated after the rollout of a neighbour has ended. Longer than the restart backoff of a node at
/// that point.
const TOLERATED_AFTER: Millis = Millis::from_secs(30);

/// Whether a neighbour is starting, or has just started. Those that depend on this service, that fail themselves or that
/// make no progress do not count.
pub(crate) fn are_starting(facts: &Facts<'_>, may_be_needed: impl Fn(&Name) -> bool) -> bool {
    let key = &facts.service.key;
    let others = facts.state.services_in(&key.namespace).filter(|other| other.key != *key);
    let mut others =
        others.filter(|other| may_be_needed(&other.key.name) && !depends_on(facts.state, other, key));
    others.any(|other| is_starting(facts, other) && was_down(facts, other) && admits(facts, other))
}

fn is_starting(facts: &Facts<'_>, other: &Service) -> bool {
    let has_just_started = |at: Timestamp| {
        (facts.rollout.started_at..=facts.now).contains(&at)
            && facts.now < at + TOLERATED_AFTER
            && may_answer(facts, other)
    };
    match other.rollout.phase {
        RolloutPhase::Progressing if is_only_watched(facts.state, other) => {
            has_just_started(other.rollout.progressed_at)
        }
        RolloutPhase::Progressing => {
            let must_start_by = other.rollout.started_at + other.spec.update.healthy_deadline;
            facts.now < must_start_by && makes_progress(facts, other)
        }
        RolloutPhase::Completed { .. } if other.spec.update.watch > Millis::ZERO => {
            has_just_started(other.rollout.progressed_at)
        }
        RolloutPhase::Completed { at } => has_just_started(at),
        RolloutPhase::RollingBack { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            false
        }
    }
}

/// Whether the last rollout of a service has left its clients without an answer. With start-first it has not: without a
/// check, a node keeps a replica from being ready until it listens like its predecessor.
fn was_down(facts: &Facts<'_>, other: &Service) -> bool {
    match other.spec.is_job() {
        true => other.spec.rollout_cause().is_some(),
        false => {
            other.rollout.from.is_none()
                || RolloutLimits::of(facts.state, other).order == UpdateOrder::StopFirst
        }
    }
}

/// Whether a service that has started is no plain worker. A database without a check may not listen yet.
fn may_answer(facts: &Facts<'_>, other: &Service) -> bool {
    let template = &other.spec.template;
    if other.spec.is_job() {
        // No exit came before the end of a job for which the service has waited.
        return !depends_on(facts.state, facts.service, &other.key)
            || facts.service.spec.depends_on_start.contains(&other.key.name);
    }
    !template.ports.is_empty()
        || !template.volumes().is_empty()
        || depends_on(facts.state, facts.service, &other.key)
        || new_replicas(facts, other).any(|seen| seen.listens)
}

/// Whether the rules of a neighbour may let this service connect.
fn admits(facts: &Facts<'_>, other: &Service) -> bool {
    let caller = Caller { service: Some(facts.service.key.clone()), addresses: Vec::new() };
    let allows = |rule: &AllowRule| {
        rule.has_addresses() || rule.resolve(&other.key.namespace, [].iter()).allows(&caller)
    };
    let is_own = |network| facts.state.networks_of(facts.service).any(|own| own == network);
    other.spec.is_job()
        || facts.state.allow_from(other).is_none_or(|rules| rules.iter().any(allows))
        || facts.state.networks_of(other).any(is_own)
}

/// Whether new replicas of the service were reported soon after its rollout began, and none of them exits repeatedly.
fn makes_progress(facts: &Facts<'_>, other: &Service) -> bool {
    let is_there =
        new_replicas(facts, other).next().is_some() || facts.now < other.rollout.started_at + TOLERATED_AFTER;
    is_there && new_replicas(facts, other).all(|seen| ended_twice(seen).is_none())
}

fn new_replicas<'a>(facts: &Facts<'a>, service: &'a Service) -> impl Iterator<Item = &'a Observed> + use<'a> {
    let observations = facts.observations;
    let replicas = facts.state.replicas_of(&service.key);
    let new = replicas.filter(|replica| replica.revision == service.revision && replica.run.is_none());
    new.filter_map(move |replica| observations.replica(replica.id).map(|seen| &**seen))
}

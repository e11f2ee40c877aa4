//! The cases in which replicas start before the rollout of a dependency has ended.
//!
//! - The dependency is in `dependsOnStart`, and a replica of its current revision has started. It may need its
//!   dependents to become ready, so that also holds if its rollout has missed a deadline and is paused.
//! - The dependency is deployed for the first time, and all its replicas have passed their readiness probe. The rest of
//!   `minReady` could not lead to a rollback.
//! - The dependency is in `dependsOnOptional`, and has failed, exits or is unhealthy.
//!
//! These follow from observations, so the leader reconciles dependents when a container starts, exits or becomes ready.

use model::{
    ContainerObserved, ContainerSpec, ContainerState, Desired, Millis, Mode, Replica, RevisionStatus,
    RolloutPhase, Service, Timestamp,
};

use crate::facts::{Facts, replica::ends};

/// Before its first success, a probe runs much more often than its interval says. It can then meet a passing state, such
/// as the temporary server with which a database initializes itself. A replica that starts too early is restarted, but a
/// run has failed. So runs trust the first success only if the probe is meant to run at least this often.
const FREQUENT_PROBE: Millis = Millis::from_secs(1);

/// Returns since when a dependency allows new replicas although its rollout has not ended. `None` if it does not.
pub(crate) fn allowed_since(facts: &Facts<'_>, dependency: &Service) -> Option<Timestamp> {
    if let Some(from) = skipped_from(facts, dependency).filter(|from| *from <= facts.now) {
        return Some(from);
    }
    let seen = || current(facts, dependency).filter_map(|replica| facts.observations.replica(replica.id));
    match dependency.rollout.phase {
        RolloutPhase::Progressing | RolloutPhase::Paused { .. } if needs_start_only(facts, dependency) => {
            let started = seen().filter(|seen| !seen.instruction.halts() && !seen.hooks.are_running);
            started.filter_map(|seen| seen.timeline.started).min()
        }
        RolloutPhase::Progressing if first_readiness_suffices(facts, dependency) => {
            let ready: Vec<Timestamp> = seen().filter_map(|seen| seen.ready_since).collect();
            ready.iter().max().copied().filter(|_| ready.len() >= dependency.replicas() as usize)
        }
        RolloutPhase::Progressing
        | RolloutPhase::Paused { .. }
        | RolloutPhase::RollingBack { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Completed { .. } => None,
    }
}

/// Returns the next time at which an optional dependency is no longer awaited.
pub(crate) fn next_skip(facts: &Facts<'_>) -> Option<Timestamp> {
    let awaited = facts.service.dependencies().filter(|_| !facts.may_start());
    let times = awaited.filter_map(|key| skipped_from(facts, facts.state.service(&key)?));
    times.filter(|from| *from > facts.now).min()
}

/// Returns the time from which an optional dependency is not awaited, unless it becomes ready before.
fn skipped_from(facts: &Facts<'_>, dependency: &Service) -> Option<Timestamp> {
    if !facts.service.spec.depends_on_optional.contains(&dependency.key.name) {
        return None;
    }
    let of_replica = |replica: &Replica| {
        let containers = dependency.spec.template.containers();
        let containers = containers.zip(&facts.observations.replica(replica.id)?.containers);
        containers.filter_map(|(spec, seen)| unhealthy_from(dependency, spec, seen)).min()
    };
    match dependency.rollout.phase {
        RolloutPhase::Paused { at, .. } | RolloutPhase::RolledBack { at, .. } => Some(at.min(facts.now)),
        RolloutPhase::RollingBack { .. } => Some(dependency.rollout.progressed_at.min(facts.now)),
        RolloutPhase::Progressing if !dependency.spec.is_job() => {
            current(facts, dependency).filter_map(of_replica).min()
        }
        RolloutPhase::Progressing | RolloutPhase::Completed { .. } => None,
    }
}

/// Returns when a container has exited, or when its readiness probe will have failed too often.
fn unhealthy_from(service: &Service, spec: &ContainerSpec, seen: &ContainerObserved) -> Option<Timestamp> {
    if ends(seen) > 0 {
        return seen.last_exit.as_ref().map(|exit| exit.at);
    }
    let ContainerState::Running { since, ready: false, .. } = seen.state else { return None };
    Some(since + service.spec.unhealthy_after(spec, seen)?)
}

/// Whether a dependency that only has to start has a replica about which this leader has no report yet.
pub(crate) fn may_have_started(facts: &Facts<'_>, dependency: &Service) -> bool {
    needs_start_only(facts, dependency)
        && current(facts, dependency)
            .any(|replica| replica.node.is_some() && facts.observations.replica(replica.id).is_none())
}

fn needs_start_only(facts: &Facts<'_>, dependency: &Service) -> bool {
    facts.service.spec.depends_on_start.contains(&dependency.key.name)
}

fn first_readiness_suffices(facts: &Facts<'_>, dependency: &Service) -> bool {
    let starts_run = facts.service.spec.is_job() || facts.rollout.awaited_run.is_some();
    let probe = dependency.spec.template.main.health.readiness.as_ref();
    dependency.spec.mode == Mode::Replicated
        && probe.is_some_and(|probe| !starts_run || probe.interval <= FREQUENT_PROBE)
        && facts.state.revisions(&dependency.key).all(|revision| revision.status != RevisionStatus::Stable)
}

/// Iterates over the replicas of the current revision that are to run. Only those of a job are attempts.
fn current<'a>(facts: &Facts<'a>, service: &'a Service) -> impl Iterator<Item = &'a Replica> + use<'a> {
    facts.state.replicas_of(&service.key).map(|replica| &**replica).filter(|replica| {
        replica.revision == service.revision
            && replica.desired == Desired::Running
            && replica.run.is_some() == service.spec.is_job()
    })
}

//! Startup order: the services that a rollout waits for, and exits that are tolerated while other services start.
//!
//! Many programs exit while the services that they need are unreachable. Their nodes restart them quickly
//! (`agent_core/src/restart.rs`), and the rollout tolerates such exits:
//! - The first rollout of a service tolerates them until `healthyDeadline`, because there is no revision to roll back
//!   to. With `failFast`, it does so only while a service in `dependsOnStart` is starting.
//! - A later rollout tolerates the exit of a process that has started before its `neighbours` were up.
//!
//! Exits of a command that does not exist or cannot be executed are never tolerated.
//!
//! `dependsOn` states the order explicitly: no new replica starts before the rollouts of those services have ended.
//! The exceptions are in `early_start` and `judge::watch`. `migrations`, `handovers` and `visitors` add the waits that a
//! release implies.
//!
//! Start at [`dependencies`].

pub(crate) mod early_start;
pub(crate) mod handovers;
pub(crate) mod migrations;
pub(crate) mod neighbours;
pub(crate) mod relations;
pub(crate) mod visitors;

use model::{AwaitedRun, Desired, RevisionStatus, RolloutPhase, Service};

use crate::facts::{Dependencies, Facts, others::relations::is_only_watched, revisions::is_first_deploy};

/// Returns the progress of everything that has to happen before a new replica starts.
pub(crate) fn dependencies(facts: &Facts<'_>) -> Dependencies {
    let backups = || facts.state.awaited_backups(facts.service);
    let mut ended = backups().filter(|(_, record)| record.requested.is_none());
    if let Some((volume, failure)) =
        ended.find_map(|(volume, record)| Some((volume, record.failure.as_ref()?)))
    {
        let reason =
            format!("the backup of volume {volume} for `backup.beforeDeploy` failed: {}", failure.reason);
        return Dependencies::RunFailed { reason };
    } else if backups().next().is_some() {
        return Dependencies::Backup;
    }
    let Some(awaited) = facts.rollout.awaited_run else {
        return match of_services(facts) {
            ready @ Dependencies::Ready { .. } => handovers::progress(facts).unwrap_or(ready),
            not_ready => not_ready,
        };
    };
    let run = match awaited {
        AwaitedRun::Due => None,
        AwaitedRun::Created(number) => facts.service.runs.get(number),
    };
    match (of_services(facts), run.and_then(|run| Some((run.label(), run.end.as_ref()?)))) {
        (Dependencies::Ready { .. }, None) => Dependencies::Run,
        (Dependencies::Ready { .. }, Some((label, end))) => {
            Dependencies::RunFailed { reason: format!("{label} {end}") }
        }
        (not_ready, _) => not_ready,
    }
}

/// Returns the progress of the services in `dependsOn`. Only a rollout to a new revision waits for them, including a
/// paused one, and every run of a job. A rollout with stages waits only until they have begun.
fn of_services(facts: &Facts<'_>) -> Dependencies {
    let mut ready_since = None;
    if stages_have_begun(facts) {
        return Dependencies::Ready { since: None };
    }
    match facts.rollout.phase {
        RolloutPhase::Progressing if store::has_switched(facts.service) => {
            return Dependencies::Ready { since: None };
        }
        RolloutPhase::Progressing | RolloutPhase::Paused { .. } => {}
        RolloutPhase::Completed { .. } if facts.service.spec.is_job() => {}
        RolloutPhase::RollingBack { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Completed { .. } => return Dependencies::Ready { since: ready_since },
    }
    for key in facts.service.dependencies() {
        // A service cannot be applied without its dependencies, so a missing one was deleted later.
        let dependency = facts.state.service(&key).filter(|found| found.deleting_since.is_none());
        let Some(dependency) = dependency else {
            if facts.service.spec.depends_on_optional.contains(&key.name) {
                continue;
            }
            return Dependencies::Failed { service: key.name, reason: "it was deleted".to_owned() };
        };
        if let Some(since) = early_start::allowed_since(facts, dependency) {
            ready_since = ready_since.max(Some(since));
            continue;
        }
        match &dependency.rollout.phase {
            // Its new replicas have all the traffic.
            RolloutPhase::Progressing
                if store::has_switched(dependency) || is_only_watched(facts.state, dependency) =>
            {
                ready_since = ready_since.max(Some(dependency.rollout.progressed_at));
            }
            RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => {
                return Dependencies::Awaited { service: key.name };
            }
            RolloutPhase::Paused { .. } if early_start::may_have_started(facts, dependency) => {
                return Dependencies::Awaited { service: key.name };
            }
            // The new revision of this service may need the new revision of the dependency.
            RolloutPhase::Paused { reason, at, .. } | RolloutPhase::RolledBack { reason, at, .. }
                if *at >= facts.rollout.started_at || !runs_stable_revision(facts, dependency) =>
            {
                return Dependencies::Failed { service: key.name, reason: reason.clone() };
            }
            RolloutPhase::Paused { at, .. }
            | RolloutPhase::Completed { at }
            | RolloutPhase::RolledBack { at, .. } => ready_since = ready_since.max(Some(*at)),
        }
    }
    migrations::progress(facts.state, facts.service, ready_since)
}

fn stages_have_begun(facts: &Facts<'_>) -> bool {
    match facts.service.stage() {
        Some((_, stage)) => {
            stage.traffic > 0 || stage.since.is_some() || stage.position > model::StagePosition::FIRST
        }
        // After the last stage, only its replicas are left to show it.
        None => {
            facts.service.spec.update.strategy.stage(model::StagePosition::FIRST).is_some()
                && facts.rollout.from.is_some_and(|from| from != facts.target)
                && facts.replicas().any(|one| one.revision == facts.target && one.desired == Desired::Running)
        }
    }
}

fn runs_stable_revision(facts: &Facts<'_>, service: &Service) -> bool {
    let revision = facts.state.revision(&service.key, service.revision);
    let is_failed_job = service.spec.is_job() && service.rollout.awaited_run.is_some();
    !is_failed_job && revision.is_some_and(|revision| revision.status == RevisionStatus::Stable)
}

/// Whether no replica of the target may start, not even in a vacant slot. A revision that already serves is not held
/// back: filling a slot that lost its replica takes precedence then.
pub(crate) fn is_held_back(facts: &Facts<'_>) -> bool {
    let is_new = || facts.rollout.from != Some(facts.target) || !facts.is_stable(facts.target);
    facts.rollout.awaited_run.is_some()
        || !facts.may_start() && (is_first_deploy(facts) || facts.rollout.available == 0 && is_new())
}

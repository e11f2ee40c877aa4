//! Decides whether a rollout has failed, and whether it is rolled back or paused then.
//!
//! A new replica counts as failed if it ends for good, ends twice, or is not ready in time, and was never available:
//! ready for `minReady` without interruption. One exit followed by a restart is tolerated, because programs often exit
//! while the services that they need are starting. Repeated exits are tolerated only in the cases of `facts::others`.
//!
//! The same holds for a replica that was available, while its `crashes` count. The whole rollout fails if no replica
//! becomes available within the progress deadline.
//!
//! With `awaitUpgrades`, nothing is rolled back while a new replica may be upgrading its data. A rollback would interrupt
//! it, and start the older release on half-upgraded data. The rollout stays in progress, so that it and its dependents
//! continue when the replica becomes ready, and so that a repeated apply changes nothing.
//!
//! A check that cannot run fails the rollout before its deadline. No failure is rolled back if the new image may have
//! changed the data ([`ReportedCopies::newer_data`]).
//!
//! Start at [`judge`]. `failure` judges one replica, `crashes` its exits, and `error_rates` its answers. `watch` and
//! `pause` decide when a revision or a stage has proven itself. `service` makes the verdict that users get, and
//! `release` adds the rules for the services of a release.

pub(crate) mod release;
pub(crate) mod service;

pub(crate) mod crashes;
pub(crate) mod failure;
pub(crate) mod watch;

pub(crate) mod error_rates;
pub(crate) mod pause;

use model::{Observed, OnFailure, PauseCause, RevisionNumber, RolloutPhase, ServiceKey, Timestamp};
use store::ReportedCopies;

use crate::facts::{
    Dependencies, Facts, SlotReplica,
    others::migrations,
    replica::{awaits_founder, is_new},
    revisions::{loses_writes, rollback_target},
};

pub(crate) enum Decision {
    Continue,
    RollBack { back_to: RevisionNumber, reason: String },
    Pause { reason: String, cause: PauseCause },
}

/// A reason not to complete a rollout yet.
pub(crate) struct Doubt {
    pub(crate) reason: String,
    /// The time at which it ends unless more happens.
    pub(crate) until: Timestamp,
}

/// Returns the doubt during which no old replica stops.
pub(crate) fn suspicion(facts: &Facts<'_>) -> Option<Doubt> {
    error_rates::suspicion(facts).or_else(|| crashes::doubt(facts))
}

/// Returns the doubt during which the rollout does not complete.
pub(crate) fn doubt(facts: &Facts<'_>) -> Option<Doubt> {
    error_rates::doubt(facts).or_else(|| crashes::doubt(facts).filter(|_| facts.available_at_target() > 0))
}

pub(crate) fn judge(facts: &Facts<'_>) -> Decision {
    match facts.rollout.phase {
        RolloutPhase::Progressing => {}
        RolloutPhase::RollingBack { back_to, .. } => {
            return missed_progress_deadline(facts).map_or(Decision::Continue, |reason| Decision::Pause {
                reason: format!("the rollback to revision {back_to} failed as well: {reason}"),
                cause: PauseCause::Failure,
            });
        }
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            return Decision::Continue;
        }
    }
    let on_failure = reaction(facts);
    if on_failure == OnFailure::Continue && !matches!(facts.dependencies, Dependencies::RunFailed { .. }) {
        return Decision::Continue;
    }
    let is_upgrading = |new: SlotReplica<'_>| new.may_be_upgrading && !awaits_founder(facts, &new);
    if facts.wanted_slots().filter_map(|slot| facts.successor(slot)).any(is_upgrading) {
        // A failed dependency would otherwise cause a rollback as soon as the upgrade is complete.
        let pause = |reason| Decision::Pause { reason, cause: PauseCause::Failure };
        return failed_dependency(facts).map_or(Decision::Continue, pause);
    }
    let failed = |reason| (reason, PauseCause::Failure);
    let found = failed_dependency(facts)
        .or_else(|| missing_check(facts))
        .or_else(|| failed_replica(facts))
        .map(failed)
        .or_else(|| Some((error_rates::failure(facts)?, PauseCause::ErrorRate)))
        .or_else(|| missed_progress_deadline(facts).map(failed));
    let Some((reason, cause)) = found else { return Decision::Continue };
    match on_failure {
        OnFailure::Rollback => match rollback_target(facts.state, facts.service, facts.target) {
            Some(back_to) if !loses_writes(facts, back_to) => match newer_data(facts, back_to) {
                None => Decision::RollBack { back_to, reason },
                Some(obstacle) => Decision::Pause { reason: format!("{reason}; {obstacle}"), cause },
            },
            Some(_) | None => Decision::Pause { reason, cause },
        },
        OnFailure::Pause | OnFailure::Continue => Decision::Pause { reason, cause },
    }
}

fn reaction(facts: &Facts<'_>) -> OnFailure {
    let spec = &facts.service.spec;
    let lacks_migration = || migrations::holding_job(facts.state, facts.service).is_some();
    match spec.is_job() {
        false => spec.update.on_failure,
        // Its next scheduled or requested run needs the code that fits the schema.
        true if spec.rollout_cause().is_none() && lacks_migration() => OnFailure::Rollback,
        // The previous template has done its work, so there is nothing to return to.
        true => OnFailure::Pause,
    }
}

/// Returns the reason why the image of an earlier revision must not get the data.
fn newer_data(facts: &Facts<'_>, back_to: RevisionNumber) -> Option<String> {
    let (state, key) = (facts.state, &facts.service.key);
    let copies = ReportedCopies { state, observed: facts.observations };
    let target = copies.newer_data(facts.service, state.revision(key, back_to)?)?.target();
    Some(format!("it was not rolled back, because its image may have changed a database in {target}"))
}

/// Returns the reason if the check of a replica cannot run. Replicas of earlier attempts count, because their successors
/// would have the same image.
fn missing_check(facts: &Facts<'_>) -> Option<String> {
    let mut successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
    let new = successors.find(|new| new.observed.is_some_and(Observed::lacks_check))?;
    let detail = new.message().map(|message| format!(" ({message})")).unwrap_or_default();
    Some(format!(
        "{} listens, but the command of its health check is not in the image{detail}",
        failure::label(facts, &new)
    ))
}

fn failed_dependency(facts: &Facts<'_>) -> Option<String> {
    match &facts.dependencies {
        Dependencies::Failed { service, reason } => {
            let key = ServiceKey { namespace: facts.service.key.namespace.clone(), name: service.clone() };
            let is_job = facts.state.service(&key).is_some_and(|dependency| dependency.spec.is_job());
            let noun = if is_job { "job" } else { "service" };
            Some(format!("{noun} {service}, which it depends on, failed: {reason}"))
        }
        Dependencies::RunFailed { reason } => Some(reason.clone()),
        Dependencies::Ready { .. }
        | Dependencies::Awaited { .. }
        | Dependencies::Backup
        | Dependencies::Run => None,
    }
}

/// Returns the reason of the first new replica that has failed.
fn failed_replica(facts: &Facts<'_>) -> Option<String> {
    let successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
    let mut new = successors.filter(|new| is_new(facts, new));
    new.find_map(|new| match new.needs_other_node {
        true => None,
        false => failure::exhausted(facts, &new).or_else(|| failure::cause(facts, &new)),
    })
}

fn missed_progress_deadline(facts: &Facts<'_>) -> Option<String> {
    let deadline = facts.service.spec.update.progress_deadline;
    let is_due = facts.progress_due().is_some_and(|due| due <= facts.now);
    let is_done = facts.is_all_available_at_target();
    (is_due && !is_done).then(|| format!("no replica became available for {deadline}"))
}

//! Decides whether a rollout has failed, and whether it is rolled back or paused then.
//!
//! A new replica counts as failed if it ends for good, ends twice, or is not ready in time, and was never available:
//! ready for `minReady` without interruption. One exit followed by a restart is tolerated, because programs often exit
//! while the services that they need are starting. Repeated exits are tolerated only in the cases of `facts::others`.
//!
//! The whole rollout fails if no replica becomes available within the progress deadline. A replica that crashes after
//! it was available and has passed the `watch` is restarted by its node. That can delay a rollout, which then fails only
//! at the progress deadline.
//!
//! With `awaitUpgrades`, nothing is rolled back while a new replica may be upgrading its data. A rollback would interrupt
//! it, and start the older release on half-upgraded data. The rollout stays in progress, so that it and its dependents
//! continue when the replica becomes ready, and so that a repeated apply changes nothing.
//!
//! A check that cannot run fails the rollout before its deadline. No failure is rolled back if the new image may have
//! changed the data ([`ReportedCopies::newer_data`]).
//!
//! Start at [`judge`]. `failure` judges one replica, `watch` fails revisions that crash soon after they have become
//! available, and `error_rates` those that answer with errors. `pause` decides when a stage has proven itself.

pub(crate) mod failure;
pub(crate) mod watch;

pub(crate) mod error_rates;
pub(crate) mod pause;

use model::{Observed, OnFailure, PauseCause, RevisionNumber, RolloutPhase, ServiceKey};
use store::ReportedCopies;

use crate::facts::{
    Dependencies, Draft, SlotReplica,
    others::migrations,
    replica::{awaits_founder, is_new},
    revisions::{loses_writes, rollback_target},
};

pub(crate) enum Verdict {
    Continue,
    RollBack { back_to: RevisionNumber, reason: String },
    Pause { reason: String, cause: PauseCause },
}

pub(crate) fn judge(draft: &Draft<'_>) -> Verdict {
    match draft.rollout.phase {
        RolloutPhase::Progressing => {}
        RolloutPhase::RollingBack { back_to, .. } => {
            return missed_progress_deadline(draft).map_or(Verdict::Continue, |reason| Verdict::Pause {
                reason: format!("the rollback to revision {back_to} failed as well: {reason}"),
                cause: PauseCause::Failure,
            });
        }
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            return Verdict::Continue;
        }
    }
    let on_failure = reaction(draft);
    if on_failure == OnFailure::Continue && !matches!(draft.dependencies, Dependencies::RunFailed { .. }) {
        return Verdict::Continue;
    }
    let is_upgrading = |new: SlotReplica<'_>| new.may_be_upgrading && !awaits_founder(draft, &new);
    if draft.wanted_slots().filter_map(|slot| draft.successor(slot)).any(is_upgrading) {
        // A failed dependency would otherwise cause a rollback as soon as the upgrade is complete.
        let pause = |reason| Verdict::Pause { reason, cause: PauseCause::Failure };
        return failed_dependency(draft).map_or(Verdict::Continue, pause);
    }
    let failed = |reason| (reason, PauseCause::Failure);
    let found = failed_dependency(draft)
        .or_else(|| missing_check(draft))
        .or_else(|| failed_replica(draft))
        .map(failed)
        .or_else(|| Some((error_rates::failure(draft)?, PauseCause::ErrorRate)))
        .or_else(|| missed_progress_deadline(draft).map(failed));
    let Some((reason, cause)) = found else { return Verdict::Continue };
    match on_failure {
        OnFailure::Rollback => match rollback_target(draft.state, draft.service, draft.target) {
            Some(back_to) if !loses_writes(draft, back_to) => match newer_data(draft, back_to) {
                None => Verdict::RollBack { back_to, reason },
                Some(obstacle) => Verdict::Pause { reason: format!("{reason}; {obstacle}"), cause },
            },
            Some(_) | None => Verdict::Pause { reason, cause },
        },
        OnFailure::Pause | OnFailure::Continue => Verdict::Pause { reason, cause },
    }
}

fn reaction(draft: &Draft<'_>) -> OnFailure {
    let spec = &draft.service.spec;
    let lacks_migration = || migrations::holding_job(draft.state, draft.service).is_some();
    match spec.is_job() {
        false => spec.update.on_failure,
        // Its next scheduled or requested run needs the code that fits the schema.
        true if spec.rollout_cause().is_none() && lacks_migration() => OnFailure::Rollback,
        // The previous template has done its work, so there is nothing to return to.
        true => OnFailure::Pause,
    }
}

/// Returns the reason why the image of an earlier revision must not get the data.
fn newer_data(draft: &Draft<'_>, back_to: RevisionNumber) -> Option<String> {
    let (state, key) = (draft.state, &draft.service.key);
    let copies = ReportedCopies { state, observed: draft.observations };
    let target = copies.newer_data(draft.service, state.revision(key, back_to)?)?.target();
    Some(format!("it was not rolled back, because its image may have changed the data in {target}"))
}

/// Returns the reason if the check of a replica cannot run. Replicas of earlier attempts count, because their successors
/// would have the same image.
fn missing_check(draft: &Draft<'_>) -> Option<String> {
    let mut successors = draft.wanted_slots().filter_map(|slot| draft.successor(slot));
    let new = successors.find(|new| new.observed.is_some_and(Observed::lacks_check))?;
    let detail = new.message().map(|message| format!(" ({message})")).unwrap_or_default();
    Some(format!(
        "{} listens, but the command of its health check is not in the image{detail}",
        failure::label(draft, &new)
    ))
}

fn failed_dependency(draft: &Draft<'_>) -> Option<String> {
    match &draft.dependencies {
        Dependencies::Failed { service, reason } => {
            let key = ServiceKey { namespace: draft.service.key.namespace.clone(), name: service.clone() };
            let is_job = draft.state.service(&key).is_some_and(|dependency| dependency.spec.is_job());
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
fn failed_replica(draft: &Draft<'_>) -> Option<String> {
    let successors = draft.wanted_slots().filter_map(|slot| draft.successor(slot));
    let mut new = successors.filter(|new| is_new(draft, new));
    new.find_map(|new| match new.needs_other_node {
        true => None,
        false => failure::exhausted(draft, &new).or_else(|| failure::cause(draft, &new)),
    })
}

fn missed_progress_deadline(draft: &Draft<'_>) -> Option<String> {
    let deadline = draft.service.spec.update.progress_deadline;
    let is_due = draft.progress_due().is_some_and(|due| due <= draft.now);
    let is_done = draft.is_all_available_at_target();
    (is_due && !is_done).then(|| format!("no replica became available for {deadline}"))
}

//! The runs that rollouts wait for: those of jobs, and `preDeploy` commands.

use model::{RevisionNumber, Run, RunCause, RunResult, Timestamp};

use super::{Outcome, WaitTarget};
use crate::status::ServiceView;

/// Returns the last run that a rollout to the revision has waited for, unless it is of an earlier rollout.
pub fn of_rollout(found: &ServiceView, revision: RevisionNumber) -> Option<&Run> {
    let service = &found.service;
    let is_meant = |run: &&Run| Some(run.cause) == service.spec.rollout_cause() && run.revision == revision;
    let run = service.runs.iter().rfind(is_meant)?;
    was_active_since(run, service.rollout.started_at).then_some(run)
}

/// Whether the run was active at this time or later.
pub fn was_active_since(run: &Run, since: Timestamp) -> bool {
    run.end.as_ref().is_none_or(|end| end.at.max(run.created_at) >= since)
}

/// Returns the result for a job whose revision had succeeded before the change began.
fn earlier_success(found: &ServiceView, revision: RevisionNumber, began: Timestamp) -> Option<String> {
    let job = &found.service;
    let run =
        job.runs.own().rfind(|run| run.revision == revision && run.result() == Some(RunResult::Succeeded))?;
    (job.spec.rollout_cause() == Some(RunCause::Change) && !was_active_since(run, began))
        .then(|| format!("needed no new run: run {} has succeeded earlier", run.number))
}

/// Describes the last migration for the revision, if its result is unknown.
fn unknown_migration(found: &ServiceView, revision: RevisionNumber) -> Option<String> {
    let run = found
        .service
        .runs
        .iter()
        .rfind(|run| run.cause == RunCause::PreDeploy && run.revision == revision)?;
    let end = run.end.as_ref().filter(|end| end.result == RunResult::Unknown)?;
    Some(format!("{} {end}", run.label()))
}

/// Completes the result of a target: a job may have needed no run, and a migration may have an unknown result.
pub fn complete(
    target: &WaitTarget,
    found: &ServiceView,
    began: Timestamp,
    outcome: Outcome,
    text: String,
) -> String {
    let WaitTarget::Runs { revision, .. } = target else { return text };
    if outcome == Outcome::Done {
        return earlier_success(found, *revision, began).unwrap_or(text);
    }
    match unknown_migration(found, *revision) {
        Some(unknown) if !text.contains(&unknown) => format!("{text}; {unknown}"),
        Some(_) | None => text,
    }
}

//! Prints the output of the runs that rollouts wait for: those of jobs, and `preDeploy` commands.

use std::{collections::BTreeMap, future::pending};

use client::{
    Client,
    log_stream::{LogStream, MainOutput},
    status::{ClusterStatus, ServiceView},
    text::printable,
};
use futures_util::future::select_all;
use model::{RevisionNumber, Run, RunCause, RunNumber, RunResult, ServiceKey, Timestamp};

use super::WaitTarget;
use crate::output::{
    clock::STARTED,
    is_quiet, report,
    runs::{gap_advice, origin},
};

/// Returns the last run that a rollout to the revision has waited for, unless it is of an earlier rollout.
pub(super) fn of_rollout(found: &ServiceView, revision: RevisionNumber) -> Option<&Run> {
    let service = &found.service;
    let is_meant = |run: &&Run| Some(run.cause) == service.spec.rollout_cause() && run.revision == revision;
    let run = service.runs.iter().rfind(is_meant)?;
    run.end.as_ref().is_none_or(|end| end.at.max(run.created_at) >= service.rollout.started_at).then_some(run)
}

/// Whether the run was active at any time since this command started.
fn is_recent(run: &Run, now: Timestamp) -> bool {
    let began = Timestamp(now.0.saturating_sub(STARTED.elapsed().as_millis() as u64));
    run.end.as_ref().is_none_or(|end| end.at.max(run.created_at) >= began)
}

/// Returns the result for a job whose revision had succeeded before this command started.
pub(super) fn earlier_success(
    found: &ServiceView,
    revision: RevisionNumber,
    now: Timestamp,
) -> Option<String> {
    let job = &found.service;
    let run =
        job.runs.own().rfind(|run| run.revision == revision && run.result() == Some(RunResult::Succeeded))?;
    (job.spec.rollout_cause() == Some(RunCause::Change) && !is_recent(run, now))
        .then(|| format!("needed no new run: run {} has succeeded earlier", run.number))
}

/// Describes the last migration for the revision, if its result is unknown.
pub(super) fn unknown_migration(found: &ServiceView, revision: RevisionNumber) -> Option<String> {
    let run = found
        .service
        .runs
        .iter()
        .rfind(|run| run.cause == RunCause::PreDeploy && run.revision == revision)?;
    let end = run.end.as_ref().filter(|end| end.result == RunResult::Unknown)?;
    Some(format!("{} {end}", run.label()))
}

/// The last run of each service whose output is or was printed.
#[derive(Default)]
pub(super) struct RunOutputs(BTreeMap<ServiceKey, Followed>);

struct Followed {
    number: RunNumber,
    slots: u32,
    /// `None` after its end.
    stream: Option<LogStream>,
    has_gaps: bool,
}

impl RunOutputs {
    /// Follows the runs of the targets that were active during this command.
    pub(super) fn update<'a>(
        &mut self,
        client: &Client,
        targets: impl IntoIterator<Item = &'a WaitTarget>,
        answer: &ClusterStatus,
    ) {
        for target in targets.into_iter().filter(|_| !is_quiet()) {
            let WaitTarget::Runs { service, revision, .. } = target else { continue };
            let Some(run) = answer.service(service).and_then(|found| of_rollout(found, *revision)) else {
                continue;
            };
            if is_recent(run, answer.now)
                && self.0.get(service).is_none_or(|known| known.number != run.number)
            {
                let stream = Some(LogStream::of_run(client, service, run.number, MainOutput::Lines));
                let followed = Followed { number: run.number, slots: run.slots, stream, has_gaps: false };
                self.0.insert(service.clone(), followed);
            }
        }
    }

    /// Prints a warning for each run whose output is incomplete.
    pub(super) fn warn_of_gaps(&self) {
        for (service, Followed { number, .. }) in self.0.iter().filter(|(_, followed)| followed.has_gaps) {
            let advice = gap_advice(service);
            report(&format!("warning: the output of run {number} of {service} is incomplete; {advice}\n"));
        }
    }

    pub(super) fn has_printed(&self, service: &ServiceKey) -> bool {
        self.0.contains_key(service)
    }

    /// Whether a run has ended, but some of its output is still to come.
    pub(super) fn is_behind(&self, found: &ServiceView) -> bool {
        let followed = self.0.get(&found.service.key).filter(|followed| followed.stream.is_some());
        followed
            .and_then(|followed| found.service.runs.get(followed.number))
            .is_some_and(|run| run.end.is_some())
    }

    pub(super) fn stop(&mut self, service: &ServiceKey) {
        if let Some(followed) = self.0.get_mut(service) {
            followed.stream = None;
        }
    }

    /// Returns the next line to print, or `None` when a stream has ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<String> {
        let open = self.0.iter_mut().filter(|(_, followed)| followed.stream.is_some());
        let lines: Vec<_> = open.map(|(service, followed)| Box::pin(followed.next(service))).collect();
        if lines.is_empty() { pending().await } else { select_all(lines).await.0 }
    }
}

impl Followed {
    async fn next(&mut self, service: &ServiceKey) -> Option<String> {
        match self.stream.as_mut()?.next().await {
            Ok(Some(line)) => {
                self.has_gaps |= line.reports_gap();
                let text = printable(&String::from_utf8_lossy(&line.text));
                Some(format!("  {} | {text}", origin(service, self.slots, &line)))
            }
            Ok(None) => {
                self.stream = None;
                None
            }
            Err(_) => {
                self.stream = None;
                let command = format!("wharf logs {service} --run {}", self.number);
                Some(format!("  the output of {service} is incomplete; see `{command}`"))
            }
        }
    }
}

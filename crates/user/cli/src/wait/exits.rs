//! Reports containers that exit during a rollout, with their last log lines.
//!
//! Users then see the reason of a failing deployment before the rollout ends.

use std::collections::{BTreeMap, BTreeSet};

use client::{
    Client,
    display::{container_name, slot_name},
    query::{self, StatusQuery},
    status::{ClusterStatus, ReplicaView, ServiceView},
    text::printable,
    wait::{
        hints,
        last_log_lines::{self, LogSource},
    },
};
use model::{
    EventKind, Exit, ExitCause, Millis, Name, Phase, Replica, ReplicaId, RevisionNumber, RolloutPhase,
    ServiceKey, Timestamp, waiting::roughly,
};

use super::{WaitTarget, runs::RunOutputs};
use crate::output::{is_quiet, progress::Progress, report, warn_of};

/// The number of events to request with each status.
pub const EVENT_LIMIT: u32 = 100;
/// The maximum number of exits that are reported individually for each service.
const MAX_REPORTED_EXITS: usize = 10;

/// A kill within this time was asked for, by `kill` or a grace period of 0.
const SHORTEST_GRACE: Millis = Millis::from_secs(1);
const KILLED: ExitCause = ExitCause::Signal(9);
const MORE_TIME: &str = "`stop_grace_period` (in a manifest, `stopGrace`) gives its work more time";
const LET_IT_END: &str = "check its `stop_signal`, or let `init: true` end a program without a handler";

/// Remembers the reported exits.
#[derive(Default)]
pub struct ExitReporter {
    told: BTreeSet<(ReplicaId, Name, Timestamp)>,
    services: BTreeMap<ServiceKey, Reported>,
    awaited: BTreeMap<ServiceKey, RevisionNumber>,
    stopping_since: BTreeMap<ReplicaId, Timestamp>,
    /// The time of the first status, by the server's clock.
    began: Option<Timestamp>,
}

#[derive(Default)]
struct Reported {
    exits: usize,
    last: Vec<String>,
    last_cause: String,
    has_repeated: bool,
    /// A node did not return log lines. Later exits are reported without them, to avoid further delays.
    is_unreadable: bool,
    has_hint: bool,
}

/// An exit that has not been reported yet.
#[derive(Debug, PartialEq, Eq)]
struct NewExit {
    service: ServiceKey,
    replica: ReplicaId,
    /// The name of the replica and the cause of the exit.
    heading: String,
    cause: String,
    /// `false` if the container could not be started. Then it has no log lines.
    has_run: bool,
}

impl ExitReporter {
    /// Reports the new exits in a status.
    pub async fn report<'a>(
        &mut self,
        client: &mut Client,
        targets: impl IntoIterator<Item = &'a WaitTarget>,
        answer: &ClusterStatus,
        progress: &mut Progress,
    ) {
        self.began.get_or_insert(answer.now);
        let new: Vec<NewExit> =
            targets.into_iter().flat_map(|target| self.find_new(target, answer)).collect();
        for NewExit { service, replica, heading, cause, has_run } in new {
            let told = self.services.entry(service.clone()).or_default();
            told.exits += 1;
            if told.exits > MAX_REPORTED_EXITS {
                if told.exits == MAX_REPORTED_EXITS + 1 {
                    progress
                        .note(&format!("  more containers exited; list them with `wharf events {service}`"));
                }
                continue;
            }
            let lines = match has_run && !told.is_unreadable {
                true => last_log_lines::read(client, &service, LogSource::Replica(replica)).await,
                false => Ok(Vec::new()),
            };
            told.is_unreadable |= lines.is_err();
            // One repetition shows that the exit was no accident.
            let is_same =
                lines.as_ref().is_ok_and(|lines| repeats(lines, &told.last)) && told.last_cause == cause;
            told.last_cause = cause;
            if std::mem::replace(&mut told.has_repeated, is_same) && is_same {
                continue;
            }
            progress.note(&with_log_lines(&heading, lines, &mut told.last));
            if !told.has_hint
                && let Some(found) = answer.service(&service)
            {
                told.has_hint = note_hint(&told.last, found, progress);
                let (update, is_first) = (&found.service.spec.update, found.service.rollout.from.is_none());
                if is_same && is_first && !update.fail_fast && !std::mem::replace(&mut told.has_hint, true) {
                    let deadline = update.healthy_deadline;
                    progress.note(&format!("  help: a first deploy tolerates exits for {deadline}, unless `update.failFast` is set"));
                }
            }
        }
    }

    /// After a failure, prints the last log lines of revisions whose containers did not exit, but never became ready,
    /// and those of failed runs. The output of a job is not repeated.
    pub(super) async fn explain<'a>(
        &self,
        client: &mut Client,
        services: impl Iterator<Item = &'a ServiceView>,
        outputs: &RunOutputs,
        progress: &mut Progress,
    ) {
        for found in services {
            let (key, rollout) = (&found.service.key, &found.service.rollout);
            let has_failed = !matches!(rollout.phase, RolloutPhase::Completed { .. })
                && !found.service.awaits_promotion()
                && !found.service.only_keeps_old_replicas();
            if !has_failed || found.service.deleting_since.is_some() || self.services.contains_key(key) {
                continue;
            }
            let to = self.awaited.get(key).copied().unwrap_or(rollout.to);
            if let Some((heading, source)) = last_log_lines::of_failed_run(found) {
                if found.service.spec.is_job() && outputs.has_printed(key) {
                    continue;
                }
                let lines = last_log_lines::read(client, key, source).await;
                let text = with_log_lines(&format!("{key}: {heading}"), lines, &mut Vec::new());
                // The lines are part of the error, which `--quiet` does not omit.
                if is_quiet() { report(&format!("{text}\n")) } else { progress.note(&text) }
            } else if !found.service.spec.is_job() {
                self.explain_revision(client, found, to, progress).await;
            }
        }
    }

    /// Prints the last log lines of a revision, unless exits of its service were reported.
    pub(super) async fn explain_revision(
        &self,
        client: &mut Client,
        found: &ServiceView,
        revision: RevisionNumber,
        progress: &mut Progress,
    ) {
        let key = &found.service.key;
        if !self.services.contains_key(key)
            && let Ok(lines) = last_log_lines::read(client, key, LogSource::Revision(revision)).await
            && !lines.is_empty()
        {
            let heading = format!("revision {revision} of {key}");
            progress.note(&with_log_lines(&heading, Ok(lines.clone()), &mut Vec::new()));
            note_hint(&lines, found, progress);
        }
    }

    /// Whether a status shows a kill without its event, which the servers are still committing.
    pub(super) fn lacks_kill(&self, answer: &ClusterStatus) -> bool {
        let is_recent = |at: Timestamp| self.began.is_some_and(|began| at >= began);
        let has_event = |id: ReplicaId| {
            answer.events.iter().filter(|event| is_recent(event.at)).any(
                |event| matches!(event.kind, Some(EventKind::ContainerExited { replica, .. }) if replica == id),
            )
        };
        let views = answer.services.iter().flat_map(|found| &found.replicas);
        views.filter(|view| view.replica.run.is_none()).filter_map(|view| view.observed.as_ref()).any(
            |seen| {
                let mut exits = seen.containers.iter().filter_map(|container| container.last_exit.as_ref());
                exits.any(|exit| exit.cause == KILLED && is_recent(exit.at)) && !has_event(seen.replica)
            },
        )
    }

    /// Returns a warning for each service with a program that was killed at the end of its grace period, or with an old
    /// replica that has used most of it. The wait of a deploy does not last until such replicas have ended.
    pub(super) fn kills(&self, answer: &ClusterStatus) -> Vec<String> {
        let mut warnings = BTreeMap::new();
        for event in answer.events.iter().filter(|event| self.began.is_some_and(|began| event.at >= began)) {
            if let Some(EventKind::ContainerExited { slot, container, stop: Some(stop), .. }) = &event.kind
                && let Some(key) = &event.service
                && stop.killed
                && stop.took >= SHORTEST_GRACE
            {
                let (name, took) =
                    (container_name(key, Some(slot.get()), container.as_str()), roughly(stop.took));
                let text = match stop.ignored_signal {
                    true => format!(
                        "{name} was killed after {took}, because it ignores its stop signal; {LET_IT_END}"
                    ),
                    false => format!(
                        "{name} was killed, because it still ran {took} after its stop signal; {MORE_TIME}"
                    ),
                };
                warnings.insert(key, text);
            }
        }
        for found in answer.services.iter().filter(|found| self.awaited.contains_key(&found.service.key)) {
            let late = stopping(found).find_map(|replica| {
                let grace = found.revision(replica.revision)?.template.stop_grace;
                let has_used_most = answer.now.since(*self.stopping_since.get(&replica.id)?).0 > grace.0 / 2;
                has_used_most.then(|| {
                    format!(
                        "the old {} still runs, and is killed {grace} after its stop signal; {MORE_TIME}",
                        slot_name(replica)
                    )
                })
            });
            warnings.extend(late.map(|text| (&found.service.key, text)));
        }
        warnings.into_values().collect()
    }

    fn find_new(&mut self, target: &WaitTarget, answer: &ClusterStatus) -> Vec<NewExit> {
        let began = *self.began.get_or_insert(answer.now);
        let service = target.service();
        let Some(found) = answer.service(service) else { return Vec::new() };
        for replica in stopping(found) {
            self.stopping_since.entry(replica.id).or_insert(answer.now);
        }
        let rollout = &found.service.rollout;
        let revision = match target {
            WaitTarget::Runs { generation, revision, .. }
            | WaitTarget::Starts { generation, revision, .. }
                if rollout.generation >= *generation =>
            {
                Some(*revision)
            }
            WaitTarget::Available { .. } => None,
            WaitTarget::Runs { .. } | WaitTarget::Starts { .. } | WaitTarget::Gone { .. } => {
                return Vec::new();
            }
        };
        self.awaited.insert(service.clone(), revision.unwrap_or(found.service.revision));
        let since = match rollout.phase {
            // The wait is not for this rollout, but for example for the revision that runs after its rollback.
            _ if Some(rollout.to) != revision => began,
            // The service was scaled, for example. Earlier exits are not related to that.
            RolloutPhase::Completed { .. } => began,
            RolloutPhase::Progressing
            | RolloutPhase::RollingBack { .. }
            | RolloutPhase::RolledBack { .. }
            | RolloutPhase::Paused { .. } => rollout.started_at,
        };
        let of_service = answer.events.iter().filter(|event| event.service.as_ref() == Some(service));
        let mut new = Vec::new();
        for event in of_service.filter(|event| event.at >= since) {
            if let Some(EventKind::ContainerExited { replica, slot, container, exit, stop: None, .. }) =
                &event.kind
                && is_of_target(found, *replica, revision)
                && self.told.insert((*replica, container.clone(), exit.at))
            {
                let replica_name = container_name(service, Some(slot.get()), container.as_str());
                let has_run = !matches!(exit.cause, ExitCause::NotStarted { .. });
                let heading = format!("{replica_name} {}", describe(exit));
                let cause = exit.cause.to_string();
                new.push(NewExit { service: service.clone(), replica: *replica, heading, cause, has_run });
            }
        }
        new
    }
}

/// Warns of the programs of a namespace that were killed since this time of the servers.
pub async fn warn_of_kills(client: &mut Client, of: &Name, since: Timestamp) -> Result<(), client::Error> {
    let answer = query::status(client, StatusQuery::namespace(of).with_events(EVENT_LIMIT)).await?;
    warn_of(&ExitReporter { began: Some(since), ..ExitReporter::default() }.kills(&answer));
    Ok(())
}

fn stopping(found: &ServiceView) -> impl Iterator<Item = &Replica> {
    let is_stopping = |view: &&ReplicaView| {
        view.observed.as_ref().is_some_and(|seen| seen.phase == Phase::Stopping)
            && !view.replica.is_finishing()
    };
    found.replicas.iter().filter(is_stopping).map(|view| &view.replica)
}

/// Prints the advice for these log lines. Returns whether there is any.
fn note_hint(lines: &[String], found: &ServiceView, progress: &mut Progress) -> bool {
    let hint = hints::of(lines, &found.service.spec.template);
    hint.inspect(|hint| progress.note(&format!("  help: {hint}"))).is_some()
}

/// Whether the replica belongs to the awaited revision, if there is one. That is assumed for replicas that were removed.
/// Attempts of runs do not count.
fn is_of_target(found: &ServiceView, replica: ReplicaId, target: Option<RevisionNumber>) -> bool {
    let known = found.replicas.iter().find(|known| known.replica.id == replica);
    let is_attempt = found.service.runs.iter().any(|run| run.attempt(replica).is_some());
    !is_attempt && known.zip(target).is_none_or(|(known, target)| known.replica.revision == target)
}

fn describe(exit: &Exit) -> String {
    // The cause can contain the answer to a probe, which is untrusted text.
    let cause = printable(&exit.cause.to_string());
    match &exit.cause {
        ExitCause::NotStarted { .. } => cause,
        _ => format!("exited after {}: {cause}", roughly(exit.ran_for)),
    }
}

/// Whether no line is new. The log of a removed replica has the lines of all its runs.
fn repeats(lines: &[String], before: &[String]) -> bool {
    lines.iter().all(|line| before.contains(line))
}

/// Formats an exit with its log lines, unless they repeat those of the previous exit.
pub(super) fn with_log_lines(
    heading: &str,
    lines: Result<Vec<String>, String>,
    before: &mut Vec<String>,
) -> String {
    match lines {
        Ok(lines) if lines.is_empty() => format!("  {heading}"),
        Ok(lines) if repeats(&lines, before) => format!("  {heading} (same last log lines)"),
        Ok(lines) => {
            let text: String = lines.iter().map(|line| format!("\n    | {line}")).collect();
            *before = lines;
            format!("  {heading}; last log lines:{text}")
        }
        Err(why) => format!("  {heading} (last log lines not available: {why})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_not_repeat_equal_log_lines() {
        let mut before = Vec::new();
        let mut told = |heading: &str, lines: &[&str]| {
            with_log_lines(heading, Ok(lines.iter().map(|line| (*line).to_owned()).collect()), &mut before)
        };
        assert_eq!(
            told("web.1 ended", &["no", "url"]),
            "  web.1 ended; last log lines:\n    | no\n    | url"
        );
        assert_eq!(told("web.2 ended", &["no", "url"]), "  web.2 ended (same last log lines)");
        assert_eq!(told("web.2 ended", &["no", "url", "no", "url"]), "  web.2 ended (same last log lines)");
        assert_eq!(told("web.3 ended", &[]), "  web.3 ended");
        assert_eq!(told("web.4 ended", &["other"]), "  web.4 ended; last log lines:\n    | other");
    }
}

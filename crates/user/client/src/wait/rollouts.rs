//! Shows the leader's judgement of a service: adds progress and advice, and awaits the replicas that still start or stop.
//!
//! Pure: the result depends only on the given status. Start at [`evaluate`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    Mode, PauseCause, RevisionNumber, RevisionStatus, RolloutPhase, RunResult, Service, ServiceKey,
    Timestamp, Unplaceable, WaitingOn,
    verdict::{self, Failure, Reason},
};

use super::{Doubt, Outcome, Step, Verdict, WaitTarget, leftovers, runs};
use crate::{
    display,
    status::{ClusterStatus, NodeView, ReplicaView, ServiceView, Waiting},
    text::{count, lines},
};

/// After a restore, replicas get no node until their dependencies have started, and the earlier members have stopped.
const TURN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long to wait for the replicas of a paused rollout, which replaces none that fail.
const PAUSED_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// `found` is the service of the target, `None` if it does not exist. `nodes` are all nodes of the cluster.
pub fn evaluate(target: &WaitTarget, found: Option<&ServiceView>, nodes: &[NodeView]) -> Verdict {
    match (target, found) {
        (WaitTarget::Gone { .. }, None) => Verdict::Ended(Outcome::Done, "deleted".to_owned()),
        (WaitTarget::Gone { .. }, Some(found)) => evaluate_deletion(found),
        (WaitTarget::Available { .. }, Some(found)) => evaluate_availability(found),
        (WaitTarget::Runs { .. } | WaitTarget::Starts { .. } | WaitTarget::Available { .. }, None) => {
            Verdict::Ended(Outcome::Superseded, "was deleted in the meantime".to_owned())
        }
        (WaitTarget::Starts { service, generation, revision }, Some(found)) => {
            match evaluate(&WaitTarget::runs(service.clone(), generation.0, revision.0), Some(found), nodes) {
                Verdict::Open(step, None) => Verdict::Open(step, first_start(found, *revision)),
                verdict => verdict,
            }
        }
        (WaitTarget::Runs { generation, revision, .. }, Some(found)) => {
            let service = &found.service;
            let rollout = &service.rollout;
            if service.deleting_since.is_some() {
                return Verdict::Ended(Outcome::Superseded, "is being deleted".to_owned());
            }
            // The target is the revision that a rollback returns to. So the failure is of another change.
            let is_way_back = service.revision == *revision && rollout.to != *revision;
            if rollout.generation > *generation && rollout.to != *revision {
                // The undo of its release is such a change.
                if let Some(RevisionStatus::Failed { reason }) =
                    found.revision(*revision).map(|it| &it.status)
                {
                    let text = match rollout.to < *revision {
                        true => format!(
                            "revision {revision} failed: {reason}; rolled back to revision {}",
                            rollout.to
                        ),
                        false => format!("revision {revision} failed: {reason}"),
                    };
                    return Verdict::Ended(Outcome::RolledBack, text);
                }
                let text = format!("was superseded by another change (revision {})", rollout.to);
                return Verdict::Ended(Outcome::Superseded, text);
            }
            // The status is older than the change.
            if rollout.generation < *generation {
                return open(found);
            }
            // A halt completes a rollout without showing that its revision works. Its number is its time.
            if let (Some(halt), RolloutPhase::Completed { at }) = (service.halt(), &rollout.phase)
                && (rollout.started_at.0 + 1..=at.0).contains(&service.instruction.number)
            {
                return Verdict::Ended(Outcome::Superseded, format!("was {halt} during its rollout"));
            }
            match rollout_result(found) {
                Some((code, text)) if service.spec.is_job() => Verdict::Ended(code, text),
                // The previous replicas stay on purpose.
                Some((Outcome::Done, text)) if service.only_keeps_old_replicas() => {
                    match found.available < found.wanted {
                        true => open(found),
                        false => Verdict::Ended(Outcome::Done, text),
                    }
                }
                Some((Outcome::Done, text)) => evaluate_completed(found, nodes, text),
                Some((Outcome::RolledBack, _)) if is_way_back => {
                    evaluate_completed(found, nodes, runs_revision(found, *revision))
                }
                Some((code, text)) => Verdict::Ended(code, text),
                None => open(found),
            }
        }
    }
}

/// Returns the leader's doubt about a service, unless it has arisen before the command `began`.
pub fn doubt(found: &ServiceView, began: Timestamp) -> Option<Doubt> {
    let doubt =
        found.judgement.as_ref()?.doubt.as_ref().filter(|it| it.arose_at.is_none_or(|at| at >= began))?;
    let (outcome, text) = advised(found, &doubt.failure);
    Some(Doubt { patience: Duration::from_millis(doubt.patience.0), outcome, text })
}

/// Adds the next step to a failure.
fn advised(found: &ServiceView, Failure { reason, text }: &Failure) -> (Outcome, String) {
    let Service { key, rollout, .. } = &found.service;
    let advice = match reason {
        Reason::Run => "; apply it again to retry".to_owned(),
        Reason::UnknownRun => {
            format!("; check whether it has done its work, and `wharf job run {key}` repeats it")
        }
        Reason::Upgrade => format!(
            "; the rollout continues when it is ready. `wharf rollout status {key} --wait` waits for that, and another \
             deploy replaces it"
        ),
        Reason::Paused if !matches!(rollout.phase, RolloutPhase::Paused { cause: PauseCause::User, .. }) => {
            "; the rollout is paused".to_owned()
        }
        Reason::NoNode => placements(found).next().map(conversion_advice).unwrap_or_default(),
        Reason::RolledBack
        | Reason::Paused
        | Reason::Hook
        | Reason::Crashes
        | Reason::Late
        | Reason::Route => String::new(),
    };
    (reason.kind().into(), format!("{text}{advice}"))
}

fn placements(found: &ServiceView) -> impl Iterator<Item = &Unplaceable> {
    found.waiting_on.iter().filter_map(|waiting| match &waiting.on {
        WaitingOn::Placement { reason, .. } => Some(reason),
        _ => None,
    })
}

/// Returns a success for a first deploy whose programs all run and have never exited, but are not all ready.
fn first_start(found: &ServiceView, revision: RevisionNumber) -> Option<Doubt> {
    let Service { spec, rollout, .. } = &found.service;
    let runs = |view: &&ReplicaView| {
        let main = view.observed.as_ref().and_then(display::main_container);
        view.replica.revision == revision
            && view
                .observed
                .as_ref()
                .is_some_and(|seen| !seen.hooks.are_running && seen.hooks.failure.is_none())
            && main.is_some_and(|main| main.pid().is_some() && main.restarts == 0)
    };
    let is_first = rollout.from.is_none_or(|from| from == revision) && rollout.to == revision;
    let have_started = found.replicas.iter().filter(runs).count() as u32 >= found.wanted;
    (is_first && have_started && found.ready < found.wanted).then(|| Doubt {
        patience: Duration::from_millis(spec.update.min_ready.max(spec.update.watch).0),
        outcome: Outcome::Done,
        text: "has started, and is not ready yet; --wait waits for that".to_owned(),
    })
}

fn evaluate_availability(found: &ServiceView) -> Verdict {
    let Service { key, revision, rollout, .. } = &found.service;
    if lacks_replicas(found) {
        let has_turn_later =
            placements(found).any(|reason| reason.data_wait() == Some(model::DataWait::Turn));
        return match (open(found), &rollout.phase) {
            (Verdict::Open(step, Some(doubt)), _) if has_turn_later => {
                Verdict::Open(step, Some(Doubt { patience: TURN_TIMEOUT, ..doubt }))
            }
            (Verdict::Open(step, None), RolloutPhase::Paused { reason, .. }) => {
                let text = format!("lacks replicas, and its rollout is paused: {reason}");
                Verdict::Open(
                    step,
                    Some(Doubt { patience: PAUSED_TIMEOUT, outcome: Outcome::FailedAndPaused, text }),
                )
            }
            (verdict, _) => verdict,
        };
    }
    let text = match rollout.phase {
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => runs_revision(found, *revision),
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => {
            format!("runs, but its rollout is unfinished; see `wharf rollout status {key}`")
        }
    };
    Verdict::Ended(Outcome::Done, text)
}

pub(super) fn lacks_replicas(found: &ServiceView) -> bool {
    let left_out = found.waiting_on.iter().filter(|waiting| waiting.is_skipped_node()).count() as u32;
    found.available + left_out < found.wanted
}

/// After a completed rollout, the wait continues until all replicas are available and the outdated ones have stopped.
fn evaluate_completed(found: &ServiceView, nodes: &[NodeView], text: String) -> Verdict {
    if let Some(halt) = found.service.halt() {
        return Verdict::Ended(
            Outcome::Done,
            format!("has revision {}, and is {halt}", found.service.revision),
        );
    }
    // Replicas may be restarting, for example after a reboot of their host.
    let has_no_node = found.service.spec.mode == Mode::Global && found.wanted == 0;
    if has_no_node || lacks_replicas(found) || !leftovers::outdated(found, nodes).is_empty() {
        return open(found);
    }
    match leftovers::surplus(found, nodes).len() {
        0 => Verdict::Ended(Outcome::Done, text),
        _ if found.service.spec.mode == Mode::Global => open(found),
        left => stopping(found, left),
    }
}

/// A service that exists and is not being deleted was applied again.
fn evaluate_deletion(found: &ServiceView) -> Verdict {
    if found.service.deleting_since.is_none() {
        return Verdict::Ended(Outcome::Superseded, "was applied again in the meantime".to_owned());
    }
    stopping(found, found.all_replicas().count())
}

fn stopping(found: &ServiceView, left: usize) -> Verdict {
    let headline = format!("stopping, {} left", count(left as u64, "replica"));
    Verdict::Open(Step { headline, detail: first_waiting(&found.waiting_on) }, None)
}

/// Only the caller knows whether the doubts with a time concern its command.
pub(super) fn open(found: &ServiceView) -> Verdict {
    Verdict::Open(current_step(found), doubt(found, Timestamp(u64::MAX)))
}

/// Continues the advice to move a volume away from a cordoned node, which is refused for a folder of the host. A converted
/// folder has the same name.
pub(super) fn conversion_advice(reason: &Unplaceable) -> String {
    let mut names = reason.volumes.iter().map(|bound| &bound.volume);
    let folder =
        names.find(|name| reason.cordoned > 0 && name.split('/').any(|part| part.starts_with("host--")));
    folder
        .map(|name| format!("; a folder of the host needs `wharf volume convert {name}` first"))
        .unwrap_or_default()
}

/// Returns the result of a service that waits for another one, which has failed according to `results`. While a
/// release runs, the leader ends the rollouts that wait for a rolled back or paused one, with a more exact result.
pub fn failed_dependency(
    found: &ServiceView,
    results: &BTreeMap<ServiceKey, Outcome>,
    has_release_ended: bool,
) -> Option<Verdict> {
    found.waiting_on.iter().find_map(|waiting| {
        let WaitingOn::Dependency { service } = &waiting.on else { return None };
        let key = ServiceKey { name: service.clone(), ..found.service.key.clone() };
        let outcome = results.get(&key).filter(|outcome| match outcome {
            Outcome::Unplaceable | Outcome::DeadlinePassed => true,
            Outcome::RolledBack | Outcome::FailedAndPaused => has_release_ended,
            Outcome::Done | Outcome::Superseded | Outcome::AwaitsPromotion | Outcome::RouteFailed => false,
        })?;
        let text = match stage_state(&found.waiting_on).filter(|_| found.service.stage().is_none()) {
            Some(_) => format!("keeps its old replicas until {key} works"),
            None => format!("cannot start before {key}, which it depends on"),
        };
        Some(Verdict::Ended(*outcome, text))
    })
}

/// Whether a failed start does not fail the wait, because all services that depend on this one call it optional. A
/// rollback still does, because it leaves another revision running.
pub fn may_fail(target: &WaitTarget, outcome: Outcome, answer: &ClusterStatus) -> bool {
    let WaitTarget::Starts { service: key, .. } = target else { return false };
    let services = answer.services.iter().map(|found| &found.service);
    let mut dependents =
        services.filter(|other| other.dependencies().any(|needed| needed == *key)).peekable();
    outcome == Outcome::FailedAndPaused
        && dependents.peek().is_some()
        && dependents.all(|other| other.spec.depends_on_optional.contains(&key.name))
}

/// Returns the result and a description of the last rollout; `None` while it is in progress.
pub fn rollout_result(found: &ServiceView) -> Option<(Outcome, String)> {
    let (service, revision) = (&found.service, found.service.rollout.to);
    let key = &service.key;
    Some(match &found.judgement.as_ref()?.verdict {
        verdict::Verdict::Open => return None,
        verdict::Verdict::Failed(failure) => advised(found, failure),
        verdict::Verdict::AwaitsPromotion => {
            let state = stage_state(&found.waiting_on).map(|waiting| waiting.text.clone());
            let state = state.unwrap_or_else(|| display::promotion_commands(key));
            (Outcome::AwaitsPromotion, format!("awaits promotion: {state}"))
        }
        verdict::Verdict::Done if service.spec.is_job() => {
            let mut runs = crate::runs::of_job(service).filter(|_| service.spec.rollout_cause().is_some());
            match runs.find(|run| run.revision == revision && run.result() == Some(RunResult::Succeeded)) {
                Some(run) => (Outcome::Done, format!("succeeded in run {}", run.number)),
                None => (Outcome::Done, format!("is stored as revision {revision}")),
            }
        }
        verdict::Verdict::Done if service.only_keeps_old_replicas() => {
            let runs = runs_revision(found, revision);
            (
                Outcome::Done,
                format!("has switched, keeps its old replicas for `wharf rollout abort {key}`, and {runs}"),
            )
        }
        verdict::Verdict::Done => (Outcome::Done, runs_revision(found, revision)),
    })
}

fn runs_revision(found: &ServiceView, revision: RevisionNumber) -> String {
    match found.service.spec.mode == Mode::Global {
        true => {
            format!("runs revision {revision} on {}", count(found.up_to_date.min(found.available), "node"))
        }
        false if found.wanted < found.service.replicas() => format!("has run revision {revision}"),
        false => format!("runs revision {revision} with {}", count(found.wanted, "replica")),
    }
}

/// Returns the progress of a service and the first condition that it waits for.
pub fn current_step(found: &ServiceView) -> Step {
    let (wanted, revision) = (found.wanted, found.service.revision);
    let active =
        runs::of_rollout(found, revision).filter(|run| run.end.is_none() || found.service.spec.is_job());
    if active.is_some() || found.service.spec.is_job() {
        let run = active.map(|run| format!(", {}", run.label())).unwrap_or_default();
        let done = active
            .filter(|run| run.slots > 1)
            .map(|run| format!("{}/{} done", crate::runs::succeeded(run), run.slots));
        return Step {
            headline: format!("revision {revision}{run}"),
            detail: first_waiting(&found.waiting_on).or(done),
        };
    }
    let action = match &found.service.rollout.phase {
        RolloutPhase::RollingBack { back_to, .. } => format!("rolling back to revision {back_to}"),
        RolloutPhase::Progressing
        | RolloutPhase::Completed { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Paused { .. } => match display::stage(&found.service) {
            Some(stage) => format!("revision {revision} ({stage})"),
            None => format!("revision {revision}"),
        },
    };
    let headline =
        format!("{action}: {}/{wanted} up to date, {}/{wanted} ready", found.up_to_date, found.ready);
    Step { headline, detail: first_waiting(&found.waiting_on) }
}

/// Returns the description of a stage, with the error rates of both revisions and the next commands.
fn stage_state(waiting_on: &[Waiting]) -> Option<&Waiting> {
    waiting_on.iter().find(|waiting| matches!(waiting.on, WaitingOn::Stage { .. }))
}

fn first_waiting(waiting_on: &[Waiting]) -> Option<String> {
    let mut awaited = waiting_on.iter().filter(|waiting| !waiting.is_skipped_node());
    let first = awaited.next()?;
    let first = stage_state(waiting_on).unwrap_or(first);
    Some(match awaited.count() {
        0 => first.text.clone(),
        more => format!("{} (and {more} more)", first.text),
    })
}

/// Whether nodes copy files into volumes of a service. They report conflicts as soon as a replica has started.
pub fn has_project_files(service: &Service) -> bool {
    let mut containers = service.spec.template.containers();
    containers.any(|container| container.mounts.iter().any(|mount| container.is_copied_into_volume(mount)))
}

/// Returns warnings of nodes about ready replicas, for example that nothing is mounted at a volume of the image,
/// about running ones with project files, and about nodes that global services leave out.
pub fn warnings(answer: &ClusterStatus) -> String {
    let mut messages = BTreeSet::new();
    for service in &answer.services {
        let observed = service.replicas.iter().filter_map(|view| view.observed.as_ref());
        // The message of an unready replica may only say that its first probe is pending.
        let with_notes = observed.filter(|seen| {
            seen.ready_since.is_some()
                || seen.phase == model::Phase::Completed
                || seen.phase == model::Phase::Running
                    && has_project_files(&service.service)
                    && seen.has_note()
        });
        let notes = with_notes.filter_map(model::Observed::message_text);
        let run = service.service.runs.last_success().filter(|run| run.revision == service.service.revision);
        let notes = notes.chain(run.and_then(|run| run.end.as_ref()?.reason.as_deref()));
        messages.extend(notes.map(|text| (&service.service.key, text)));
        let left_out = service.waiting_on.iter().filter(|waiting| waiting.is_skipped_node());
        messages.extend(left_out.map(|waiting| (&service.service.key, waiting.text.as_str())));
    }
    // The services of a Compose file often have the same warning.
    let mut services: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (service, message) in messages {
        services.entry(message).or_default().push(service.to_string());
    }
    let line = |(message, services): (_, Vec<String>)| format!("warning: {}: {message}", services.join(", "));
    lines(services.into_iter().map(line).collect::<BTreeSet<_>>())
}

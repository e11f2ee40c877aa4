//! The reasons why a service has not converged, and the time at which its plan may change without an event.

use model::{Desired, Millis, OnFailure, RolloutPhase, Slot, Timestamp, WaitingOn};
use store::ReportedCopies;

use crate::{
    explain::{hold, skipped_nodes},
    facts::{
        Awaited, Dependencies, Eviction, Outlook, SlotReplica,
        others::{early_start, is_held_back},
        replica::healthy_due,
    },
    judge::{failure, watch},
    steps::{
        Draft,
        eviction::moves,
        rollout::silent_too_long_from,
        slots::{failback, halts, holding, scale::replaced_from, vacancy::REPLACE_FAILED_AFTER},
    },
};

pub(crate) fn outlook(draft: &Draft<'_>) -> Outlook {
    Outlook { waiting_on: waiting_on(draft), wake_at: wake_at(draft) }
}

/// Returns everything that the service waits for once the plan is committed.
///
/// Slots that only wait for their turn are not listed, because the reasons of the slots before them explain it.
fn waiting_on(draft: &Draft<'_>) -> Vec<WaitingOn> {
    let mut waiting = Vec::new();
    if let RolloutPhase::Paused { reason, .. } = &draft.rollout.phase {
        let key = &draft.service.key;
        waiting.push(match draft.service.spec.is_job() {
            true if draft.service.awaits_unknown_run() => {
                WaitingOn::Run { state: format!("{reason}; `wharf job run {key}` tries again") }
            }
            true => WaitingOn::Run {
                state: format!("{reason}; another apply or `wharf job run {key}` tries again"),
            },
            false => WaitingOn::Decision { reason: reason.clone() },
        });
    }
    // Members have a more exact reason.
    if draft.is_blocked_by_availability && !draft.limits.has_members {
        let (ready, must_be) = (draft.available(), draft.limits.must_be_available());
        waiting.push(WaitingOn::Availability { ready, must_be });
    }
    let goes_forward = matches!(draft.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Paused { .. });
    match &draft.dependencies {
        Dependencies::Awaited { service } | Dependencies::Failed { service, .. } if goes_forward => {
            waiting.push(WaitingOn::Dependency { service: service.clone() });
        }
        Dependencies::Backup => {
            waiting.push(WaitingOn::Run { state: "the volumes are backed up first".to_owned() })
        }
        Dependencies::Awaited { .. }
        | Dependencies::Failed { .. }
        | Dependencies::Ready { .. }
        | Dependencies::Run
        | Dependencies::RunFailed { .. } => {}
    }
    for slot in draft.wanted_slots() {
        waiting.extend(on_transfer(draft, slot));
        waiting.extend(draft.successor(slot).and_then(|new| on_successor(draft, slot, &new)));
    }
    let stopping = draft.replicas().filter(|replica| !replica.is_kept() && !replica.is_finishing);
    waiting.extend(stopping.filter(|one| !draft.wanted.left_out.contains_key(&one.slot)).map(on_stopping));
    waiting.extend(skipped_nodes::waiting_on(draft));
    waiting
}

fn on_transfer(draft: &Draft<'_>, slot: Slot) -> Option<WaitingOn> {
    let transfer = draft.transfer(slot)?;
    let node = &draft.state.node(transfer.to)?.info.name;
    let run = ReportedCopies { state: draft.state, observed: draft.observations }
        .active_run(transfer.copies.keys());
    let awaited = run.map(|run| format!(", which needs the end of {run}")).unwrap_or_default();
    let state = format!("are being copied to node {node}{awaited}");
    (!transfer.has_failed()).then_some(WaitingOn::Transfer { slot, state })
}

fn on_successor(draft: &Draft<'_>, slot: Slot, new: &SlotReplica<'_>) -> Option<WaitingOn> {
    let Some(node) = new.node else {
        let silent = new.target.filter(|node| !draft.observations.is_ready(*node));
        return silent.map(|node| WaitingOn::Node { slot, node });
    };
    if draft.is_available(new) {
        return None;
    }
    if let Eviction::Pending { until, awaited } = new.eviction {
        return Some(match awaited {
            Awaited::NodeReturn => WaitingOn::NodeReturn { slot, node, until },
            Awaited::LeaseEnd => WaitingOn::Lease { slot, node, until },
        });
    }
    if new.is_node_silent {
        return Some(WaitingOn::Node { slot, node });
    }
    if let Some(until) = new.available_from(draft.service.spec.update.min_ready) {
        return Some(WaitingOn::MinReady { slot, until });
    }
    let message = new.message();
    if new.desired == Desired::Prepared && new.is_prepared() {
        // It starts once the outdated replica has ended or may stop, and both have their own reasons in the list.
        return None;
    }
    if new.is_being_prepared() {
        return Some(WaitingOn::Preparation { slot, node, message });
    }
    if new.has_failed() {
        let message = Some(failure::why_failed(draft, new));
        let (since, deadline) = (new.created_at, new.created_at + REPLACE_FAILED_AFTER);
        return Some(WaitingOn::Readiness { slot, since, deadline, message });
    }
    let started = new.observed.and_then(|seen| seen.timeline.started).unwrap_or(new.created_at);
    let deadline = started + draft.service.spec.update.healthy_deadline;
    let upgrade = (new.may_be_upgrading && deadline <= draft.now)
        .then(|| "it keeps running, because it may be upgrading its data".to_owned());
    let visitors = message.as_ref().and_then(|_| hold::note(draft));
    let message = message
        .into_iter()
        .chain(upgrade)
        .chain(visitors)
        .reduce(|first, second| format!("{first}; {second}"));
    Some(WaitingOn::Readiness { slot, since: started, deadline, message })
}

fn on_stopping(replica: &SlotReplica<'_>) -> WaitingOn {
    match replica.node {
        Some(node) if replica.is_node_silent => WaitingOn::Node { slot: replica.slot, node },
        Some(_) | None => WaitingOn::Stop { slot: replica.slot, revision: replica.revision },
    }
}

/// Returns the earliest time at which the plan may change without an event.
fn wake_at(draft: &Draft<'_>) -> Option<Timestamp> {
    if draft.service.deleting_since.is_some() {
        return None;
    }
    let min_ready: Millis = draft.service.spec.update.min_ready;
    let available = draft.replicas().filter_map(|replica| replica.available_from(min_ready));
    let replaced = draft.wanted_slots().filter_map(|slot| replaced_from(draft, slot));
    let silent = if draft.is_blocked_by_availability { draft.all_outdated() } else { Vec::new() };
    let silent = silent.iter().filter_map(silent_too_long_from);
    // A replica that was told to stop on a node that is down holds its slot until it is given up.
    let evictable =
        draft.replicas().filter(|it| it.is_kept() || matches!(it.eviction, Eviction::Pending { .. }));
    let evicted = evictable.filter_map(|replica| replica.eviction.changes_at());
    let mut held = draft.all_outdated();
    held.retain(|old| is_held_back(draft) || holding::still_stands_in(draft, old));
    let contested = draft.replicas().filter(|replica| draft.slot(replica.slot).len() > 1);
    let awaited = contested.filter_map(|replica| failback::awaited_until(draft, replica));
    available
        .chain(held.iter().filter_map(holding::replaced_from))
        .chain(replaced)
        .chain(silent)
        .chain(evicted)
        .chain(awaited)
        .chain(deadlines(draft))
        .chain(moves::deadlines(draft))
        .chain(early_start::next_skip(draft))
        .chain(halts::end_of_signal(draft))
        .filter(|&at| at > draft.now)
        .min()
}

/// Returns the deadlines at which the rollout could fail.
fn deadlines(draft: &Draft<'_>) -> Vec<Timestamp> {
    let policy = &draft.service.spec.update;
    let progress = draft.progress_due();
    match draft.rollout.phase {
        RolloutPhase::Progressing if policy.on_failure != OnFailure::Continue => {
            // The replicas of an earlier attempt are replaced at their deadlines.
            let successors = draft.wanted_slots().filter_map(|slot| draft.successor(slot));
            let healthy = successors.filter_map(|new| {
                healthy_due(draft, &new).map(|(_, due)| due).or_else(|| watch::recovery_due(draft, &new))
            });
            healthy.chain(progress).collect()
        }
        RolloutPhase::RollingBack { .. } => progress.into_iter().collect(),
        RolloutPhase::Progressing
        | RolloutPhase::Completed { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Paused { .. } => Vec::new(),
    }
}

//! Keeps as many slots filled as the service wants: stops surplus replicas, fills vacant slots, and replaces replicas
//! that have failed for good.

use model::{Desired, IdSource, Phase, RolloutPhase, ScaledBy, Slot, StopReason, Timestamp};

use crate::{
    facts::{
        SlotReplica,
        replica::{ends, is_new},
    },
    judge::{failure, watch},
    steps::{
        Draft,
        slots::{
            holding, members,
            vacancy::{self, REPLACE_FAILED_AFTER},
        },
    },
};

/// Stops all replicas in slots that are neither wanted nor left out.
pub(crate) fn stop_surplus(draft: &mut Draft<'_>) {
    for replica in draft.surplus().iter().rev() {
        if members::obstacle(draft, replica).is_none() {
            let reason = draft.wanted.leaving.get(&replica.slot).cloned();
            draft.stop(replica, reason.unwrap_or(StopReason::ScaledDown { by: ScaledBy::User }));
        }
    }
}

/// Fills vacant slots at once, because that cannot reduce availability. Slots whose replica is on a lost node count as
/// vacant.
///
/// With stop-first, the new replica is only prepared while another one in its slot has not ended.
pub(crate) fn fill_vacant(draft: &mut Draft<'_>, ids: &mut IdSource) {
    for slot in draft.wanted_slots() {
        if !draft.outdated(slot).all(|old| old.eviction.is_lost()) || add_stand_in(draft, slot, ids) {
            continue;
        }
        match draft.successor(slot) {
            // A prepared replica would reserve the resources that the run may need.
            None if draft.rollout.awaited_run.is_some() => {}
            None => {
                let desired =
                    if vacancy::may_run_in(draft, slot) { Desired::Running } else { Desired::Prepared };
                draft.create(slot, draft.target, desired, ids);
            }
            Some(prepared) if prepared.desired == Desired::Prepared && vacancy::is_vacated(draft, slot) => {
                if vacancy::may_run_in(draft, slot) {
                    draft.start(&prepared);
                }
            }
            Some(_) => {}
        }
    }
    // A replica that has just started may have begun the rollout.
    for slot in draft.wanted_slots() {
        add_stand_in(draft, slot, ids);
    }
}

/// Returns whether a slot has got a replica of the previous revision.
fn add_stand_in(draft: &mut Draft<'_>, slot: Slot, ids: &mut IdSource) -> bool {
    let is_vacant = draft.outdated(slot).all(|old| old.eviction.is_lost());
    let previous = is_vacant.then(|| holding::stand_in(draft, slot)).flatten();
    previous.inspect(|previous| draft.create(slot, *previous, Desired::Running, ids)).is_some()
}

/// Stops replicas of the target that have failed for good, so that their slots can be filled again. When a rollout is
/// retried, this includes replicas of the earlier attempt that are still being restarted after failures, or that hang.
pub(crate) fn stop_failed(draft: &mut Draft<'_>) {
    for slot in draft.wanted_slots() {
        let Some(failed) = draft.successor(slot).filter(|replica| has_failed(draft, replica)) else {
            continue;
        };
        if replaced_from(draft, slot).is_some_and(|from| from <= draft.now) {
            let reason = failure::why_failed(draft, &failed);
            draft.stop(&failed, StopReason::Failed { reason });
        }
    }
}

/// Returns the time from which the failed replica of a slot is replaced. `None` if it has not failed, or if a person
/// has to decide first.
///
/// A replica that seems to be created in the future is from before the cluster's time was set back, and its age is
/// unknown. It is replaced now. A service that keeps failing always has a young replica, so the time could never be
/// set if that had to wait for the replica to grow older (`State::counts_down`).
pub(crate) fn replaced_from(draft: &Draft<'_>, slot: Slot) -> Option<Timestamp> {
    let failed = draft.successor(slot).filter(|replica| has_failed(draft, replica))?;
    if draft.spent.contains_key(&slot) {
        return None;
    }
    if failed_in_earlier_attempt(draft, &failed) {
        return Some(draft.now);
    }
    match draft.rollout.phase {
        RolloutPhase::Paused { .. } if failed.needs_other_node => Some(draft.now),
        RolloutPhase::Paused { .. } if !failed.was_ever_ready() && !draft.is_all_available_at_target() => {
            None
        }
        RolloutPhase::Paused { .. }
        | RolloutPhase::Progressing
        | RolloutPhase::RollingBack { .. }
        | RolloutPhase::Completed { .. }
        | RolloutPhase::RolledBack { .. } => {
            let is_from_future = failed.created_at > draft.now;
            let is_now = is_from_future || failed.needs_other_node;
            Some(if is_now { draft.now } else { failed.created_at + REPLACE_FAILED_AFTER })
        }
    }
}

fn has_failed(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    replica.has_failed() || failed_in_earlier_attempt(draft, replica)
}

/// Whether a replica failed in an earlier attempt to roll out the same revision: it was never available, and ended or
/// missed its deadline. The present attempt judges only the replicas that it created, so it would wait for this one.
fn failed_in_earlier_attempt(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    // If the cluster's time was set back during the rollout, that seems to start in the future. Then the age of a replica
    // says nothing.
    let is_older = draft.rollout.started_at <= draft.now && !is_new(draft, replica);
    let is_retried = draft.rollout.phase == RolloutPhase::Progressing && is_older;
    let min_ready = draft.service.spec.update.min_ready;
    let has_ended = replica.observed.is_some_and(|seen| {
        let has_ended = seen.phase == Phase::Failed || seen.containers.iter().any(|one| ends(one) > 0);
        let is_unproven = || !seen.was_ever_ready_for(min_ready, draft.now) || watch::covers(draft, replica);
        has_ended && seen.ready_since.is_none() && is_unproven()
    });
    is_retried
        && !replica.may_be_upgrading
        && (has_ended || failure::missed_deadline(draft, replica).is_some())
}

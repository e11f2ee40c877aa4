//! Keeps a service at its previous revision while its rollout cannot serve.
//!
//! A rollout normally replaces replicas that serve nothing at once, and fills vacant slots with the new revision. There are
//! three exceptions, in which replicas of stable revisions stay even if they are not ready, and a slot without one gets a
//! *stand-in* of the revision that a rollback would return to:
//! - The rollout is held back by `dependsOn` or `preDeploy`. The new revision would start before its dependencies, for
//!   example before the migration of its database.
//! - The rollout is stalled, and the old replica of a slot is lost with its node.
//! - The rollout is paused, and the load adds a slot. That must not spread a revision which may have failed.

use model::{Desired, Mode, OnFailure, RevisionNumber, RolloutPhase, Slot, Timestamp, UpdateOrder};

use crate::{
    facts::{SlotReplica, others::is_held_back, revisions::rollback_target},
    steps::{
        Draft,
        slots::vacancy::{self, REPLACE_FAILED_AFTER},
    },
};

/// Returns the revision that has to run in a slot in which no old replica is left.
pub(crate) fn stand_in(draft: &Draft<'_>, slot: Slot) -> Option<RevisionNumber> {
    let is_needed = match draft.successor(slot).filter(|new| new.desired == Desired::Running) {
        None => {
            vacancy::is_free(draft, slot)
                && (is_held_back(draft)
                    || lost_at(draft, slot).is_some() && is_stalled(draft)
                    || draft.slot(slot).is_empty() && grows_during_pause(draft))
        }
        // It had the room of the surge beside the lost replica, so the stand-in needs none.
        Some(new) => {
            draft.limits.order == UpdateOrder::StartFirst
                && !new.was_ever_ready()
                && lost_at(draft, slot).is_some_and(|lost_at| new.created_at < lost_at)
        }
    };
    is_needed.then(|| previous(draft))?
}

/// Whether the rollout to a new revision has begun or has stopped, and no replica of it has become available. A
/// start-first rollout begins at once, because it can go on beside a stand-in.
fn is_stalled(draft: &Draft<'_>) -> bool {
    // One that was only prepared on a lost node is told to stop, and stays until that node returns.
    let was_started = |one: &SlotReplica<'_>| {
        one.desired != Desired::Prepared && !(one.eviction.is_lost() && one.is_being_prepared())
    };
    let has_begun = || draft.replicas().any(|one| one.revision == draft.target && was_started(one));
    let is_paused = matches!(draft.rollout.phase, RolloutPhase::Paused { .. });
    goes_forward(draft)
        && draft.rollout.available == 0
        && draft.available_at_target() == 0
        && (is_paused || draft.limits.order == UpdateOrder::StartFirst || has_begun())
}

fn grows_during_pause(draft: &Draft<'_>) -> bool {
    draft.service.spec.signal().is_some()
        && matches!(draft.rollout.phase, RolloutPhase::Paused { .. })
        && draft.service.stage().is_none()
        && goes_forward(draft)
        && !draft.replicas().any(|one| one.may_be_upgrading)
}

fn goes_forward(draft: &Draft<'_>) -> bool {
    matches!(draft.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Paused { .. })
        && draft.target == draft.rollout.to
        && draft.rollout.from != Some(draft.target)
        && draft.service.spec.mode == Mode::Replicated
}

/// Returns when the rollout has lost an old replica of a slot.
fn lost_at(draft: &Draft<'_>, slot: Slot) -> Option<Timestamp> {
    let lost = draft.slot(slot).iter().filter(|old| old.eviction.is_lost() && old.revision != draft.target);
    let times = lost.filter_map(|old| {
        let stored = draft.state.replica(old.id)?;
        Some(draft.state.node(stored.node?)?.down_since? + draft.service.spec.node_loss.replace_after)
    });
    let at = times.max().filter(|at| *at > draft.rollout.started_at && *at <= draft.now)?;
    // This is asked for each slot, so the look at all replicas comes last.
    (goes_forward(draft) && !draft.replicas().any(|one| one.may_be_upgrading)).then_some(at)
}

/// Whether an outdated replica is a stand-in whose slot still needs it, also if it is not ready yet.
pub(crate) fn still_stands_in(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let is_needed = || match draft.limits.order {
        UpdateOrder::StartFirst => !draft.successor(old.slot).is_some_and(|new| draft.is_available(&new)),
        UpdateOrder::StopFirst => is_stalled(draft),
    };
    goes_forward(draft) && old.created_at > draft.rollout.started_at && may_recover(draft, old) && is_needed()
}

/// Returns the revision that may run in place of the target.
///
/// There is none for a service with volumes of its own that never rolls back, because an earlier attempt may have changed
/// their data in a way that the previous revision does not understand. Nor is there one that would keep others away from
/// a volume that is to be shared, or that would be no member.
fn previous(draft: &Draft<'_>) -> Option<RevisionNumber> {
    let spec = &draft.service.spec;
    let may_go_back =
        || spec.update.on_failure == OnFailure::Rollback || spec.template.own_volumes().next().is_none();
    let previous = may_go_back().then(|| rollback_target(draft.state, draft.service, draft.target))??;
    let template =
        |number| draft.state.revision(&draft.service.key, number).map(|revision| &revision.template);
    let (before, target) = (template(previous)?, template(draft.target)?);
    let takes_shared = before.own_volumes().any(|volume| target.shares(volume));
    (!takes_shared && !spec.predates_members(before)).then_some(previous)
}

/// Whether an outdated replica stays although it serves nothing, because it may become ready again.
pub(crate) fn keeps(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    is_held_back(draft) && may_recover(draft, old)
}

fn may_recover(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    old.desired == Desired::Running
        && old.revision != draft.target
        && draft.is_stable(old.revision)
        && !old.eviction.needs_replacement()
        && !old.needs_other_node
        && replaced_from(old).is_none_or(|from| draft.now < from)
}

/// Returns the time from which a kept replica is replaced. `None` unless it has failed for good.
pub(crate) fn replaced_from(old: &SlotReplica<'_>) -> Option<Timestamp> {
    old.has_failed().then(|| old.created_at + REPLACE_FAILED_AFTER)
}

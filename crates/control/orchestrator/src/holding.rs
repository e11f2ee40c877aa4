//! Keeps a service at its previous revision while its rollout waits for `dependsOn` or `preDeploy`.
//!
//! A rollout normally replaces replicas that serve nothing at once, and fills vacant slots with the new revision. Both
//! would start the new revision before its dependencies, for example before the migration of its database. So while it
//! is held back, replicas of stable revisions stay even if they are not ready, and vacant slots get the revision that a
//! rollback would return to.

use model::{Desired, OnFailure, RevisionNumber, Timestamp};

use crate::{draft::Draft, failure, scale::REPLACE_FAILED_AFTER, slot_replica::SlotReplica, startup};

/// Whether no replica of the target may start, not even in a vacant slot. A revision that already serves is not held
/// back: filling a slot that lost its replica takes precedence then.
pub(crate) fn is_held_back(draft: &Draft<'_>) -> bool {
    let is_new = || draft.rollout.from != Some(draft.target) || !draft.is_stable(draft.target);
    draft.rollout.awaited_run.is_some()
        || !draft.may_start() && (startup::is_first_deploy(draft) || draft.rollout.available == 0 && is_new())
}

/// Returns the revision that fills vacant slots while the target is held back.
///
/// There is none for a service with volumes of its own that never rolls back, because an earlier attempt may have changed
/// their data in a way that the previous revision does not understand. Nor is there one that would keep others away from
/// a volume that is to be shared, or that would be no member.
pub(crate) fn stand_in(draft: &Draft<'_>) -> Option<RevisionNumber> {
    let spec = &draft.service.spec;
    let may_go_back =
        || spec.update.on_failure == OnFailure::Rollback || spec.template.own_volumes().next().is_none();
    let previous = (is_held_back(draft) && may_go_back())
        .then(|| failure::rollback_target(draft.state, draft.service, draft.target))??;
    let template =
        |number| draft.state.revision(&draft.service.key, number).map(|revision| &revision.template);
    let (before, target) = (template(previous)?, template(draft.target)?);
    let takes_shared = before.own_volumes().any(|volume| target.shares(volume));
    (!takes_shared && !spec.predates_members(before)).then_some(previous)
}

/// Whether an outdated replica stays although it serves nothing, because it may become ready again.
pub(crate) fn keeps(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    is_held_back(draft)
        && old.desired == Desired::Running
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

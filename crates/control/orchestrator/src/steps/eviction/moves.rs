//! Moves: replicas whose target is another node, after `wharf rebalance`.
//!
//! Such a replica is evicted, and its successor gets the target. A move is only an improvement, so it is abandoned at
//! the first difficulty: the target is cleared, the replica stays, and its successor stops as a surplus one.

use model::{Mode, NodeId, RolloutPhase, Timestamp};

use crate::{
    facts::{Eviction, SlotReplica, replica::healthy_due},
    judge::failure,
    steps::Draft,
};

/// Clears the targets of all moves that cannot succeed.
pub(crate) fn cancel_failed(draft: &mut Draft<'_>) {
    if draft.service.spec.mode != Mode::Replicated {
        return;
    }
    let must_cancel = |draft: &Draft<'_>, one: &SlotReplica<'_>| {
        let to = one.target.filter(|to| one.is_kept() && one.node != Some(*to));
        to.is_some_and(|to| match one.node {
            Some(_) => !may_continue(draft, one, to),
            None => draft.destination(one.slot) != Some(to),
        })
    };
    // The placed replicas are first, because their successors follow their targets.
    for is_placed in [true, false] {
        let replicas =
            draft.replicas().filter(|one| one.node.is_some() == is_placed && must_cancel(draft, one));
        for replica in replicas.copied().collect::<Vec<_>>() {
            draft.clear_target(&replica);
        }
    }
}

fn may_continue(draft: &Draft<'_>, old: &SlotReplica<'_>, to: NodeId) -> bool {
    let is_at_rest = match draft.rollout.phase {
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => true,
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => false,
    };
    let is_usable =
        draft.state.node(to).is_some_and(|node| node.scheduling.is_open() && node.down_since.is_none());
    let has_failed = |new: &SlotReplica<'_>| {
        new.eviction != Eviction::NotNeeded
            || new.exhausted.is_some()
            || new.has_failed()
            || failure::cause(draft, new).is_some()
            || due(draft, new) <= draft.now
    };
    // An evicted replica that is not ready would be stopped without waiting for its successor.
    let may_wait = old.eviction == Eviction::Moved && !old.is_idle();
    is_at_rest && is_usable && may_wait && !successors(draft, old).any(has_failed)
}

fn successors<'d, 'a>(
    draft: &'d Draft<'a>,
    old: &'d SlotReplica<'_>,
) -> impl Iterator<Item = &'d SlotReplica<'a>> {
    let (id, slot) = (old.id, old.slot);
    draft.slot(slot).iter().filter(move |new| new.id != id && new.is_kept())
}

/// Returns the time by which a successor has to have taken over.
fn due(draft: &Draft<'_>, new: &SlotReplica<'_>) -> Timestamp {
    new.created_at + draft.service.spec.update.progress_deadline
}

/// Returns the times at which moves are abandoned.
pub(crate) fn deadlines(draft: &Draft<'_>) -> Vec<Timestamp> {
    let moving = draft.replicas().filter(|old| old.is_kept() && old.eviction == Eviction::Moved);
    let of = |new| healthy_due(draft, new).map(|(_, at)| at).into_iter().chain([due(draft, new)]);
    moving.flat_map(|old| successors(draft, old)).flat_map(of).collect()
}

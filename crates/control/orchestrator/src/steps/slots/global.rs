//! Global services: the steps for nodes that cannot take a replica now. `wanted` selects these nodes.
//!
//! A node without room for two replicas is updated with stop-first if `max_unavailable` allows that. Otherwise it
//! keeps its outdated replica, because the policy promises availability.

use model::{Desired, IdSource, Slot, StopReason, UpdateOrder};

use crate::{
    facts::{
        SlotReplica,
        wanted::{LeftOut, lacks_room},
    },
    steps::Draft,
};

/// Stops the unplaced replicas of nodes that are left out. Only one of the target keeps waiting for an unfit node.
pub(crate) fn stop_unplaced(draft: &mut Draft<'_>) {
    let is_unneeded = |replica: &&SlotReplica<'_>| match draft.wanted.left_out.get(&replica.slot) {
        Some((_, LeftOut::Down | LeftOut::Cordoned | LeftOut::Draining)) => true,
        Some((_, LeftOut::Unfit(_))) => replica.revision != draft.target,
        None => false,
    };
    let unplaced = draft.replicas().filter(|replica| replica.is_kept() && replica.node.is_none());
    let unplaced: Vec<SlotReplica<'_>> = unplaced.filter(is_unneeded).copied().collect();
    for replica in unplaced {
        draft.stop(&replica, StopReason::Surplus);
    }
}

/// Replaces successors that do not fit beside their predecessors by prepared ones, which take over their resources.
pub(crate) fn prepare_in_place(draft: &mut Draft<'_>, ids: &mut IdSource) {
    if !draft.wanted.may_update_in_place {
        return;
    }
    for slot in draft.wanted_slots() {
        let is_blocked = |new: &SlotReplica<'_>| {
            new.node.is_none() && new.desired == Desired::Running && new.exhausted.is_some_and(lacks_room)
        };
        if let Some(new) = draft.successor(slot).filter(|new| is_blocked(new) && has_predecessor(draft, slot))
        {
            draft.stop(&new, StopReason::Surplus);
            draft.create(slot, draft.target, Desired::Prepared, ids);
        }
    }
}

/// Returns the order in which the replicas of a slot are replaced.
pub(crate) fn order_of(draft: &Draft<'_>, slot: Slot) -> UpdateOrder {
    let is_prepared = || draft.successor(slot).is_some_and(|new| new.desired == Desired::Prepared);
    if draft.wanted.may_update_in_place && is_prepared() {
        UpdateOrder::StopFirst
    } else {
        draft.limits.order
    }
}

pub(crate) fn has_predecessor(draft: &Draft<'_>, slot: Slot) -> bool {
    draft.slot(slot).iter().any(|old| old.node.is_some() && old.desired == Desired::Running)
}

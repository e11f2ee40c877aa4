//! Eviction: replicas that must leave their node because of a drain, a placement rule, a move or the loss of the
//! node, or stop because their volumes are copied.
//!
//! An evicted replica is treated like one of an outdated revision: it is replaced first, with the same surge, order
//! and availability as in a rollout. While a rollout is paused, replicas are moved only when they have to stop,
//! because a person is still deciding which revision should run.
//!
//! A replica on a lost node does not count for surge or availability, but it may still run and serve. So it is told to
//! stop only once its replacement is available or, with stop-first, prepared. If the node returns before that, the
//! replica stays and the replacement is stopped. If the replica cannot be replaced, for example on the only node, it
//! is never told to stop, so it still runs when the node returns after a long time. See also `failback`.
//!
//! Each service sets the delay between the decision that a node is down and the replacement of its replicas. Replicas
//! with `onPartition: stop` or `failover` are also not replaced before the end of their node's lease. That end is
//! calculated from the last message that *this* leader received from the node, or from the start of its term: clocks of
//! two machines are never compared. The node has stopped the replica by then, so it is given up for good.
//!
//! Start at [`Eviction::of`]. `moves` follows rebalancing, and `clearing` gives up lost replicas that hold up a deletion.

pub(crate) mod clearing;
pub(crate) mod moves;

use model::{StopReason, Timestamp, TransferPurpose};

use crate::{
    facts::{Eviction, SlotReplica},
    steps::{Draft, slots::members},
};

/// Stops replicas whose drain deadline has passed, and gives up those whose lease has expired.
pub(crate) fn stop_overdue(draft: &mut Draft<'_>) {
    // The replicas of a paused rollout are not replaced, but their volumes can be restored. A move fails instead, because
    // no replica might start after it.
    let is_paused = draft.awaits_decision();
    let awaits_move = |replica: &SlotReplica<'_>| {
        let transfer = draft.state.replica(replica.id).and_then(|replica| draft.state.transfer_for(replica));
        transfer.is_some_and(|one| one.is_switching() && one.purpose != TransferPurpose::Restore)
    };
    let must_stop = |replica: &SlotReplica<'_>| match replica.eviction {
        Eviction::VolumesCopied => is_paused && !awaits_move(replica) || members::is_restored(draft, replica),
        _ => is_overdue(replica, draft.now),
    };
    let overdue: Vec<(SlotReplica<'_>, StopReason)> = draft
        .replicas()
        .filter(|replica| replica.is_kept() && must_stop(replica))
        .filter_map(|replica| Some((*replica, replica.eviction.stop_reason()?)))
        .collect();
    for (replica, reason) in overdue {
        if members::obstacle(draft, &replica).is_none() {
            draft.stop(&replica, reason);
        }
    }
}

fn is_overdue(replica: &SlotReplica<'_>, now: Timestamp) -> bool {
    match replica.eviction {
        Eviction::LeaseExpired { .. } | Eviction::WrongCopy => true,
        Eviction::Drained { deadline, .. } => deadline.is_some_and(|deadline| deadline <= now),
        Eviction::NodeLost { .. }
        | Eviction::Misplaced { .. }
        | Eviction::Moved
        | Eviction::MissesWrittenFiles
        | Eviction::Pending { .. }
        | Eviction::VolumesCopied
        | Eviction::NotNeeded => false,
    }
}

//! Decides when a slot is free for its next replica.

use model::{Desired, Millis, Slot, Transfer, UpdateOrder};

use crate::{
    facts::{SlotReplica, others::is_held_back},
    steps::{Draft, slots::failback},
};

/// The shortest time between the creation of a replica and its replacement after a failure. It limits how often a
/// replica that fails at once is created. It can be shorter if the cluster's time was set since the creation, but
/// never longer.
pub const REPLACE_FAILED_AFTER: Millis = Millis::from_secs(30);

/// Whether a replica of the target may run in a vacant slot.
pub(crate) fn may_run_in(draft: &Draft<'_>, slot: Slot) -> bool {
    is_free(draft, slot) && !is_held_back(draft)
}

/// Whether the order of the rollout allows a replica to run in a vacant slot. None runs while the last changes of
/// its volumes are copied.
pub(crate) fn is_free(draft: &Draft<'_>, slot: Slot) -> bool {
    let is_its_turn = match draft.limits.order {
        UpdateOrder::StartFirst => true,
        UpdateOrder::StopFirst => is_vacated(draft, slot),
    };
    is_its_turn && !draft.transfer(slot).is_some_and(Transfer::is_switching)
}

/// Whether none of the slot's replicas runs, except those that were given up with their node or their data, and
/// those that finish their work after a shrink. A prepared replica
/// may start only then, even if the service uses start-first now: its node reserved the resources of its
/// predecessor for it.
pub(crate) fn is_vacated(draft: &Draft<'_>, slot: Slot) -> bool {
    let is_out_of_the_way = |replica: &SlotReplica<'_>| {
        let is_given_up = !replica.is_kept() && (replica.eviction.is_lost() || replica.has_discarded_copy);
        let may_return = replica.eviction.is_lost() && failback::awaited_until(draft, replica).is_some();
        let may_overlap = replica.is_finishing
            && draft
                .state
                .revision(&draft.service.key, replica.revision)
                .is_some_and(|it| !it.template.runs_once());
        may_overlap
            || replica.stays_ended()
            || replica.desired == Desired::Prepared
            || is_given_up
            || may_return
    };
    draft.slot(slot).iter().all(is_out_of_the_way)
}

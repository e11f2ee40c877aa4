//! Deletion of a service: stops every replica, and removes the service after the last one is gone.

use model::StopReason;

use crate::{draft::Draft, slot_replica::SlotReplica};

pub(crate) fn delete(draft: &mut Draft<'_>) {
    let kept: Vec<SlotReplica<'_>> = draft.replicas().filter(|replica| replica.is_kept()).copied().collect();
    for replica in kept {
        draft.stop(&replica, StopReason::Deleted);
    }
    let has_attempts = draft.state.replicas_of(&draft.service.key).any(|replica| replica.run.is_some());
    if draft.replicas().next().is_none() && !has_attempts {
        draft.remove();
    }
}

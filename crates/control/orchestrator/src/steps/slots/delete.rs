//! Deletion of a service: stops every replica, and removes the service after the last one is gone.

use model::{StopReason, WaitingOn};

use crate::{facts::SlotReplica, steps::Draft};

/// Returns the service that takes over routes of this one, while the deletion waits for its rollout.
pub(crate) fn delete(draft: &mut Draft<'_>) -> Option<WaitingOn> {
    if let Some(successor) = draft.state.successors_of(&draft.service.key).next() {
        return Some(WaitingOn::Dependency { service: successor.key.name.clone() });
    }
    let kept: Vec<SlotReplica<'_>> = draft.replicas().filter(|replica| replica.is_kept()).copied().collect();
    for replica in kept {
        draft.stop(&replica, StopReason::Deleted);
    }
    let has_attempts = draft.state.replicas_of(&draft.service.key).any(|replica| replica.run.is_some());
    if draft.replicas().next().is_none() && !has_attempts {
        draft.remove();
    }
    None
}

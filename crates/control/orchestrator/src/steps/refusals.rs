//! Replicas that their node refused, because it could not prepare them: an image or a host path is missing there.
//!
//! Such a replica is replaced at once, and the scheduler avoids the node for a while (`store::Refusals`). It counts as
//! a failure of the rollout only once no node is left for its replacement; the reason then lists the refusals of all
//! nodes. After `MAX_REFUSALS`, the revision itself is assumed to be at fault, and the rollout fails without trying
//! the remaining nodes. A global service tries every node in any case.
//!
//! The outage of a registry is no refusal: the node keeps trying. Its replica is replaced only if a node that has the
//! image can take it, and that never fails a rollout.

use model::{Millis, RestartWhen, StopReason, Timestamp};

use crate::{facts::SlotReplica, judge::failure, steps::Draft};

/// The time that a node has to repeat a failed pull, and the pause between two searches for another node.
const PULL_PATIENCE: Millis = Millis::from_secs(10);

/// Stops a replica whose node fails to pull an image that another node has. Returns the time at which to look again.
pub(crate) fn stop_without_image(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let (state, observed, service) = (draft.state, draft.observations, draft.service);
    let is_stuck = |new: &SlotReplica<'_>| {
        new.is_kept()
            && new.revision == service.revision
            && new.target.is_none()
            && state.replica(new.id).is_some_and(|it| scheduler::fails_to_pull(state, observed, it))
    };
    let stuck = Vec::from_iter(draft.replicas().copied().filter(is_stuck));
    // A script may start before its node learns of the stop, and must not run twice.
    if stuck.is_empty()
        || draft.awaits_decision()
        || state.target_template(service)?.restart.when == RestartWhen::Once
    {
        return None;
    }
    let mut due = stuck.iter().filter(|new| new.created_at + PULL_PATIENCE <= draft.now);
    if let Some(new) = due.find(|new| scheduler::fits_without_pull(state, observed, service, new.slot)) {
        let reason = failure::why_failed(draft, new);
        draft.stop(new, StopReason::Failed { reason });
    }
    Some(draft.now + PULL_PATIENCE)
}

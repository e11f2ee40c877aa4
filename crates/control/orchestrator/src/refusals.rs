//! Replicas that their node refused, because it could not prepare them: an image or a host path is missing there.
//!
//! Such a replica is replaced at once, and the scheduler avoids the node for a while (`store::Refusals`). It counts as
//! a failure of the rollout only once no node is left for its replacement; the reason then lists the refusals of all
//! nodes. After [`MAX_REFUSALS`], the revision itself is assumed to be at fault, and the rollout fails without trying
//! the remaining nodes. A global service tries every node in any case.

use model::{Observed, Replica};
use store::Observations;

use crate::{draft::Draft, failure, slot_replica::SlotReplica};

const MAX_REFUSALS: usize = 10;

/// Whether the node refused the replica, and another node should try.
pub(crate) fn needs_other_node(replica: &Replica, observed: &Observations) -> bool {
    let was_refused = observed.replica(replica.id).is_some_and(|seen| Observed::failed_to_prepare(seen));
    let refusals = || observed.refusals().count(&replica.service, replica.revision);
    was_refused && (replica.target.is_some() || refusals() <= MAX_REFUSALS)
}

/// Returns the reason why no node can take the replica after nodes refused its revision; `None` if a node may take it.
pub(crate) fn exhausted(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    let reason = replica.exhausted.filter(|reason| replica.node.is_none() && !reason.refused.is_empty())?;
    Some(format!("{} has no node left: {reason}", failure::label(draft, replica)))
}

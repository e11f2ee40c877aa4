//! Judges the moves of slots and volumes to other nodes.
//!
//! The leader stores no list of moves, so [`evaluate`] derives the state of each from the replicas and volumes of its slot.

use std::time::Duration;

use model::{Desired, ServiceKey, TransferPhase};

use super::{Doubt, Outcome, Step, Verdict};
use crate::{
    Error,
    status::{ClusterStatus, ReplicaView},
    volumes::{Listing, VolumeView},
};

/// How long a move may be missing from the status. Replicas and volumes are read at different times, so a move can seem
/// to have ended between two of its steps.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

pub fn evaluate(
    key: &ServiceKey,
    number: u32,
    to: &str,
    answer: &ClusterStatus,
    listing: &Listing,
) -> Verdict {
    let open = |detail, doubt| Verdict::Open(Step { headline: format!("moving to {to}"), detail }, doubt);
    let Some(found) = answer.service(key).filter(|found| found.service.wanted() >= number) else {
        return Verdict::Ended(Outcome::Superseded, "was deleted or scaled down in the meantime".to_owned());
    };
    let slot = || found.replicas.iter().filter(|view| view.replica.slot.get() == number);
    let has_arrived = |view: &ReplicaView| view.node.as_deref() == Some(to);
    if slot().all(has_arrived) && slot().any(ReplicaView::is_ready) {
        return Verdict::Ended(Outcome::Done, format!("runs on {to}"));
    }
    let mut failure = None;
    for shown in &listing.volumes {
        let volume = &shown.volume.key;
        let is_of_slot = shown.is_of_slot(key, number);
        match shown.transfer.as_ref().filter(|_| is_of_slot).map(|transfer| &transfer.phase) {
            Some(TransferPhase::Copying | TransferPhase::Switching { .. }) => {
                return open(Some(format!("{volume}: {}", shown.state())), None);
            }
            Some(TransferPhase::Failed { .. }) => failure = Some(format!("{volume} was {}", shown.state())),
            None => {}
        }
    }
    let node = answer.nodes.iter().find(|node| node.name() == to).map(|node| node.node.info.id);
    let is_bound = |view: &ReplicaView| has_arrived(view) || (node.is_some() && view.replica.target == node);
    let mut staying = slot().filter(|view| view.replica.desired != Desired::Stopped).peekable();
    // A slot is empty between the stop of its replica and the start of the next one.
    if staying.peek().is_none() || staying.any(is_bound) {
        return open(found.waiting_on.first().map(|waiting| waiting.text.clone()), None);
    }
    let why = failure.unwrap_or_else(|| format!("see `wharf events {key}`"));
    let text = format!("has not moved to {to}: {why}");
    open(None, Some(Doubt { patience: ABANDONED_AFTER, outcome: Outcome::Unplaceable, text }))
}

/// Returns the progress of a volume that was sent to a node, or `None` if it has arrived.
pub fn of_volume(shown: &VolumeView, node: &str) -> Result<Option<Step>, Error> {
    let not_moved = |reason: &str| Error::new(format!("volume {} was not moved: {reason}", shown.volume.key));
    // The node can have this volume already, and still wait for others of the same replica.
    match shown.transfer.as_ref().map(|transfer| &transfer.phase) {
        Some(TransferPhase::Failed { reason, .. }) if shown.transfer_to == node || shown.node != node => {
            Err(not_moved(reason).help(format!("its data is still on node {}", shown.node)))
        }
        Some(_) if shown.transfer_to == node => Ok(Some(Step { headline: shown.progress(), detail: None })),
        _ if shown.node == node => Ok(None),
        Some(_) => Err(not_moved(&format!("it moves to node {} now", shown.transfer_to))),
        None => Err(not_moved(&format!("it is on node {} now", shown.node))),
    }
}

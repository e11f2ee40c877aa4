//! Failback: a replica with `containerFiles: keep` gets its slot back after a reboot of its node.
//!
//! A reboot looks like a lost node, and the service must not wait for the difference to show. So the replica gets a
//! substitute as usual, but is not told to stop, which would delete its files. Once it is available again, it is the older
//! of two in its slot, and the substitute stops. Both run until then, also with stop-first, as they do in a partition.
//!
//! The substitute stays instead if the node is away for long, because its own files are the more valuable ones by then. It
//! also stays if the replica does not recover, or if a user has acted on the service or the node meanwhile.

use model::{ContainerFiles, Desired, Millis, Mode, Scheduling, Timestamp};

use crate::{
    facts::{Eviction, SlotReplica},
    steps::Draft,
};

/// The time for a reboot, from when the node counts as down. Firmware and checks of disks can take several minutes.
const REBOOT_TIME: Millis = Millis::from_secs(10 * 60);

/// Whether an outdated replica stays: as the earlier one, or as the substitute of one that is not available yet.
pub(crate) fn keeps(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let may_serve = old.revision == draft.target
        && old.eviction == Eviction::NotNeeded
        && old.node.is_some()
        && old.is_live()
        && (old.observed.is_none() || old.was_ever_ready());
    let is_returning =
        |earlier: SlotReplica<'_>| !draft.is_available(&earlier) && awaited_until(draft, &earlier).is_some();
    awaited_until(draft, old).is_some() || may_serve && draft.successor(old.slot).is_some_and(is_returning)
}

/// Returns the time until which a replica may take its slot back. `None` if it may not, or if that time has passed.
pub(crate) fn awaited_until(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> Option<Timestamp> {
    if !has_files_of_slot(draft, replica) {
        return None;
    }
    let node = draft.state.node(replica.node?)?;
    let until = match (&node.scheduling, node.down_since) {
        (Scheduling::Draining { .. }, _) => return None,
        (_, Some(down_since)) if misses_instruction(draft, replica, down_since) => return None,
        (_, Some(down_since)) => down_since + REBOOT_TIME,
        (_, None) => {
            draft.observations.node(node.info.id)?.since + draft.service.spec.update.healthy_deadline
        }
    };
    (draft.now < until).then_some(until)
}

/// Whether a command would have to wait for the node. The number of an instruction is its time.
fn misses_instruction(draft: &Draft<'_>, replica: &SlotReplica<'_>, down_since: Timestamp) -> bool {
    let last = draft.service.instruction;
    last.slot.is_none_or(|only| only == replica.slot)
        && last.number > replica.observed.map_or(down_since.0, |seen| seen.instruction.number)
}

/// Whether a replica is the first in its slot, and only the absence of its node is a reason to replace it.
fn has_files_of_slot(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let spec = &draft.service.spec;
    let is_older = |other: &SlotReplica<'_>| other.is_kept() && other.created_at < replica.created_at;
    // A substitute with volumes has restored or moved ones, which the earlier replica lacks.
    let has_volumes =
        || draft.state.replica(replica.id).is_none_or(|stored| !draft.state.volume_uses(stored).is_empty());
    spec.container_files == ContainerFiles::Keep
        && spec.mode == Mode::Replicated
        && draft.service.halt().is_none()
        && matches!(replica.eviction, Eviction::NodeLost { .. } | Eviction::NotNeeded)
        && replica.revision == draft.target
        && replica.desired == Desired::Running
        && !replica.has_ended()
        && !draft.slot(replica.slot).iter().any(is_older)
        && !has_volumes()
        // A paused rollout would stop neither of the two.
        && !draft.awaits_decision()
}

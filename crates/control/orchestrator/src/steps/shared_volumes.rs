//! The two situations in which shared volumes stop replicas whatever the update policy says.
//!
//! - The last changes of a group are copied only when all its replicas have ended. Each service prepares successors on the
//!   new node, and all stop once all successors are prepared. So a successor that cannot be prepared ends the move
//!   without an interruption. A service stops after those that depend on it, which may still be passing requests to it.
//!   Rollouts stand still meanwhile.
//! - A volume becomes shared, or ceases to be. The node runs the old and the new kind of use one after the other, so a
//!   replica that waited for the availability, the dependencies or the `preDeploy` of its successor would wait for ever.

use std::sync::Arc;

use model::{
    Desired, IdSource, Millis, Replica, ReplicaTemplate, RolloutPhase, Service, Slot, StopReason, Timestamp,
    Transfer, TransferPhase, TransferPurpose, VolumeUse,
};
use store::ReportedCopies;

use crate::{
    facts::{
        Eviction, Outlook, SlotReplica,
        others::{is_held_back, relations::depends_on},
    },
    steps::{Draft, rollout, slots::scale},
};

/// The part of a switch in which services wait for their dependents. Slow stops must leave time for the last pass.
const ORDERED_FOR: Millis = Millis(Transfer::MAX_SWITCH.0 / 4);

/// Plans a service while the last changes of its group are copied. `None` at all other times.
pub(crate) fn plan_switch(draft: &mut Draft<'_>, ids: &mut IdSource) -> Option<Outlook> {
    draft.state.volumes().switching().next()?;
    let transfers = group_transfers(draft);
    if transfers.is_empty() {
        return None;
    }
    let leaving: Vec<SlotReplica<'_>> = draft
        .replicas()
        .filter(|one| one.is_kept() && one.eviction == Eviction::VolumesCopied)
        .copied()
        .collect();
    let wake_at = transfers.iter().filter_map(|transfer| awaits_dependents(draft, transfer)).min();
    let may_stop = wake_at.is_none() && transfers.iter().all(|transfer| may_all_stop(draft, transfer));
    scale::stop_failed(draft);
    for old in leaving {
        let prepares = prepares_successor(draft.service, old.slot);
        match (old.node, old.desired) {
            (Some(_), Desired::Running) if !may_stop => {
                if prepares && !has_successor(draft, old.slot) {
                    draft.create(old.slot, draft.target, Desired::Prepared, ids);
                }
            }
            // It gets no node before the end of the switch. A rollout would create it again at once.
            (None, _) if !prepares => {}
            (Some(_) | None, _) => draft.stop(&old, StopReason::VolumesCopied),
        }
    }
    rollout::record_progress(draft);
    Some(Outlook { waiting_on: Vec::new(), wake_at })
}

/// Returns the time until which the service keeps running at most, if a service in the same transfer depends on it and
/// has not ended. A restore does not wait, because it discards their writes, and their node may be lost.
fn awaits_dependents(draft: &Draft<'_>, transfer: &Transfer) -> Option<Timestamp> {
    let TransferPhase::Switching { since } = transfer.phase else { return None };
    let (state, key, until) = (draft.state, &draft.service.key, since + ORDERED_FOR);
    let writers = ReportedCopies { state, observed: draft.observations }.writers(transfer.copies.keys());
    let mut services = writers.into_iter().filter_map(|replica| state.service(&replica.service));
    let waits = transfer.purpose != TransferPurpose::Restore
        && draft.now < until
        && services.any(|other| depends_on(draft.state, other, key));
    waits.then_some(until)
}

/// Returns the switching transfers of a service that can concern more than one slot.
fn group_transfers<'a>(draft: &Draft<'a>) -> Vec<&'a Arc<Transfer>> {
    let (state, key) = (draft.state, &draft.service.key);
    let present = draft.replicas().filter(|one| one.is_kept()).map(|one| (one.slot, one.revision));
    let of_groups = present.chain(draft.wanted_slots().map(|slot| (slot, draft.target))).filter_map(
        |(slot, revision)| {
            let template = &state.revision(key, revision)?.template;
            let transfer = state.volumes().transfer(key, slot, template).filter(|one| one.is_switching())?;
            (transfer.key.is_group() || template.shared_volumes().next().is_some()).then_some(transfer)
        },
    );
    let mut transfers: Vec<_> = of_groups.collect();
    transfers.sort_by_key(|transfer| &transfer.key);
    transfers.dedup_by_key(|transfer| &transfer.key);
    transfers
}

/// Whether the replica of a slot gets a successor before it stops. During a rollout, the rollout decides which revision
/// fills the slot afterwards.
fn prepares_successor(service: &Service, slot: Slot) -> bool {
    let is_rollout_over = match service.rollout.phase {
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => true,
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => false,
    };
    is_rollout_over && slot.get() <= service.wanted() && !service.spent_slots().contains_key(&slot)
}

fn has_successor(draft: &Draft<'_>, slot: Slot) -> bool {
    let is_successor =
        |one: &SlotReplica<'_>| one.desired == Desired::Prepared && one.eviction != Eviction::VolumesCopied;
    draft.slot(slot).iter().any(is_successor)
}

/// Whether nothing but the stop of the replicas is missing for the last pass of a transfer.
fn may_all_stop(draft: &Draft<'_>, transfer: &Transfer) -> bool {
    let (state, observed) = (draft.state, draft.observations);
    let is_prepared = |new: &Replica| {
        new.desired == Desired::Prepared
            && !state.has_other_copy(new, |volume| state.volumes().next_copy(volume).map(|copy| copy.id))
            && SlotReplica::new(new, Eviction::NotNeeded, observed).is_prepared()
    };
    let may_stop = |old: &Replica| {
        let Some(service) = state.service(&old.service) else { return true };
        let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
        // An attempt runs to its end, and a paused rollout ends a move.
        old.run.is_none()
            && (!is_paused || transfer.purpose == TransferPurpose::Restore)
            && (!prepares_successor(service, old.slot)
                || state.replicas_of(&old.service).any(|new| new.slot == old.slot && is_prepared(new)))
    };
    let writers = ReportedCopies { state, observed }.writers(transfer.copies.keys());
    writers.into_iter().filter(|old| old.desired == Desired::Running).all(may_stop)
}

/// Stops the outdated replicas that keep others away from a volume, if their successors do not.
pub(crate) fn stop_conflicting(draft: &mut Draft<'_>) {
    let state = draft.state;
    let target = state.revision(&draft.service.key, draft.target).filter(|_| !draft.awaits_decision());
    let Some(target) = target else { return };
    for old in draft.all_outdated() {
        let holds_volumes = |one: &&Arc<Replica>| one.desired == Desired::Running && !one.volumes.is_empty();
        let Some(replica) = state.replica(old.id).filter(holds_volumes) else { continue };
        let is_due = is_held_back(draft) || draft.successor(old.slot).is_some_and(|new| new.is_prepared());
        if is_due && old.revision != draft.target && blocks_others(draft, replica, &target.template) {
            let reason = rollout::stop_reason(draft, &old);
            draft.stop(&old, reason);
        }
    }
}

fn blocks_others(draft: &Draft<'_>, old: &Replica, target: &ReplicaTemplate) -> bool {
    let (state, next) = (draft.state, target.volume_uses(&old.service, old.slot));
    state.volume_uses(old).iter().any(|held| {
        let is_blocked =
            |wanted: &VolumeUse| held.excludes(wanted) && !next.iter().any(|one| one.excludes(wanted));
        let users = state.volume_users(&held.key.namespace, &held.key.name);
        users.flat_map(|user| state.replicas_of(&user.key)).any(|other| {
            // A prepared replica of another service gets no node meanwhile.
            let waits = match other.desired {
                Desired::Running => other.id != old.id,
                Desired::Prepared => other.service != old.service,
                Desired::Stopped => false,
            };
            waits && state.volume_uses(other).iter().any(is_blocked)
        })
    })
}

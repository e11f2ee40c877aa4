//! Rollouts: decides which outdated replica may stop, and which new one may start.
//!
//! Start-first runs two replicas in up to `max_surge` slots, and stops the outdated replica of a slot when the new one
//! is available. Stop-first prepares new replicas (images, sandbox), stops the outdated replica of a slot as far as
//! availability allows, and starts the new one when the outdated one has ended. Availability is counted in replicas,
//! not slots: a slot with two available replicas compensates for a slot without any.
//!
//! A rollback is a rollout with another target, and so is a rollout that supersedes another one: every replica that is
//! not of the target revision is outdated. So is a replica that is evicted from its node, whatever its revision
//! (`eviction`).
//!
//! Start at [`replace`]. `shared_volumes` has the exceptions for those volumes, and `stages` plans canary and blue-green
//! rollouts.

use model::{Desired, IdSource, Millis, RolloutPhase, Slot, StopReason, Timestamp, UpdateOrder};

use crate::{
    facts::{
        Eviction, Held, SlotReplica,
        others::{migrations, visitors},
    },
    judge::{self, failure, watch},
    steps::{
        Draft,
        slots::{failback, global, holding, members, scale, vacancy},
    },
};

/// Fills vacant slots, and replaces failed and outdated replicas. Outdated ones stay while a person has to decide.
pub(crate) fn replace(draft: &mut Draft<'_>, ids: &mut IdSource) {
    let awaits_decision = draft.awaits_decision();
    if awaits_decision {
        settle_prepared(draft);
    } else {
        stop_outdated(draft);
    }
    scale::stop_failed(draft);
    scale::fill_vacant(draft, ids);
    if !awaits_decision {
        global::prepare_in_place(draft, ids);
        create_successors(draft, ids);
    }
}

/// Restarts the progress deadline when another replica becomes available at the target. An available replica that was
/// evicted restarts it as well: its replacement takes time, and the rollout is not at fault.
pub(crate) fn record_progress(draft: &mut Draft<'_>) {
    let available = draft.available_at_target();
    let has_evicted = std::mem::take(&mut draft.has_evicted_available);
    if !draft.rollout.phase.is_over() && (available > draft.rollout.available || has_evicted) {
        draft.progressed(available);
    }
}

/// The silence of a node after which a rollout stops waiting for it, if availability allows.
const SILENT_TOO_LONG: Millis = Millis::from_secs(30);

/// Stops every outdated replica that may stop now.
fn stop_outdated(draft: &mut Draft<'_>) {
    let (mut available, is_suspect) = (draft.available(), judge::suspicion(draft).is_some());
    let has_visitors = keeps_old(draft);
    let mut outdated = draft.all_outdated();
    outdated.sort_by_key(|old| (old.primary_since(), !is_spare(draft, old)));
    for old in outdated {
        let serves_visitors = has_visitors
            && global::order_of(draft, old.slot) == UpdateOrder::StartFirst
            && !is_spare(draft, &old);
        // A replica whose node is silent may still serve.
        let stays = is_suspect && old.is_ready() || serves_visitors && !old.is_idle();
        if stays && old.revision != draft.target && !old.eviction.needs_replacement() {
            continue;
        }
        match may_stop(draft, &old, available) {
            MayStop::Now => {
                available -= u32::from(draft.is_available(&old));
                let reason = stop_reason(draft, &old);
                draft.stop(&old, reason);
            }
            MayStop::BlockedByAvailability => draft.is_blocked_by_availability = true,
            MayStop::NotYet => {}
        }
    }
    if draft.has_evicted_available {
        record_progress(draft);
    }
    stop_silent(draft, available);
}

/// Stops or starts the outdated replicas that are only prepared, which would keep their slots from being filled. An
/// evicted one of the target waits for its turn, and starts if its successor would take the same place.
fn settle_prepared(draft: &mut Draft<'_>) {
    for old in draft.all_outdated().iter().filter(|old| old.desired == Desired::Prepared) {
        let is_its_turn = vacancy::is_vacated(draft, old.slot) && vacancy::may_run_in(draft, old.slot);
        if is_its_turn && has_returned(draft, old) {
            draft.start(old);
        } else if is_its_turn || old.revision != draft.target {
            let reason = stop_reason(draft, old);
            draft.stop(old, reason);
        }
    }
}

/// Stops outdated replicas on nodes that have been silent for long, if enough other replicas are available.
///
/// This is done only if availability blocks the rollout. The last surge may have gone to a slot whose outdated replica
/// now compensates for the silent one, and then neither of them could ever be replaced. The slot of the silent replica
/// becomes vacant, and filling it needs no surge.
fn stop_silent(draft: &mut Draft<'_>, available: u32) {
    if !draft.is_blocked_by_availability || available < draft.limits.must_be_available() {
        return;
    }
    for old in draft.all_outdated() {
        if silent_too_long_from(&old).is_some_and(|from| from <= draft.now) {
            let reason = stop_reason(draft, &old);
            draft.stop(&old, reason);
        }
    }
}

/// Returns the time from which the node of a replica counts as silent for too long. `None` if the node never connected
/// to this leader.
pub(crate) fn silent_too_long_from(replica: &SlotReplica<'_>) -> Option<Timestamp> {
    replica.silent_since.map(|since| since + SILENT_TOO_LONG)
}

/// Whether an outdated replica may stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MayStop {
    Now,
    /// Its successor is ready to take over, but too few replicas of the service would stay available.
    BlockedByAvailability,
    /// Its successor is not ready to take over.
    NotYet,
}

fn may_stop(draft: &Draft<'_>, old: &SlotReplica<'_>, available: u32) -> MayStop {
    if failback::keeps(draft, old) || holding::still_stands_in(draft, old) {
        return MayStop::NotYet;
    }
    if members::obstacle(draft, old).is_some() {
        return MayStop::BlockedByAvailability;
    }
    if members::stops_in_place(draft, old) {
        return MayStop::Now;
    }
    let is_covered = draft.slot(old.slot).iter().any(|other| other.id != old.id && draft.is_available(other));
    let is_replaceable = match global::order_of(draft, old.slot) {
        UpdateOrder::StartFirst => is_covered,
        UpdateOrder::StopFirst => {
            let may_leave = draft.may_start() || old.eviction.is_lost();
            let can_follow = |new: SlotReplica<'_>| new.is_prepared() && may_leave;
            is_covered || draft.successor(old.slot).is_some_and(can_follow)
        }
    };
    if old.is_idle()
        && (is_replaceable || !is_last_resort(draft, old, available))
        && !holding::keeps(draft, old)
        && !may_be_needed_again(draft, old)
        && !has_returned(draft, old)
        && !is_bound_by_volumes(draft, old)
    {
        return MayStop::Now;
    }
    let left = available - u32::from(draft.is_available(old));
    match is_replaceable {
        true if old.eviction.is_lost() || draft.limits.has_members => MayStop::Now,
        true if left >= draft.limits.must_be_available() => MayStop::Now,
        true => MayStop::BlockedByAvailability,
        false => MayStop::NotYet,
    }
}

/// Whether an unready replica gets the requests, because no other one is available. Its revision has worked, or cannot
/// be checked.
fn is_last_resort(draft: &Draft<'_>, old: &SlotReplica<'_>, available: u32) -> bool {
    let Some(seen) = old.observed.filter(|seen| draft.service.spec.is_last_resort(seen)) else {
        return false;
    };
    available == 0 && (draft.is_stable(old.revision) || seen.lacks_check()) && !old.eviction.is_lost()
}

/// Whether a replica has lost its readiness during a start-first rollout whose new replicas have started, but none of which
/// has become available. It may recover, and they may never work.
fn may_be_needed_again(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let has_started = |new: &SlotReplica<'_>| draft.is_kept_at_target(new) && !new.is_being_prepared();
    let lost_at = draft.observations.lost_readiness_at(old.id);
    draft.rollout.phase == RolloutPhase::Progressing
        && draft.rollout.available == 0
        && global::order_of(draft, old.slot) == UpdateOrder::StartFirst
        && old.revision != draft.target
        && draft.is_stable(old.revision)
        && !old.has_failed()
        && !old.eviction.needs_replacement()
        && lost_at.is_some_and(|at| at > draft.rollout.started_at)
        && draft.replicas().any(has_started)
}

/// Whether a replica was placed on its drained node because a transfer had failed. It is not ready at first, but its
/// successor would only take the same place.
fn has_returned(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let Eviction::Drained { node, .. } = old.eviction else { return false };
    let placed = draft.state.replica(old.id).zip(draft.state.node(node));
    old.revision == draft.target
        && !old.has_failed()
        && placed.is_some_and(|(replica, node)| draft.state.may_return_to(replica, node, draft.now))
}

/// Whether a misplaced replica has volumes that its successor needs. That successor gets no node until a user moves
/// them, so the replica is the only one that can serve the slot.
fn is_bound_by_volumes(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let Eviction::Misplaced { node } = old.eviction else { return false };
    let key = &draft.service.key;
    let Some(target) = draft.state.revision(key, draft.target) else { return false };
    let copies = draft.state.volumes().next_copies(key, old.slot, &target.template);
    old.desired == Desired::Running && !old.has_failed() && copies.iter().any(|(_, copy)| copy.node == node)
}

fn awaits_volume_move(draft: &Draft<'_>, slot: Slot) -> bool {
    draft.outdated(slot).any(|old| is_bound_by_volumes(draft, old))
}

pub(crate) fn stop_reason(draft: &Draft<'_>, old: &SlotReplica<'_>) -> StopReason {
    if old.revision == draft.target || old.eviction.is_lost() {
        return old.eviction.stop_reason().unwrap_or(StopReason::Surplus);
    }
    let is_of_failed_revision = match draft.rollout.phase {
        RolloutPhase::RollingBack { .. } => old.revision == draft.rollout.to,
        RolloutPhase::Progressing
        | RolloutPhase::Completed { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Paused { .. } => false,
    };
    let cause = if is_of_failed_revision { failure::cause(draft, old) } else { None };
    cause.map_or(StopReason::Replaced { by: draft.target }, |reason| StopReason::Failed { reason })
}

/// Creates replicas of the target in slots that still have an outdated one, as many as the limits allow.
fn create_successors(draft: &mut Draft<'_>, ids: &mut IdSource) {
    if draft.rollout.awaited_run.is_some() {
        return;
    }
    prepare_for_volume_moves(draft, ids);
    match draft.limits.order {
        UpdateOrder::StartFirst if !draft.may_start() => {}
        UpdateOrder::StartFirst => surge(draft, ids),
        UpdateOrder::StopFirst => prepare(draft, ids),
    }
}

/// Gives each slot that awaits a volume move a prepared successor, whose placement tells users what is wrong. It may
/// wait for ever, so it does not count for the limits.
fn prepare_for_volume_moves(draft: &mut Draft<'_>, ids: &mut IdSource) {
    let slots: Vec<Slot> = draft.wanted_slots().filter(|&slot| awaits_volume_move(draft, slot)).collect();
    for slot in slots {
        stop_unplaced_surge(draft, slot);
        if draft.successor(slot).is_none() {
            draft.create(slot, draft.target, Desired::Prepared, ids);
        }
    }
}

fn stop_unplaced_surge(draft: &mut Draft<'_>, slot: Slot) {
    let is_surge = |new: &SlotReplica<'_>| new.node.is_none() && new.desired == Desired::Running;
    if let Some(new) = draft.successor(slot).filter(is_surge) {
        draft.stop(&new, StopReason::Surplus);
    }
}

fn surge(draft: &mut Draft<'_>, ids: &mut IdSource) {
    let live = |slot: Slot| draft.slot(slot).iter().filter(|replica| replica.is_live()).count();
    let surged: usize = draft.wanted_slots().map(|slot| live(slot).saturating_sub(1)).sum();
    let room = (draft.limits.max_surge as usize).saturating_sub(surged);
    let next: Vec<Slot> = outdated_slots(draft)
        .filter(|&slot| draft.successor(slot).is_none_or(|new| new.desired == Desired::Prepared))
        .filter(|&slot| global::order_of(draft, slot) == UpdateOrder::StartFirst)
        .take(room)
        .collect();
    for slot in next {
        match draft.successor(slot) {
            Some(prepared) if vacancy::is_vacated(draft, slot) => draft.start(&prepared),
            Some(prepared) => {
                // It was prepared for stop-first, so its node has no resources for it beside the outdated replica. The
                // service uses start-first now.
                draft.stop(&prepared, StopReason::Replaced { by: draft.target });
                draft.create(slot, draft.target, Desired::Running, ids);
            }
            None => draft.create(slot, draft.target, Desired::Running, ids),
        }
    }
}

fn prepare(draft: &mut Draft<'_>, ids: &mut IdSource) {
    // Successors from the time when the service used start-first would wait for room beside their predecessors.
    // Those of lost replicas stay, because `fill_vacant` would create them again.
    for slot in outdated_slots(draft) {
        if draft.outdated(slot).any(|old| !old.eviction.is_lost()) {
            stop_unplaced_surge(draft, slot);
        }
    }
    let is_prepared =
        |slot: &Slot| draft.successor(*slot).is_some_and(|new| new.desired == Desired::Prepared);
    let prepared = outdated_slots(draft).filter(is_prepared).count();
    let room = (draft.limits.prepared_ahead() as usize).saturating_sub(prepared);
    let next: Vec<Slot> =
        outdated_slots(draft).filter(|&slot| draft.successor(slot).is_none()).take(room).collect();
    for slot in next {
        draft.create(slot, draft.target, Desired::Prepared, ids);
    }
}

/// Returns the wanted slots with an outdated replica that can be replaced: first those where it is not available, then
/// by number.
fn outdated_slots(draft: &Draft<'_>) -> impl Iterator<Item = Slot> + use<> {
    let mut slots: Vec<(bool, Slot)> = draft
        .wanted_slots()
        .filter(|&slot| draft.outdated(slot).next().is_some() && !awaits_volume_move(draft, slot))
        .map(|slot| (draft.outdated(slot).any(|old| draft.is_available(old)), slot))
        .collect();
    slots.sort_unstable();
    slots.into_iter().map(|(_, slot)| slot)
}

/// Ends the rollout once every slot is available at the target and no other replica is kept.
pub(crate) fn finish(draft: &mut Draft<'_>) {
    let target = draft.target;
    let is_outdated = |replica: &SlotReplica<'_>| replica.is_kept() && replica.revision != target;
    let keeps_outdated = draft.replicas().any(|one| is_outdated(one) && draft.wanted.contains(one.slot));
    if keeps_outdated
        || draft.awaits_decision()
        || hides_stopping_replica(draft)
        || draft.rollout.awaited_run.is_some()
        || target == draft.rollout.to && migrations::holding_job(draft.state, draft.service).is_some()
        || target == draft.rollout.to && draft.held == Held::ByOther
        || judge::doubt(draft).is_some()
        || watch::outlook(draft).is_some()
        || !(draft.is_all_available_at_target() || is_back_where_it_began(draft))
    {
        return;
    }
    match draft.rollout.phase.clone() {
        RolloutPhase::Progressing => draft.complete(),
        RolloutPhase::RollingBack { reason, .. } => draft.rolled_back(reason),
        // The replicas recovered by themselves, or a person repaired something on the nodes. A paused rollback ends as
        // a rollback.
        RolloutPhase::Paused { .. } if target == draft.rollout.to => draft.complete(),
        RolloutPhase::Paused { reason, .. } => draft.rolled_back(reason),
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => {}
    }
}

/// Whether a rollback waits only for replicas that the rollout never replaced, and that run without being ready. The
/// rollback cannot change that, so it would only report the failure later.
fn is_back_where_it_began(draft: &Draft<'_>) -> bool {
    let is_untouched = |replica: &SlotReplica<'_>| {
        replica.created_at < draft.rollout.started_at
            && replica.is_idle()
            && !replica.is_being_prepared()
            && !replica.has_failed()
    };
    let is_back = |replica: SlotReplica<'_>| draft.is_available(&replica) || is_untouched(&replica);
    matches!(draft.rollout.phase, RolloutPhase::RollingBack { .. })
        && draft.wanted_slots().all(|slot| draft.successor(slot).is_some_and(is_back))
}

/// Whether ready replicas of earlier revisions have to stay.
fn keeps_old(draft: &Draft<'_>) -> bool {
    draft.target == draft.rollout.to
        && (draft.held == Held::ByOther || visitors::overlap_end(draft).is_some())
}

/// Whether a rollout that was replaced before its end has left two replicas in a slot, and visitors need only the other.
/// That is the predecessor, unless the rollout was an undo.
fn is_spare(draft: &Draft<'_>, old: &SlotReplica<'_>) -> bool {
    let returned_to = draft.rollout.from.filter(|from| ![old.revision, draft.target].contains(from));
    let returned_to = returned_to.filter(|from| draft.is_stable(*from));
    let mut ready = draft.slot(old.slot).iter().filter(|other| other.is_kept() && other.is_ready());
    ready.any(|other| {
        Some(other.revision) == returned_to
            || visitors::has_not_replaced(draft.state, draft.service, old.revision, other.revision)
    })
}

/// Whether the split is still needed, because a replica that is told to stop could get traffic from its own node.
fn hides_stopping_replica(draft: &Draft<'_>) -> bool {
    let is_reported_ready =
        |one: &SlotReplica<'_>| one.observed.is_some_and(|seen| seen.ready_since.is_some());
    let mut others = draft.replicas().filter(|replica| replica.revision != draft.target);
    draft.rollout.stage.is_some() && others.any(|one| !one.is_node_silent && is_reported_ready(one))
}

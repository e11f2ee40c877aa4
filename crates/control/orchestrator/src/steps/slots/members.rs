//! Members: the replicas of a service that replicate each other. Start at [`obstacle`].
//!
//! Updates, drains, moves, repairs and scaling all ask here before they stop a member. So they disrupt one at a time
//! together, and the primary last. Members that are unready for a moment count as working, because they often are during
//! a failover, and their votes may be needed for it.

use model::{Desired, Millis, Slot, Timestamp, TransferPurpose};

use crate::{
    facts::{Eviction, SlotReplica},
    steps::Draft,
};

/// The time without readiness after which a member counts as broken. It may then be stopped although others are broken
/// too, so that a deploy can repair them all.
const BROKEN_AFTER: Millis = Millis::from_secs(30);

/// The time that the members get to choose a primary after its loss, and after the last of them has become ready.
const ELECTION: Millis = Millis::from_secs(60);

/// The reason why a member must not stop yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Unavailable(Slot),
    /// The member of this slot has to stop first.
    Precedes(Slot),
    Election,
}

/// Returns why a replica must not stop now. `None` for services without members.
pub(crate) fn obstacle(draft: &Draft<'_>, member: &SlotReplica<'_>) -> Option<Obstacle> {
    let has_group = draft.limits.has_members && draft.limits.wanted > 0 && !draft.service.instruction.halts();
    if !has_group || !is_present(member) || is_restored(draft, member) || is_founder(draft, member) {
        return None;
    }
    // It is left from a group that was never founded, and must not delay the single replica.
    if !draft.service.spec.has_members() && draft.limits.wanted == 1 && never_worked(draft, member) {
        return None;
    }
    let mut other_slots = draft.wanted_slots().filter(|slot| *slot != member.slot);
    if is_broken(draft, member) {
        return other_slots.find(|slot| !is_settled(draft, *slot)).map(Obstacle::Unavailable);
    }
    let is_available = |slot: &Slot| draft.slot(*slot).iter().any(|other| draft.is_available(other));
    let missing = other_slots.find(|slot| !is_available(slot)).map(Obstacle::Unavailable);
    missing.or_else(|| predecessor(draft, member).map(Obstacle::Precedes)).or_else(|| election(draft))
}

/// Whether a member stops without a successor. It returns to its volumes when its node is open again.
pub(crate) fn stops_in_place(draft: &Draft<'_>, member: &SlotReplica<'_>) -> bool {
    matches!(member.eviction, Eviction::Drained { .. }) && draft.limits.drains_in_place(&draft.service.spec)
}

/// Whether a restore replaces the data of a member. All members stop for that at once.
pub(crate) fn is_restored(draft: &Draft<'_>, member: &SlotReplica<'_>) -> bool {
    let transfer = || draft.state.transfer_for(draft.state.replica(member.id)?);
    draft.limits.has_members
        && match member.eviction {
            Eviction::WrongCopy => true,
            Eviction::VolumesCopied => transfer().is_some_and(|it| it.purpose == TransferPurpose::Restore),
            _ => false,
        }
}

/// Whether a single replica becomes the first member of a group. The others cannot become ready before that.
fn is_founder(draft: &Draft<'_>, member: &SlotReplica<'_>) -> bool {
    let (state, service) = (draft.state, draft.service);
    let Some(own) = state.revision(&service.key, member.revision) else { return false };
    let had_data = |slot: Slot| {
        let volumes = own.template.volume_uses(&service.key, slot);
        let mut existing = volumes.iter().filter_map(|used| state.volumes().get(&used.key));
        existing.any(|volume| volume.created_at < draft.rollout.started_at)
    };
    let was_alone = service.spec.predates_members(&own.template)
        || draft.wanted_slots().all(|slot| had_data(slot) == (slot == member.slot));
    let mut others = draft.replicas().filter(|other| other.slot != member.slot);
    member.revision != draft.target
        && was_alone
        && others.all(|other| other.revision == draft.target && !other.was_ever_ready())
}

/// Whether a replica of an abandoned revision is known to have never been ready.
fn never_worked(draft: &Draft<'_>, member: &SlotReplica<'_>) -> bool {
    let is_abandoned = member.revision != draft.target && !draft.is_stable(member.revision);
    is_abandoned && member.observed.is_some() && !member.was_ever_ready()
}

/// Whether a replica may still take part in its group.
fn is_present(replica: &SlotReplica<'_>) -> bool {
    let is_unstarted = replica.observed.is_some() && replica.is_being_prepared() && !replica.is_node_silent;
    replica.desired != Desired::Prepared
        && !is_unstarted
        && replica.node.is_some()
        && !replica.eviction.is_lost()
        && !replica.has_ended()
}

/// Returns the slot of another member that is stopping, or whose turn is earlier: first those of removed slots, then
/// the other outdated ones, and the primary last.
fn predecessor(draft: &Draft<'_>, member: &SlotReplica<'_>) -> Option<Slot> {
    let turn = |one: &SlotReplica<'_>| (draft.wanted.contains(one.slot), one.primary_since());
    let is_due = |other: &SlotReplica<'_>| {
        !draft.wanted.contains(other.slot)
            || other.revision != draft.target && member.revision != draft.target
    };
    let mut others =
        draft.replicas().filter(|other| other.id != member.id && is_present(other) && !other.is_node_silent);
    others
        .find(|other| !other.is_kept() || is_due(other) && turn(other) < turn(member))
        .map(|other| other.slot)
}

fn election(draft: &Draft<'_>) -> Option<Obstacle> {
    election_end(draft).filter(|until| draft.now < *until).map(|_| Obstacle::Election)
}

/// Returns the time until which a missing primary is awaited. `None` if there is one, or if a revision does without.
pub(crate) fn election_end(draft: &Draft<'_>) -> Option<Timestamp> {
    let running = || draft.replicas().filter(|member| member.is_live());
    let has_check = |number| {
        let revision = draft.state.revision(&draft.service.key, number);
        revision.is_some_and(|it| it.template.main.health.primary.is_some())
    };
    let is_missing = has_check(draft.target)
        && running().all(|member| has_check(member.revision) && member.primary_since().is_none());
    if !is_missing {
        return None;
    }
    let after_starts = running().filter_map(|member| member.available_from(ELECTION));
    let after_loss =
        draft.observations.without_primary_since(&draft.service.key).map(|since| since + ELECTION);
    after_starts.chain(after_loss).max()
}

/// Whether a slot has no member that is stopping, starting or unready for a moment.
fn is_settled(draft: &Draft<'_>, slot: Slot) -> bool {
    let mut reachable = draft.slot(slot).iter().filter(|one| one.node.is_some() && !one.is_node_silent);
    let is_steady = |one: &SlotReplica<'_>| {
        one.desired == Desired::Running && (draft.is_available(one) || is_broken(draft, one))
    };
    reachable.clone().next().is_none() || reachable.any(is_steady)
}

fn is_broken(draft: &Draft<'_>, member: &SlotReplica<'_>) -> bool {
    member.has_failed() || broken_from(draft, member).is_some_and(|from| from <= draft.now)
}

/// Returns the time from which an unready member counts as broken.
pub(crate) fn broken_from(draft: &Draft<'_>, member: &SlotReplica<'_>) -> Option<Timestamp> {
    let seen = member.observed.filter(|_| member.desired == Desired::Running && member.is_idle())?;
    // A new leader does not know since when a member has been unready, nor does one whose node was away.
    let watched_since = draft.observations.node(member.node?)?.since;
    let lost_at = draft.observations.lost_readiness_at(member.id).unwrap_or_default();
    Some(seen.timeline.started?.max(lost_at).max(watched_since) + BROKEN_AFTER)
}

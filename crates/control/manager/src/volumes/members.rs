//! The leader's part in the volumes of members: it notes which one has all the data, and holds members back that must not
//! start yet.

use data_planner::members::{latest_slot, new_lead, ready_members};
use model::{Replica, ServiceKey, Slot, StopReason, Timestamp, VolumeKey};
use store::{ReportedCopies, State, VolumeChange};

use super::explain_conflict;
use crate::{Codec, DataError, Manager, RequestError};

impl<C: Codec> Manager<C> {
    /// Stores which member of each group has all the data, because nobody can say that once they have stopped.
    pub(super) fn note_leading_members(&mut self, now: Timestamp) {
        let cluster = self.proposed_copies();
        let groups = cluster.state.services().filter(|service| service.spec.has_members());
        for volume in Vec::from_iter(groups.filter_map(|service| new_lead(cluster, service))) {
            self.change_volumes(now, VolumeChange::Lead { volume });
        }
    }
}

/// Whether a member waits for slot 1, which could not found the group if another slot had a volume first.
pub(crate) fn awaits_founder(state: &State, replica: &Replica) -> bool {
    let service = state.service(&replica.service).filter(|service| service.spec.has_members());
    replica.slot != Slot::FIRST
        && service.is_some_and(|service| {
            !state.volume_uses(replica).is_empty() && state.own_volumes(service).is_empty()
        })
}

/// Returns the reason why a member gets no node yet because of the others.
pub(super) fn awaited_member(copies: ReportedCopies<'_>, replica: &Replica) -> Option<String> {
    let ReportedCopies { state, observed } = copies;
    let service = state.service(&replica.service).filter(|service| service.spec.has_members())?;
    let uses = state.volume_uses(replica);
    if uses.iter().all(|used| state.volumes().get(&used.key).is_none()) {
        // A new volume must neither hide a group that a restored state does not know, nor take the node of its member.
        let slots = (1..=service.wanted()).filter_map(Slot::new);
        let mut all =
            slots.flat_map(|slot| uses.iter().map(move |used| VolumeKey { slot, ..used.key.clone() }));
        if let Some(conflict) = all.find_map(|volume| explain_conflict(copies, &volume)) {
            return Some(conflict);
        }
    }
    let is_removed =
        |key: &&VolumeKey| state.volumes().next_copy(key).is_some_and(|copy| state.node(copy.node).is_none());
    if let Some(volume) = uses.iter().map(|used| &used.key).find(is_removed)
        && ready_members(copies, service).next().is_some()
    {
        return Some(format!(
            "its volume {volume} was on a removed node; it begins empty, and the other members fill it, once they are \
             ready and another node can take it"
        ));
    }
    let reachable = || state.replicas_of(&service.key).filter(|member| state.is_on_live_node(member));
    let stopping = reachable().find(|member| {
        member.stop_reason == Some(StopReason::VolumesCopied)
            && !observed.replica(member.id).is_some_and(|seen| seen.has_ended())
    })?;
    let is_restart = !reachable().any(|member| member.fills_slot());
    is_restart.then(|| format!("all members restart, and member {} has not stopped yet", stopping.slot))
}

/// Refuses a change that leaves only members which may lack the data, although another one has it, or that cannot have a
/// quorum.
pub(crate) fn check_remaining(
    before: ReportedCopies<'_>,
    after: &State,
    key: &ServiceKey,
) -> Result<(), RequestError> {
    let Some(new) = after.service(key) else { return Ok(()) };
    let old = before.state.service(key);
    let remaining = if new.spec.has_members() { new.wanted() } else { new.wanted().min(1) };
    let keeps_all = new.spec.has_members() && old.is_some_and(|old| (1..=remaining).contains(&old.wanted()));
    if remaining == 0 || keeps_all {
        return Ok(());
    }
    let formerly =
        old.filter(|old| old.spec.has_members() && new.spec.has_members()).map_or(0, |old| old.wanted());
    if 2 * remaining <= formerly {
        return Err(DataError::NoMajority { service: key.clone(), remaining, formerly }.into());
    }
    let names = after.target_template(new).into_iter().flat_map(|template| template.volumes());
    let mut volumes = names.map(|name| VolumeKey::of_slot(key, Slot::FIRST, name));
    let Some(first) = volumes.find(|volume| before.state.is_fully_replicated(volume)) else { return Ok(()) };
    let Some(slot) = latest_slot(before, &first).filter(|slot| slot.get() > remaining) else { return Ok(()) };
    let ready = Vec::from_iter(old.into_iter().flat_map(|old| ready_members(before, old)));
    let reason = match (ready.iter().any(|member| member.slot.get() <= remaining), ready.is_empty()) {
        // The remaining members choose a primary.
        (true, _) if new.spec.has_members() => return Ok(()),
        (true, _) => format!("is a standby; hand the role of the primary over from member {slot} first"),
        (false, false) => format!(
            "is not ready and may lack writes that member {slot} has; wait for it, or have it filled again with \
             `wharf volume empty`"
        ),
        (false, true) => format!(
            "may lack writes that member {slot} has; run all members first, or give these writes up with \
             `wharf volume rm {}`",
            VolumeKey { slot, ..first }
        ),
    };
    Err(DataError::FirstMemberMayLackData { service: key.clone(), reason }.into())
}

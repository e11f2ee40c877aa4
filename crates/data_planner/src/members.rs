//! Chooses the member whose volumes a backup reads.

use model::{Desired, MemberStart, Replica, Slot, VolumeKey};
use store::ReportedCopies;

/// Whether a member is known to work with the current copies of its volumes.
pub fn is_ready(ReportedCopies { state, observed }: ReportedCopies<'_>, member: &Replica) -> bool {
    member.fills_slot()
        && member.node.is_some_and(|node| observed.is_ready(node))
        && observed.replica(member.id).is_some_and(|seen| seen.ready_since.is_some())
        && !state.has_other_copy(member, |key| Some(state.volumes().get(key)?.current.id))
}

/// Returns the slot to read for a fully replicated volume: that of the primary, or else of a ready member. While none is
/// ready, it is the one whose copy has been in use longest, because a younger one may not be filled yet. `None` while the
/// reports of members are missing.
pub(crate) fn backup_source(cluster: ReportedCopies<'_>, key: &VolumeKey) -> Option<Slot> {
    let ReportedCopies { state, observed } = cluster;
    let service = state.mounting_services(key).next();
    let members = Vec::from_iter(service.into_iter().flat_map(|service| state.replicas_of(&service.key)));
    let is_primary = |member: &Replica| observed.replica(member.id).is_some_and(|seen| seen.is_primary);
    let ready = members.iter().filter(|member| is_ready(cluster, member));
    if let Some(best) = ready.min_by_key(|member| (!is_primary(member), member.slot)) {
        return Some(best.slot);
    }
    let is_unknown = |member: &Replica| {
        let is_up =
            member.node.and_then(|node| state.node(node)).is_some_and(|node| node.down_since.is_none());
        member.desired == Desired::Running && is_up && observed.replica(member.id).is_none()
    };
    if members.iter().any(|member| is_unknown(member)) {
        return None;
    }
    let slots = service.map(|service| service.wanted()).filter(|wanted| *wanted > 0).unwrap_or(u32::MAX);
    let all = state.member_volumes(key);
    let candidates =
        all.iter().filter(|volume| volume.key.name == key.name && volume.key.slot.get() <= slots);
    let oldest = candidates
        .min_by_key(|it| (it.membership.is_some_and(|own| own.start == MemberStart::Join), it.generation))?;
    Some(oldest.key.slot)
}

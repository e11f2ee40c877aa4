//! Says which member has all the data of its group, also while none is running, and which one a backup reads.

use std::cmp::Reverse;

use model::{
    ContainerState, Desired, MemberStart, Millis, Replica, Service, Slot, Timestamp, Volume, VolumeKey,
};
use store::ReportedCopies;

/// The time in which a member that has started takes its place in the group, although it may still copy data.
const JOINING: Millis = Millis::from_secs(30);

/// Whether a member is known to work with the current copies of its volumes.
fn is_ready(ReportedCopies { state, observed }: ReportedCopies<'_>, member: &Replica) -> bool {
    member.fills_slot()
        && member.node.is_some_and(|node| observed.is_ready(node))
        && observed.replica(member.id).is_some_and(|seen| seen.ready_since.is_some())
        && !state.has_replaced_copy(member)
}

/// Returns the slot that has all the data of a volume's group, or was the last one known to have it.
pub fn latest_slot(cluster: ReportedCopies<'_>, key: &VolumeKey) -> Option<Slot> {
    let running = cluster.state.mounting_services(key).find_map(|service| leading_member(cluster, service));
    let volumes = cluster.state.member_volumes(key);
    let stored = volumes.iter().find(|volume| start_of(volume) != MemberStart::Join);
    running.or(stored.map(|volume| volume.key.slot))
}

/// Returns a volume of the member that has to be stored as [`MemberStart::Leading`]. `None` if nothing has to change.
pub fn new_lead(cluster: ReportedCopies<'_>, service: &Service) -> Option<VolumeKey> {
    let slot = leading_member(cluster, service)?;
    let own = cluster.state.own_volumes(service).into_iter().find(|volume| volume.key.slot == slot)?;
    let volumes = cluster.state.member_volumes(&own.key);
    // The single replica that a founder replaces has the same volumes. Others may be ready before the founder has started.
    let ready = Vec::from_iter(ready_members(cluster, service).filter(|it| it.revision == service.revision));
    let mut founders = volumes.iter().filter(|volume| start_of(volume).is_founder());
    let is_founded =
        founders.all(|founder| ready.len() > 1 && ready.iter().any(|it| it.slot == founder.key.slot));
    let wanted =
        |volume: &Volume| if volume.key.slot == slot { MemberStart::Leading } else { MemberStart::Join };
    (is_founded && volumes.iter().any(|volume| start_of(volume) != wanted(volume))).then(|| own.key.clone())
}

/// Returns the slot to read for a fully replicated volume: that of the primary, of a ready member, or else the last one that
/// had all the data. `None` while the reports of members are missing.
pub(crate) fn backup_source(cluster: ReportedCopies<'_>, key: &VolumeKey) -> Option<Slot> {
    let ReportedCopies { state, observed } = cluster;
    if let Some(service) = state.mounting_services(key).next() {
        let any = || ready_members(cluster, service).map(|member| member.slot).min();
        if let Some(slot) = leading_member(cluster, service).or_else(any) {
            return Some(slot);
        }
        let is_unknown = |member: &Replica| {
            member.desired == Desired::Running
                && state.is_on_live_node(member)
                && observed.replica(member.id).is_none()
        };
        if state.replicas_of(&service.key).any(|member| is_unknown(member)) {
            return None;
        }
    }
    // If that member has just been emptied, all others were ready. The youngest copy may not be filled yet.
    let oldest = || Some(state.member_volumes(key).iter().min_by_key(|volume| volume.generation)?.key.slot);
    latest_slot(cluster, key).or_else(oldest)
}

/// Returns the slot of the ready primary. In a service without that role, any ready member has all the data.
fn leading_member(cluster: ReportedCopies<'_>, service: &Service) -> Option<Slot> {
    let has_role = service.spec.template.main.health.primary.is_some();
    let primary_since = |member: &Replica| cluster.observed.replica(member.id)?.primary_since();
    let candidates =
        ready_members(cluster, service).filter(|member| !has_role || primary_since(member).is_some());
    // A former primary that was cut off can still claim the role, and lacks the later writes.
    Some(candidates.min_by_key(|member| (Reverse(primary_since(member)), member.slot))?.slot)
}

pub(crate) fn ready_primary(cluster: ReportedCopies<'_>, service: &Service) -> Option<Slot> {
    service.spec.template.main.health.primary.as_ref().and(leading_member(cluster, service))
}

/// Whether the member in a slot has been running with its current copies for [`JOINING`].
pub(crate) fn has_joined(cluster: ReportedCopies<'_>, service: &Service, slot: Slot, now: Timestamp) -> bool {
    let ReportedCopies { state, observed } = cluster;
    let is_steady = |it: &model::ContainerObserved| matches!(it.state, ContainerState::Running { since, .. } if since + JOINING <= now);
    state.replicas_of(&service.key).any(|member| {
        member.slot == slot
            && member.fills_slot()
            && member.node.is_some_and(|node| observed.is_ready(node))
            && !state.has_replaced_copy(member)
            && observed.replica(member.id).is_some_and(|seen| seen.containers.iter().any(is_steady))
    })
}

pub fn ready_members<'a>(
    cluster: ReportedCopies<'a>,
    service: &'a Service,
) -> impl Iterator<Item = &'a Replica> {
    cluster.state.replicas_of(&service.key).map(|member| &**member).filter(move |it| is_ready(cluster, it))
}

fn start_of(volume: &Volume) -> MemberStart {
    volume.membership.map_or(MemberStart::Join, |own| own.start)
}

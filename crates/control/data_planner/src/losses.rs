//! Decides when and how the volumes on a lost node are replaced without a person. Start at [`due_at`] and [`remedy`].
//!
//! A member begins empty on another node, which loses nothing while all others are ready. Any other service returns to its
//! last backup, which loses writes. So it has to ask for that, and its replica must have stopped at the end of its lease.

use model::{
    BackupSubject, Millis, Node, NodeId, OnPartition, Replica, Scheduling, ServiceKey, Settings, Slot,
    Timestamp, Volume, VolumeKey,
};
use store::ReportedCopies;

use crate::{Recovery, members::ready_members};

#[derive(Clone, Debug)]
pub enum Remedy<'a> {
    /// The member begins empty on this node.
    Empty(NodeId),
    Restore(Recovery<'a>),
}

/// The reason why a volume is not replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("only the volumes of services with `replication` are filled again by other members")]
    NoMember,
    #[error("no other member could fill an empty volume")]
    Alone,
    #[error(
        "member {0} is not ready; if the members cannot recover, `wharf backup restore` restarts them from a backup"
    )]
    Unready(Slot),
    #[error("{0} is being moved or restored; `wharf backup status` and `wharf volume ls` show the progress")]
    Changing(VolumeKey),
    #[error("no other node can take it: {0}")]
    NoNode(String),
    #[error("{0} has no backup")]
    NoBackup(VolumeKey),
    #[error("{0} is a folder of its host")]
    HostFolder(VolumeKey),
    #[error("{0} uses the same volumes, and has no `recoverAfter`")]
    Waits(ServiceKey),
    #[error("a replica of {0} may still write to it, because it runs without `onPartition: stop`")]
    Unfenced(ServiceKey),
    #[error("a node has newer data of {0} than the cluster knows")]
    NewerData(VolumeKey),
    #[error("a restore of {0} has failed or was cancelled since the loss")]
    Cancelled(VolumeKey),
}

/// Returns the time from which a volume is replaced. `None` if its node is up, or if its users wait for that node.
pub fn due_at(ReportedCopies { state, observed }: ReportedCopies<'_>, volume: &Volume) -> Option<Timestamp> {
    let node = volume.current.node;
    let is_drained = |node: &Node| matches!(node.scheduling, Scheduling::Draining { .. });
    let down_since = match state.node(node) {
        // Somebody is working on this host, and has not chosen to lose writes for that.
        Some(known) if is_drained(known) && state.membership(&volume.key).is_none() => return None,
        Some(known) => Some(known.down_since?),
        None => None,
    };
    state.slot_users(&volume.key).next()?;
    let after: Millis = state
        .volume_group([&volume.key])
        .users
        .iter()
        .filter_map(|it| it.service.spec.recover_after())
        .max()?;
    // The removal of a node confirms that nothing runs there.
    let Some(down_since) = down_since else { return Some(Timestamp(0)) };
    let lease_end =
        observed.unreachable_since(node)? + state.settings().longest_lease + Settings::LEASE_MARGIN;
    Some((down_since + after).max(lease_end))
}

/// Returns the replacement for a volume on a lost node, and for the others that its replicas need.
pub fn remedy<'a>(cluster: ReportedCopies<'a>, volume: &Volume) -> Result<Remedy<'a>, Obstacle> {
    match cluster.state.membership(&volume.key) {
        Some(_) => node_for_empty(cluster, &volume.key).map(Remedy::Empty),
        None => last_backups(cluster, volume).map(Remedy::Restore),
    }
}

/// Returns the node on which the member with a volume may begin empty now: its own one, if that can take it.
pub fn node_for_empty(cluster: ReportedCopies<'_>, key: &VolumeKey) -> Result<NodeId, Obstacle> {
    let ReportedCopies { state, observed } = cluster;
    let volume = state.membership(key).and(state.volumes().get(key)).ok_or(Obstacle::NoMember)?;
    let service = state.mounting_services(key).next().ok_or(Obstacle::Alone)?;
    state.member_volumes(key).iter().try_for_each(|volume| check_at_rest(cluster, &volume.key))?;
    let others =
        Vec::from_iter((1..=service.wanted()).filter_map(Slot::new).filter(|slot| *slot != key.slot));
    others.first().ok_or(Obstacle::Alone)?;
    let has_ready = |slot: &Slot| ready_members(cluster, service).any(|member| member.slot == *slot);
    if let Some(slot) = others.into_iter().find(|slot| !has_ready(slot)) {
        return Err(Obstacle::Unready(slot));
    }
    let (group, present) = (state.volume_group([key]), volume.current.node);
    let is_open =
        observed.is_ready(present) && state.node(present).is_some_and(|node| node.scheduling.is_open());
    if is_open && scheduler::unfit(state, observed, &group, present).is_none() {
        return Ok(present);
    }
    scheduler::place_elsewhere(state, observed, &group, |node| node != present)
        .map_err(|unfit| Obstacle::NoNode(unfit.explain(ToString::to_string)))
}

fn last_backups<'a>(cluster: ReportedCopies<'a>, lost: &Volume) -> Result<Recovery<'a>, Obstacle> {
    let (state, node) = (cluster.state, lost.current.node);
    let group = state.volume_group([&lost.key]);
    let mut services = group.users.iter().map(|user| user.service).filter(|service| !service.spec.is_job());
    if let Some(service) = services.find(|service| service.spec.recover_after().is_none()) {
        return Err(Obstacle::Waits(service.key.clone()));
    }
    let is_fenced =
        |replica: &Replica| state.template_of(replica).is_some_and(|it| it.on_partition == OnPartition::Stop);
    if let Some(writer) = cluster.writers(&group.volumes).into_iter().find(|writer| !is_fenced(writer)) {
        return Err(Obstacle::Unfenced(writer.service.clone()));
    }
    let lost_at = state.node(node).and_then(|node| node.down_since).or(state.node_removed_at(node));
    let mut recovery = Recovery::default();
    for volume in
        group.volumes.iter().filter_map(|key| state.volumes().get(key)).filter(|it| it.current.node == node)
    {
        let (key, subject) = (&volume.key, BackupSubject::Volume(volume.key.clone()));
        check_at_rest(cluster, key)?;
        let record = state.backups().of_volume(key);
        let failed_at = record.and_then(|it| Some(it.restore.as_ref()?.failure.as_ref()?.at));
        if volume.is_host_folder() {
            return Err(Obstacle::HostFolder(key.clone()));
        } else if failed_at.is_some() && failed_at >= lost_at {
            return Err(Obstacle::Cancelled(key.clone()));
        } else if state.is_backed_up(key) {
            let last =
                record.and_then(|it| it.last.as_ref()).ok_or_else(|| Obstacle::NoBackup(key.clone()))?;
            recovery.0.insert(subject.clone(), (subject, Some(last)));
        }
    }
    if recovery.0.is_empty() { Err(Obstacle::NoBackup(lost.key.clone())) } else { Ok(recovery) }
}

fn check_at_rest(cluster: ReportedCopies<'_>, key: &VolumeKey) -> Result<(), Obstacle> {
    let is_restored = cluster.state.backups().restore(&BackupSubject::Volume(key.clone())).is_some();
    if is_restored || cluster.state.volumes().transfer_of(key).is_some_and(|transfer| !transfer.has_failed())
    {
        return Err(Obstacle::Changing(key.clone()));
    }
    cluster.newer(key).map_or(Ok(()), |_| Err(Obstacle::NewerData(key.clone())))
}

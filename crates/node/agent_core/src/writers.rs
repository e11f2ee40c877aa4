//! One writer per volume, whatever the control plane sends, unless all its writers share it.
//!
//! The control plane starts a replica only after its predecessor has ended. But it gives up the replicas of a node that
//! is down, and forgets replicas when a backup is restored. So the node decides last: a replica starts no container
//! while another one uses a volume with the same namespace, name and slot, unless both share the same copy
//! of it. Even then, a stop-first replica waits for its predecessors in its slot: it may be a database.
//!
//! A replica takes its volumes when it enters the phase `Running`, and keeps them until it has left that phase and all
//! its containers have ended. So no other replica writes between an init container and the main container, or between
//! two attempts. Both facts are in the ledger, and survive a restart of the agent. A replica that waits to enter the
//! phase holds nothing, which rules out a deadlock, and has not started, so its `healthyDeadline` does not run.
//!
//! The first start creates an anonymous volume, so it also waits for the predecessors that may hand their files over.

use model::{Assignment, CopyId, Desired, Name, Phase, ReplicaId, VolumeUse, volume_names::is_anonymous};

use crate::{
    Core,
    record::ContainerStage,
    replica::{OtherWriter, Replica},
};

impl Core {
    /// Returns a writer that a replica has to wait for. `None` also if the replica has no container to start.
    pub(super) fn other_writer(&self, id: ReplicaId) -> Option<OtherWriter> {
        let replica = self.replicas.get(&id).filter(|replica| replica.wants_to_write())?;
        let known = self.volume_in_use(replica).map(|(id, volume)| OtherWriter::Replica { id, volume });
        let unknown = || self.orphans.running().find(|orphan| !self.replicas.contains_key(orphan));
        known.or_else(|| unknown().map(|id| OtherWriter::Unknown { id }))
    }

    /// Returns another replica that keeps this one from using a volume, and that volume.
    pub(super) fn volume_in_use(&self, replica: &Replica) -> Option<(ReplicaId, Name)> {
        // Older agents let several replicas enter the phase. These wait only for each other's containers.
        let has_entered = replica.record.phase == Phase::Running;
        let holds_volumes = |other: &Replica| {
            let is_between_containers = other.record.phase == Phase::Running && !has_entered;
            is_between_containers || other.has_processes() || self.orphans.has_containers(other.id())
        };
        let mut others = self.replicas.values().filter(|other| other.id() != replica.id());
        others.find_map(|other| {
            let contested = holds_volumes(other).then(|| contested_volume(replica, &other.record.assignment));
            let volume = contested.flatten().or_else(|| inherited_volume(replica, other))?;
            Some((other.id(), volume))
        })
    }
}

impl Replica {
    /// Whether the replica has volumes, and a container that is still to be started.
    fn wants_to_write(&self) -> bool {
        let Assignment { volumes, desired, .. } = &self.record.assignment;
        let is_due = |stage| matches!(stage, ContainerStage::Waiting | ContainerStage::BackingOff { .. });
        !volumes.is_empty()
            && *desired == Desired::Running
            && self.record.phase <= Phase::Running
            && self.record.containers.iter().any(|container| is_due(container.stage))
    }

    /// Whether a container runs or is being started.
    pub(super) fn has_processes(&self) -> bool {
        let runs = |stage| matches!(stage, ContainerStage::Starting | ContainerStage::Running { .. });
        self.record.containers.iter().any(|container| runs(container.stage))
    }
}

/// Returns a volume that a replica must not use while another one does.
fn contested_volume(replica: &Replica, other: &Assignment) -> Option<Name> {
    let one = &replica.record.assignment;
    // Once it has started, other replicas of its slot are successors, whose order may be start-first.
    let is_predecessor = one.is_stop_first
        && replica.record.phase < Phase::Running
        && (&other.service, other.slot, other.attempt) == (&one.service, one.slot, None);
    let is_contested = |(own, own_copy): &(VolumeUse, CopyId)| {
        let mut same_volume = other.copies().filter(|(theirs, _)| theirs.key == own.key);
        // Different copies of an unwritten volume are independent of each other.
        let is_unwritten = [one, other].iter().any(|user| user.template.is_unwritten(&own.key.name));
        same_volume.any(|(theirs, copy)| match copy == *own_copy {
            true => theirs.excludes(own) || is_predecessor,
            false => !is_unwritten,
        })
    };
    one.copies().find(is_contested).map(|(own, _)| own.key.name)
}

/// Returns a volume that another replica may still fill with its files. That replica need not know these volumes yet: they
/// come with its stop, which the control plane delays until the other nodes have drained it.
fn inherited_volume(replica: &Replica, other: &Replica) -> Option<Name> {
    let (new, old) = (&replica.record.assignment, &other.record.assignment);
    let is_predecessor = replica.record.phase < Phase::Running
        && (&old.service, old.slot, old.attempt) == (&new.service, new.slot, None)
        && new.attempt.is_none()
        && old.desired != Desired::Prepared
        && other.record.phase != Phase::Removed;
    let mut own = is_predecessor.then(|| new.template.own_volumes())?;
    own.find(|name| is_anonymous(name) && !old.template.mounts_volume(name)).cloned()
}

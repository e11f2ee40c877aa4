//! The volumes that a replica mounts: those of its own slot, and shared ones.
//!
//! A shared volume is the volume of slot 1, whatever the slot of the replica is. So the volume of a single replica keeps
//! its data when it becomes shared, and when it becomes that replica's own again. Two replicas use a volume at the same
//! time only if both share it.

use crate::{Assignment, CopyId, Mount, Name, ReplicaTemplate, ServiceKey, Slot, VolumeKey, volume_names};

/// A volume as one replica mounts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeUse {
    pub key: VolumeKey,
    pub is_shared: bool,
}

impl VolumeUse {
    /// Whether two different replicas with these mounts must not run at the same time.
    pub fn excludes(&self, other: &VolumeUse) -> bool {
        self.key == other.key && !(self.is_shared && other.is_shared)
    }
}

impl ReplicaTemplate {
    /// Whether the replica shares a volume. All its mounts of the volume agree on that.
    pub fn shares(&self, volume: &Name) -> bool {
        let is_shared =
            |mount: &Mount| matches!(mount, Mount::Volume { name, shared: true, .. } if name == volume);
        self.mounts().any(is_shared) || self.host_folders().any(|folder| folder.volume == volume)
    }

    /// Whether the replica mounts a volume, even if that is unwritten.
    pub fn mounts_volume(&self, volume: &Name) -> bool {
        self.mounts().any(|mount| mount.volume().or(mount.on_write_volume()) == Some(volume))
    }

    /// Iterates over the names of the shared volumes. One can occur several times.
    pub fn shared_volumes(&self) -> impl Iterator<Item = &Name> {
        self.containers().flat_map(|container| &container.mounts).filter_map(|mount| match mount {
            Mount::Volume { shared, .. } => mount.volume().filter(|_| *shared),
            Mount::HostPath { pin, .. } => pin.as_ref(),
            Mount::Tmpfs { .. } | Mount::Image { .. } | Mount::Nfs { .. } | Mount::Values { .. } => None,
        })
    }

    /// Iterates over the names of the volumes that each slot has for itself, in alphabetical order.
    pub fn own_volumes(&self) -> impl Iterator<Item = &Name> {
        self.volumes().into_iter().filter(|name| !self.shares(name))
    }

    /// Returns the volume that the replica in a slot mounts under a name.
    pub fn volume_key(&self, service: &ServiceKey, slot: Slot, name: &Name) -> VolumeKey {
        VolumeKey::of_slot(service, if self.shares(name) { Slot::FIRST } else { slot }, name)
    }

    /// Returns all volumes that the replica in a slot mounts, ordered by name.
    pub fn volume_uses(&self, service: &ServiceKey, slot: Slot) -> Vec<VolumeUse> {
        let one =
            |name| VolumeUse { key: self.volume_key(service, slot, name), is_shared: self.shares(name) };
        self.volumes().into_iter().map(one).collect()
    }
}

impl Assignment {
    /// Iterates over the volumes that get the files in the `VOLUME` paths of a stopped replica, which does not mount
    /// them.
    pub fn inheriting_volumes(&self) -> impl Iterator<Item = &Name> {
        self.volumes
            .keys()
            .filter(|name| volume_names::is_anonymous(name) && !self.template.mounts_volume(name))
    }

    pub fn volume_key(&self, name: &Name) -> VolumeKey {
        self.template.volume_key(&self.service, self.slot, name)
    }

    /// Iterates over the volumes of the replica, with their copies on its node.
    pub fn copies(&self) -> impl Iterator<Item = (VolumeUse, CopyId)> {
        self.volumes.iter().map(|(name, id)| {
            (VolumeUse { key: self.volume_key(name), is_shared: self.template.shares(name) }, *id)
        })
    }
}

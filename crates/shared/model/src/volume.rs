//! Volumes: data that outlives replicas. Each slot of a service has its own, unless the volume is shared.
//!
//! The data is in a directory of one node, a [`VolumeCopy`]. The first replica with the volume determines the node, and
//! later ones are placed there. A [`Transfer`] makes another copy while the services run, and then stops their replicas
//! for the short time that the last changes take. This moves a volume to another node, or restores a backup.
//!
//! At most one replica uses a slot's own volume at a time: the service replaces the replica of the slot only after it has
//! ended ([`crate::ReplicaTemplate::runs_once`]). `volume_mounts` has the rules for shared volumes.

use std::{collections::BTreeMap, fmt};

use crate::{
    Bytes, CopyId, CurrentCopy, DataTimes, GroupMembership, KeptCopy, Millis, Name, NodeId, ServiceKey, Slot,
    Timestamp, VolumeCopy, VolumeGeneration, VolumeInventory, id::qualified, quantity::debug_as_display,
};

/// The unique name of a volume in the cluster, such as `shop/db-data.1`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VolumeKey {
    pub namespace: Name,
    /// The name in manifests, which all slots share.
    pub name: Name,
    pub slot: Slot,
}

impl VolumeKey {
    /// Returns the key of a slot's own volume. [`crate::ReplicaTemplate::volume_key`] also handles shared ones.
    pub fn of_slot(service: &ServiceKey, slot: Slot, name: &Name) -> VolumeKey {
        VolumeKey { namespace: service.namespace.clone(), name: name.clone(), slot }
    }

    /// Reads the result of [`VolumeKey::directory`]. `None` for any other name.
    pub fn of_directory(directory: &str) -> Option<(VolumeKey, CopyId)> {
        let [namespace, name, slot, copy] = directory.split('.').collect::<Vec<_>>()[..] else { return None };
        let (namespace, name) = (Name::new(namespace).ok()?, Name::new(name).ok()?);
        let key = VolumeKey { namespace, name, slot: Slot::new(slot.parse().ok()?)? };
        Some((key, copy.parse().ok()?)).filter(|(key, copy)| key.directory(*copy) == directory)
    }

    /// Returns the name of a copy's directory in the folder of volumes on its node.
    pub fn directory(&self, copy: CopyId) -> String {
        format!("{}.{}.{}.{copy}", self.namespace, self.name, self.slot)
    }
}

impl fmt::Display for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}.{}", qualified(&self.namespace, &self.name), self.slot))
    }
}

debug_as_display!(VolumeKey);

/// A volume in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub key: VolumeKey,
    /// The copy that replicas use.
    pub current: VolumeCopy,
    /// Grows whenever another copy becomes the current one.
    pub generation: VolumeGeneration,
    /// Earlier copies and snapshots, which are removed later.
    pub kept: Vec<KeptCopy>,
    /// The largest size limit with which a replica has mounted it, because a smaller one removes no data.
    pub size: Option<Bytes>,
    /// The annotation [`Volume::ORIGIN`] of the last service that had one and used the volume.
    pub origin: Option<String>,
    /// The path, if the last replica has mounted the volume as an exclusive folder. It outlasts the service.
    pub exclusive_path: Option<String>,
    pub created_at: Timestamp,
    pub data_times: DataTimes,
    /// That of the current copy, if a service with `replication` has used it last.
    pub membership: Option<GroupMembership>,
}

impl Volume {
    /// The annotation with which clients describe the source of a service, so that they recognize the data of others.
    pub const ORIGIN: &str = "wharf/origin";

    /// How long the earlier copy is kept after a move or a restore, and at most a snapshot for a backup.
    pub const KEPT_FOR: Millis = Millis::from_secs(24 * 3_600);

    /// Returns the ways to get the data of a volume back after its node was removed.
    pub fn recovery_advice(key: impl fmt::Display) -> String {
        format!(
            "`wharf backup restore {key}` or `wharf volume restore {key} FILE --node NODE` restores a backup, and \
             `wharf join --again` on that host brings back its data"
        )
    }

    /// Whether its data is a folder of its node's host.
    pub fn is_host_folder(&self) -> bool {
        self.current.id.is_host_folder()
    }

    /// Iterates over the current copy and the kept ones.
    pub fn copies(&self) -> impl Iterator<Item = VolumeCopy> {
        [self.current].into_iter().chain(self.kept.iter().map(|kept| kept.copy))
    }

    /// Keeps a copy that replicas do not use for [`Volume::KEPT_FOR`].
    pub fn keep(&mut self, copy: VolumeCopy, at: Timestamp) {
        self.kept
            .push(KeptCopy { membership: self.membership, ..KeptCopy::new(copy, at + Volume::KEPT_FOR) });
    }
}

/// The subject of a transfer. Each has at most one at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransferKey {
    /// The volumes of one slot of a service.
    Slot { service: ServiceKey, slot: Slot },
    /// A volume that no service mounts.
    Unused(VolumeKey),
    /// Volumes that several slots or services depend on, named after one of them.
    Group(VolumeKey),
}

impl TransferKey {
    pub fn service(&self) -> Option<&ServiceKey> {
        match self {
            TransferKey::Slot { service, .. } => Some(service),
            TransferKey::Unused(_) | TransferKey::Group(_) => None,
        }
    }

    pub fn is_group(&self) -> bool {
        matches!(self, TransferKey::Group(_))
    }
}

/// The copying of volumes to new directories on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub key: TransferKey,
    pub purpose: TransferPurpose,
    pub to: NodeId,
    /// The new copies. Their volumes have the namespace of the key, and also its slot unless it is that of a group.
    pub copies: BTreeMap<VolumeKey, CopyId>,
    pub phase: TransferPhase,
    pub started_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferPurpose {
    /// Replicas use the new copies afterwards. The earlier ones are kept for a while.
    Move,
    /// Replicas continue to use the present copies. The new ones are kept until they are in a backup. Only for
    /// agents that cannot freeze a replica.
    Snapshot,
    /// Like `Move`, but the node has the data already.
    Restore,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferPhase {
    /// The node copies the data while the replica runs.
    Copying,
    /// The replica stops, and its successor waits until the node has copied the last changes.
    Switching { since: Timestamp },
    /// The service continues with the present copies.
    Failed { reason: String, at: Timestamp },
}

impl Transfer {
    /// The limit for stopping the replica, preparing its successor and copying the last changes. After that, the transfer
    /// has failed and the service continues.
    pub const MAX_SWITCH: Millis = Millis::from_secs(600);

    /// Whether the transfer makes a copy of a volume.
    pub fn includes(&self, volume: &VolumeKey) -> bool {
        self.copies.contains_key(volume)
    }

    /// Iterates over the volumes with their new copies.
    pub fn new_copies(&self) -> impl Iterator<Item = (VolumeKey, VolumeCopy)> {
        self.copies.iter().map(|(volume, id)| (volume.clone(), VolumeCopy { id: *id, node: self.to }))
    }

    /// Whether the replicas that mount the volumes have to wait.
    pub fn is_switching(&self) -> bool {
        match self.phase {
            TransferPhase::Switching { .. } => true,
            TransferPhase::Copying | TransferPhase::Failed { .. } => false,
        }
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.phase, TransferPhase::Failed { .. })
    }

    /// Whether replicas use the new copies afterwards.
    pub fn replaces(&self) -> bool {
        match self.purpose {
            TransferPurpose::Move | TransferPurpose::Restore => true,
            TransferPurpose::Snapshot => false,
        }
    }
}

/// The reaction to the drain of a node that has volumes of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDrain {
    /// The replica stays with its volumes until a user moves them, or until the deadline of the drain.
    #[default]
    Wait,
    /// The cluster moves the volumes to another node.
    Move,
}

/// The work of a node for volumes, as the leader orders it. Complete: what is not listed has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeOrders {
    /// The copies that this node makes.
    pub incoming: Vec<IncomingCopy>,
    /// The copies that other nodes may read, with these nodes.
    pub outgoing: Vec<(CopyId, NodeId)>,
    /// The copies that this node deletes.
    pub unwanted: Vec<CopyId>,
    /// The current copies of the volumes of which this node has any copy, for its [`crate::CopyHistory`].
    pub current: BTreeMap<VolumeKey, CurrentCopy>,
}

impl VolumeOrders {
    pub fn is_empty(&self) -> bool {
        *self == VolumeOrders::default()
    }
}

/// A copy that a node makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncomingCopy {
    pub id: CopyId,
    pub volume: VolumeKey,
    pub from: VolumeCopy,
    /// Whether no replica uses the source any more, so that the next pass is the last one.
    pub is_final: bool,
}

/// A node's report about its volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeReport {
    pub incoming: BTreeMap<CopyId, CopyProgress>,
    /// Copies in [`VolumeOrders::unwanted`] that the node does not have any more.
    pub removed: Vec<CopyId>,
    /// `None` if it has not changed.
    pub inventory: Option<VolumeInventory>,
}

/// The progress of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyProgress {
    pub state: CopyState,
    /// The size of the source, and how much of it the node has already.
    pub total_bytes: u64,
    pub copied_bytes: u64,
    /// Why the node cannot continue at present. It tries again unless the copy has failed.
    pub problem: Option<String>,
    /// Whether the node has given up because of the problem.
    pub has_failed: bool,
}

/// In the order of the progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyState {
    Copying,
    /// Only recent changes are missing, and copying them takes a few seconds at most.
    NearlyComplete,
    /// Identical to the source, whose replica had ended.
    Complete,
}

//! Conversions of volumes and of their transfers. `messages` has those between servers and nodes.

mod messages;

use std::collections::BTreeMap;

use model::{
    CopyId, KeptCopy, Name, NodeId, ServiceKey, Timestamp, Transfer, TransferKey, TransferPhase,
    TransferPurpose, Volume, VolumeCopy, VolumeGeneration, VolumeKey,
};
use store::VolumeChange;

pub use messages::progress_to_wire;

use crate::{
    error::{DecodeError, Within},
    field,
    v1::{self, volume_change as change, volume_transfer as transfer},
};

/// The copies of a replica's volumes, by the names of the volumes.
pub(crate) fn copies_to_wire(copies: &BTreeMap<Name, CopyId>) -> BTreeMap<String, u64> {
    copies.iter().map(|(name, id)| (name.to_string(), id.0)).collect()
}

pub(crate) fn copies_from_wire(copies: BTreeMap<String, u64>) -> Result<BTreeMap<Name, CopyId>, DecodeError> {
    copies.into_iter().map(|(name, id)| Ok((field::parsed(&name, "volumes")?, CopyId(id)))).collect()
}

impl From<&VolumeKey> for v1::VolumeKey {
    fn from(key: &VolumeKey) -> Self {
        v1::VolumeKey {
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            slot: key.slot.get(),
        }
    }
}

impl TryFrom<v1::VolumeKey> for VolumeKey {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeKey) -> Result<Self, DecodeError> {
        Ok(VolumeKey {
            namespace: field::parsed(&wire.namespace, "namespace")?,
            name: field::parsed(&wire.name, "name")?,
            slot: field::slot(wire.slot)?,
        })
    }
}

impl From<&VolumeCopy> for v1::VolumeCopy {
    fn from(copy: &VolumeCopy) -> Self {
        v1::VolumeCopy { id: copy.id.0, node: copy.node.0 }
    }
}

impl From<v1::VolumeCopy> for VolumeCopy {
    fn from(wire: v1::VolumeCopy) -> VolumeCopy {
        VolumeCopy { id: CopyId(wire.id), node: NodeId(wire.node) }
    }
}

impl From<&Volume> for v1::Volume {
    fn from(volume: &Volume) -> Self {
        let kept = |kept: &KeptCopy| v1::volume::KeptCopy {
            copy: Some((&kept.copy).into()),
            until_unix_ms: kept.until.0,
        };
        v1::Volume {
            key: Some((&volume.key).into()),
            current: Some((&volume.current).into()),
            generation: volume.generation.0,
            kept: volume.kept.iter().map(kept).collect(),
            created_at_unix_ms: volume.created_at.0,
        }
    }
}

impl TryFrom<v1::volume::KeptCopy> for KeptCopy {
    type Error = DecodeError;
    fn try_from(wire: v1::volume::KeptCopy) -> Result<Self, DecodeError> {
        Ok(KeptCopy { copy: field::kind(wire.copy, "copy")?.into(), until: Timestamp(wire.until_unix_ms) })
    }
}

impl TryFrom<v1::Volume> for Volume {
    type Error = DecodeError;
    fn try_from(wire: v1::Volume) -> Result<Self, DecodeError> {
        Ok(Volume {
            key: field::required(wire.key, "key")?,
            current: field::kind(wire.current, "current")?.into(),
            generation: VolumeGeneration(wire.generation),
            kept: field::list(wire.kept, "kept")?,
            created_at: Timestamp(wire.created_at_unix_ms),
        })
    }
}

impl From<&Transfer> for v1::VolumeTransfer {
    fn from(of: &Transfer) -> Self {
        let purpose = match of.purpose {
            TransferPurpose::Move => transfer::Purpose::Move,
            TransferPurpose::Snapshot => transfer::Purpose::Snapshot,
            TransferPurpose::Restore => transfer::Purpose::Restore,
        };
        let phase = match &of.phase {
            TransferPhase::Copying => transfer::Phase::Copying(transfer::Copying {}),
            TransferPhase::Switching { since } => {
                transfer::Phase::Switching(transfer::Switching { since_unix_ms: since.0 })
            }
            TransferPhase::Failed { reason, at } => {
                transfer::Phase::Failed(transfer::Failed { reason: reason.clone(), at_unix_ms: at.0 })
            }
        };
        let change::ServiceSlot { service, slot, is_unused } = (&of.key).into();
        v1::VolumeTransfer {
            service,
            slot,
            is_unused,
            purpose: purpose.into(),
            to: of.to.0,
            copies: copies_to_wire(&of.copies),
            started_at_unix_ms: of.started_at.0,
            phase: Some(phase),
        }
    }
}

impl TryFrom<v1::VolumeTransfer> for Transfer {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeTransfer) -> Result<Self, DecodeError> {
        let purpose = match wire.purpose() {
            transfer::Purpose::Move => TransferPurpose::Move,
            transfer::Purpose::Snapshot => TransferPurpose::Snapshot,
            transfer::Purpose::Restore => TransferPurpose::Restore,
            transfer::Purpose::Unspecified => return field::kind(None, "purpose"),
        };
        let phase = match field::kind(wire.phase, "phase")? {
            transfer::Phase::Copying(_) => TransferPhase::Copying,
            transfer::Phase::Switching(phase) => {
                TransferPhase::Switching { since: Timestamp(phase.since_unix_ms) }
            }
            transfer::Phase::Failed(phase) => {
                TransferPhase::Failed { reason: phase.reason, at: Timestamp(phase.at_unix_ms) }
            }
        };
        let key = change::ServiceSlot { service: wire.service, slot: wire.slot, is_unused: wire.is_unused };
        Ok(Transfer {
            key: key.try_into()?,
            purpose,
            to: NodeId(wire.to),
            copies: copies_from_wire(wire.copies)?,
            phase,
            started_at: Timestamp(wire.started_at_unix_ms),
        })
    }
}

impl From<&TransferKey> for change::ServiceSlot {
    fn from(key: &TransferKey) -> Self {
        let service = match key {
            TransferKey::Slot { service, .. } => service.clone(),
            TransferKey::Unused(volume) => {
                ServiceKey { namespace: volume.namespace.clone(), name: volume.name.clone() }
            }
        };
        change::ServiceSlot {
            service: Some((&service).into()),
            slot: key.slot().get(),
            is_unused: key.service().is_none(),
        }
    }
}

impl TryFrom<change::ServiceSlot> for TransferKey {
    type Error = DecodeError;
    fn try_from(wire: change::ServiceSlot) -> Result<Self, DecodeError> {
        let (service, slot): (ServiceKey, _) =
            (field::required(wire.service, "service")?, field::slot(wire.slot)?);
        Ok(match wire.is_unused {
            true => TransferKey::Unused(VolumeKey::of_slot(&service, slot, &service.name)),
            false => TransferKey::Slot { service, slot },
        })
    }
}

/// Converts a change with its time.
pub(crate) fn change_to_wire(of: &VolumeChange, at: Timestamp) -> v1::VolumeChange {
    use change::Kind;
    let ids = |ids: &[CopyId]| change::CopyIds { ids: ids.iter().map(|id| id.0).collect() };
    let kind = match of {
        VolumeChange::Start(transfer) => Kind::Start(transfer.into()),
        VolumeChange::Switch(key) => Kind::Switch(key.into()),
        VolumeChange::Finish(key) => Kind::Finish(key.into()),
        VolumeChange::Fail { transfer, reason } => {
            Kind::Fail(change::Fail { slot: Some(transfer.into()), reason: reason.clone() })
        }
        VolumeChange::Restore { volume, copy } => {
            Kind::Restore(change::Restore { volume: Some(volume.into()), copy: Some(copy.into()) })
        }
        VolumeChange::Remove { volume } => Kind::Remove(volume.into()),
        VolumeChange::Discard { copies } => {
            Kind::Discard(change::Copies { copies: copies.iter().map(Into::into).collect() })
        }
        VolumeChange::Forget { copies } => Kind::Forget(ids(copies)),
        VolumeChange::Adopt { volume, copy, above } => Kind::Adopt(change::Adopt {
            volume: Some(volume.into()),
            copy: Some(copy.into()),
            above: above.0,
        }),
        VolumeChange::ShiftTime { from } => Kind::ShiftTimeFromUnixMs(from.0),
    };
    v1::VolumeChange { kind: Some(kind), at_unix_ms: at.0 }
}

pub(crate) fn change_from_wire(wire: v1::VolumeChange) -> Result<(VolumeChange, Timestamp), DecodeError> {
    use change::Kind;
    let ids = |wire: change::CopyIds| wire.ids.into_iter().map(CopyId).collect();
    let change = match field::kind(wire.kind, "kind")? {
        Kind::Start(transfer) => VolumeChange::Start(transfer.try_into().within("start")?),
        Kind::Switch(key) => VolumeChange::Switch(key.try_into().within("switch")?),
        Kind::Finish(key) => VolumeChange::Finish(key.try_into().within("finish")?),
        Kind::Fail(fail) => {
            VolumeChange::Fail { transfer: field::required(fail.slot, "fail.slot")?, reason: fail.reason }
        }
        Kind::Restore(restore) => VolumeChange::Restore {
            volume: field::required(restore.volume, "restore.volume")?,
            copy: field::kind(restore.copy, "restore.copy")?.into(),
        },
        Kind::Remove(volume) => VolumeChange::Remove { volume: volume.try_into().within("remove")? },
        Kind::Discard(wire) => {
            VolumeChange::Discard { copies: wire.copies.into_iter().map(Into::into).collect() }
        }
        Kind::Forget(copies) => VolumeChange::Forget { copies: ids(copies) },
        Kind::Adopt(adopt) => VolumeChange::Adopt {
            volume: field::required(adopt.volume, "adopt.volume")?,
            copy: field::kind(adopt.copy, "adopt.copy")?.into(),
            above: VolumeGeneration(adopt.above),
        },
        Kind::ShiftTimeFromUnixMs(from) => VolumeChange::ShiftTime { from: Timestamp(from) },
    };
    Ok((change, Timestamp(wire.at_unix_ms)))
}

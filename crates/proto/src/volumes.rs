//! Conversions of volumes and of their transfers. `messages` has those between servers and nodes.

mod messages;

use std::collections::BTreeMap;

use model::{
    CopyId, KeptCopy, Name, NodeId, ServiceKey, Slot, Timestamp, Transfer, TransferKey, TransferPhase,
    TransferPurpose, Volume, VolumeCopy, VolumeGeneration, VolumeKey,
};
use store::VolumeChange;

pub use messages::progress_to_wire;

use crate::{
    error::{DecodeError, Within},
    field, table,
    v1::{self, volume_change as change, volume_transfer as transfer},
};

/// The copies of a replica's volumes, by the names of the volumes.
pub(crate) fn copies_to_wire(copies: &BTreeMap<Name, CopyId>) -> BTreeMap<String, u64> {
    copies.iter().map(|(name, id)| (name.to_string(), id.0)).collect()
}

pub(crate) fn copies_from_wire(copies: BTreeMap<String, u64>) -> Result<BTreeMap<Name, CopyId>, DecodeError> {
    copies.into_iter().map(|(name, id)| Ok((field::parsed(&name, "volumes")?, CopyId(id)))).collect()
}

table::conversions! {
    VolumeKey as v1::VolumeKey {
        namespace: parsed,
        name: parsed,
        slot: with(|slot| slot.get(), |wire| field::slot(wire)?),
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

table::conversions! {
    Volume as v1::Volume {
        key: required,
        current: with(|copy| Some(copy.into()), |wire| field::kind(wire, "current")?.into()),
        generation: newtype(VolumeGeneration),
        kept: list,
        origin: same,
        size as size_bytes: optional_newtype(model::Bytes),
        created_at as created_at_unix_ms: newtype(Timestamp),
    }

    KeptCopy as v1::volume::KeptCopy {
        copy: with(|copy| Some(copy.into()), |wire| field::kind(wire, "copy")?.into()),
        until as until_unix_ms: newtype(Timestamp),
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
        let change::ServiceSlot { service, slot, is_unused, is_group } = (&of.key).into();
        let of_slot = of.copies.iter().filter(|_| !is_group);
        let of_group = of.copies.iter().filter(|_| is_group);
        v1::VolumeTransfer {
            service,
            slot,
            is_unused,
            is_group,
            purpose: purpose.into(),
            to: of.to.0,
            copies: of_slot.map(|(volume, id)| (volume.name.to_string(), id.0)).collect(),
            group_copies: of_group
                .map(|(volume, id)| transfer::NewCopy { volume: Some(volume.into()), id: id.0 })
                .collect(),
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
        let v1::VolumeTransfer { service, slot, is_unused, is_group, .. } = wire;
        let key: TransferKey = change::ServiceSlot { service, slot, is_unused, is_group }.try_into()?;
        let (service, slot) = service_and_slot(&key);
        let of_slot = copies_from_wire(wire.copies)?.into_iter();
        let mut copies: BTreeMap<_, _> =
            of_slot.map(|(name, id)| (VolumeKey::of_slot(&service, slot, &name), id)).collect();
        for copy in wire.group_copies {
            copies.insert(field::required(copy.volume, "group_copies.volume")?, CopyId(copy.id));
        }
        Ok(Transfer {
            key,
            purpose,
            to: NodeId(wire.to),
            copies,
            phase,
            started_at: Timestamp(wire.started_at_unix_ms),
        })
    }
}

/// Returns the names by which the wire format identifies a transfer. A volume takes the place of a service.
fn service_and_slot(key: &TransferKey) -> (ServiceKey, Slot) {
    match key {
        TransferKey::Slot { service, slot } => (service.clone(), *slot),
        TransferKey::Unused(volume) | TransferKey::Group(volume) => {
            (ServiceKey { namespace: volume.namespace.clone(), name: volume.name.clone() }, volume.slot)
        }
    }
}

impl From<&TransferKey> for change::ServiceSlot {
    fn from(key: &TransferKey) -> Self {
        let (service, slot) = service_and_slot(key);
        change::ServiceSlot {
            service: Some((&service).into()),
            slot: slot.get(),
            is_unused: matches!(key, TransferKey::Unused(_)),
            is_group: key.is_group(),
        }
    }
}

impl TryFrom<change::ServiceSlot> for TransferKey {
    type Error = DecodeError;
    fn try_from(wire: change::ServiceSlot) -> Result<Self, DecodeError> {
        let (service, slot): (ServiceKey, _) =
            (field::required(wire.service, "service")?, field::slot(wire.slot)?);
        let volume = VolumeKey::of_slot(&service, slot, &service.name);
        Ok(match (wire.is_group, wire.is_unused) {
            (true, _) => TransferKey::Group(volume),
            (false, true) => TransferKey::Unused(volume),
            (false, false) => TransferKey::Slot { service, slot },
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

//! Conversions of volumes and of their transfers. `messages` has those between servers and nodes.

mod messages;

use std::collections::BTreeMap;

use model::{
    CopyId, KeptCopy, Name, NodeId, ServiceKey, Slot, Timestamp, Transfer, TransferKey, TransferPhase,
    Volume, VolumeCopy, VolumeGeneration, VolumeKey,
};

pub use messages::progress_to_wire;

use crate::{
    error::DecodeError,
    field,
    table::{self, Oneof},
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
        slot: slot,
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
        exclusive_path: same,
        data_times: unless_default,
        membership: optional,
        size as size_bytes: optional_newtype(model::Bytes),
        created_at as created_at_unix_ms: newtype(Timestamp),
    }

    model::DataTimes as v1::volume::DataTimes {
        copies: map(newtype(CopyId), newtype(Timestamp)),
        rewound_at as rewound_at_unix_ms: newtype(Timestamp),
    }

    KeptCopy as v1::volume::KeptCopy {
        copy: with(|copy| Some(copy.into()), |wire| field::kind(wire, "copy")?.into()),
        until as until_unix_ms: newtype(Timestamp),
        membership: optional,
        newer_than as newer_than_unix_ms: optional_newtype(Timestamp),
        is_upload: same,
    }

    model::GroupMembership as v1::GroupMembership {
        group: newtype(model::GroupId),
        start: value(v1::MemberStart),
        replication: value(v1::Replication),
    }
}

impl From<&Transfer> for v1::VolumeTransfer {
    fn from(of: &Transfer) -> Self {
        let change::ServiceSlot { service, slot, is_unused, is_group } = (&of.key).into();
        let of_slot = of.copies.iter().filter(|_| !is_group);
        let of_group = of.copies.iter().filter(|_| is_group);
        v1::VolumeTransfer {
            service,
            slot,
            is_unused,
            is_group,
            purpose: transfer::Purpose::from(of.purpose).into(),
            to: of.to.0,
            copies: of_slot.map(|(volume, id)| (volume.name.to_string(), id.0)).collect(),
            group_copies: of_group
                .map(|(volume, id)| transfer::NewCopy { volume: Some(volume.into()), id: id.0 })
                .collect(),
            started_at_unix_ms: of.started_at.0,
            phase: of.phase.to_wire(),
        }
    }
}

impl TryFrom<v1::VolumeTransfer> for Transfer {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeTransfer) -> Result<Self, DecodeError> {
        let purpose = field::kind(wire.purpose().try_into().ok(), "purpose")?;
        let phase = TransferPhase::from_wire(wire.phase, "phase")?;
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

table::enums! {
    TransferPurpose as transfer::Purpose { Move, Snapshot, Restore }
    MemberStart { First, Restored, Leading, Join }
}

table::oneofs! {
    TransferPhase as transfer::Phase {
        Copying => Copying(transfer::Copying),
        Switching { since as since_unix_ms: newtype(Timestamp) } => Switching(transfer::Switching),
        Failed { reason: same, at as at_unix_ms: newtype(Timestamp) } => Failed(transfer::Failed),
    }
}

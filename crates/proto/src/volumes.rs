//! Conversions of volumes, of their transfers, and of the messages about them between servers and nodes.

use std::collections::BTreeMap;

use model::{
    CopyId, CopyProgress, CopyState, IncomingCopy, KeptCopy, Name, NodeId, OnDrain, ServiceKey, Slot,
    Timestamp, Transfer, TransferPhase, TransferPurpose, Volume, VolumeCopy, VolumeKey, VolumeOrders,
    VolumeReport,
};
use store::VolumeChange;

use crate::{
    error::{DecodeError, Within},
    field,
    v1::{
        self, volume_change as change, volume_orders as orders, volume_report as report,
        volume_transfer as transfer,
    },
};

impl From<OnDrain> for v1::OnDrain {
    fn from(on_drain: OnDrain) -> Self {
        match on_drain {
            OnDrain::Wait => v1::OnDrain::Wait,
            OnDrain::Move => v1::OnDrain::Move,
        }
    }
}

impl TryFrom<v1::OnDrain> for OnDrain {
    type Error = DecodeError;
    fn try_from(wire: v1::OnDrain) -> Result<Self, DecodeError> {
        Ok(match wire {
            v1::OnDrain::Wait => OnDrain::Wait,
            v1::OnDrain::Move => OnDrain::Move,
        })
    }
}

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
        v1::VolumeTransfer {
            service: Some((&of.service).into()),
            slot: of.slot.get(),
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
        Ok(Transfer {
            service: field::required(wire.service, "service")?,
            slot: field::slot(wire.slot)?,
            purpose,
            to: NodeId(wire.to),
            copies: copies_from_wire(wire.copies)?,
            phase,
            started_at: Timestamp(wire.started_at_unix_ms),
        })
    }
}

fn slot_to_wire(service: &ServiceKey, slot: Slot) -> change::ServiceSlot {
    change::ServiceSlot { service: Some(service.into()), slot: slot.get() }
}

fn slot_from_wire(wire: change::ServiceSlot) -> Result<(ServiceKey, Slot), DecodeError> {
    Ok((field::required(wire.service, "service")?, field::slot(wire.slot)?))
}

/// Converts a change with its time.
pub(crate) fn change_to_wire(of: &VolumeChange, at: Timestamp) -> v1::VolumeChange {
    use change::Kind;
    let ids = |ids: &[CopyId]| change::CopyIds { ids: ids.iter().map(|id| id.0).collect() };
    let kind = match of {
        VolumeChange::Start(transfer) => Kind::Start(transfer.into()),
        VolumeChange::Switch { service, slot } => Kind::Switch(slot_to_wire(service, *slot)),
        VolumeChange::Finish { service, slot } => Kind::Finish(slot_to_wire(service, *slot)),
        VolumeChange::Fail { service, slot, reason } => {
            Kind::Fail(change::Fail { slot: Some(slot_to_wire(service, *slot)), reason: reason.clone() })
        }
        VolumeChange::Restore { volume, copy } => {
            Kind::Restore(change::Restore { volume: Some(volume.into()), copy: Some(copy.into()) })
        }
        VolumeChange::Remove { volume } => Kind::Remove(volume.into()),
        VolumeChange::Discard { copies } => {
            Kind::Discard(change::Copies { copies: copies.iter().map(Into::into).collect() })
        }
        VolumeChange::Forget { copies } => Kind::Forget(ids(copies)),
    };
    v1::VolumeChange { kind: Some(kind), at_unix_ms: at.0 }
}

pub(crate) fn change_from_wire(wire: v1::VolumeChange) -> Result<(VolumeChange, Timestamp), DecodeError> {
    use change::Kind;
    let ids = |wire: change::CopyIds| wire.ids.into_iter().map(CopyId).collect();
    let change = match field::kind(wire.kind, "kind")? {
        Kind::Start(transfer) => VolumeChange::Start(transfer.try_into().within("start")?),
        Kind::Switch(of) => {
            let (service, slot) = slot_from_wire(of).within("switch")?;
            VolumeChange::Switch { service, slot }
        }
        Kind::Finish(of) => {
            let (service, slot) = slot_from_wire(of).within("finish")?;
            VolumeChange::Finish { service, slot }
        }
        Kind::Fail(fail) => {
            let (service, slot) = slot_from_wire(field::kind(fail.slot, "fail.slot")?).within("fail")?;
            VolumeChange::Fail { service, slot, reason: fail.reason }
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
    };
    Ok((change, Timestamp(wire.at_unix_ms)))
}

impl From<&VolumeOrders> for v1::VolumeOrders {
    fn from(of: &VolumeOrders) -> Self {
        let incoming = |copy: &IncomingCopy| orders::Incoming {
            id: copy.id.0,
            volume: Some((&copy.volume).into()),
            from: Some((&copy.from).into()),
            is_final: copy.is_final,
        };
        v1::VolumeOrders {
            incoming: of.incoming.iter().map(incoming).collect(),
            outgoing: of
                .outgoing
                .iter()
                .map(|(copy, node)| orders::Outgoing { copy: copy.0, node: node.0 })
                .collect(),
            unwanted: of.unwanted.iter().map(|id| id.0).collect(),
        }
    }
}

impl TryFrom<orders::Incoming> for IncomingCopy {
    type Error = DecodeError;
    fn try_from(wire: orders::Incoming) -> Result<Self, DecodeError> {
        Ok(IncomingCopy {
            id: CopyId(wire.id),
            volume: field::required(wire.volume, "volume")?,
            from: field::kind(wire.from, "from")?.into(),
            is_final: wire.is_final,
        })
    }
}

impl TryFrom<v1::VolumeOrders> for VolumeOrders {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeOrders) -> Result<Self, DecodeError> {
        Ok(VolumeOrders {
            incoming: field::list(wire.incoming, "incoming")?,
            outgoing: wire.outgoing.into_iter().map(|one| (CopyId(one.copy), NodeId(one.node))).collect(),
            unwanted: wire.unwanted.into_iter().map(CopyId).collect(),
        })
    }
}

impl From<&VolumeReport> for v1::VolumeReport {
    fn from(of: &VolumeReport) -> Self {
        v1::VolumeReport {
            incoming: of.incoming.iter().map(|(id, progress)| progress_to_wire(*id, progress)).collect(),
            removed: of.removed.iter().map(|id| id.0).collect(),
        }
    }
}

/// Converts the progress of one copy.
pub fn progress_to_wire(id: CopyId, progress: &CopyProgress) -> report::Progress {
    let state = match progress.state {
        CopyState::Copying => report::State::Copying,
        CopyState::NearlyComplete => report::State::NearlyComplete,
        CopyState::Complete => report::State::Complete,
    };
    report::Progress {
        id: id.0,
        state: state.into(),
        total_bytes: progress.total_bytes,
        copied_bytes: progress.copied_bytes,
        problem: progress.problem.clone(),
        has_failed: progress.has_failed,
    }
}

impl TryFrom<report::Progress> for CopyProgress {
    type Error = DecodeError;
    fn try_from(wire: report::Progress) -> Result<Self, DecodeError> {
        let state = match wire.state() {
            report::State::Copying => CopyState::Copying,
            report::State::NearlyComplete => CopyState::NearlyComplete,
            report::State::Complete => CopyState::Complete,
            report::State::Unspecified => return field::kind(None, "state"),
        };
        Ok(CopyProgress {
            state,
            total_bytes: wire.total_bytes,
            copied_bytes: wire.copied_bytes,
            problem: wire.problem,
            has_failed: wire.has_failed,
        })
    }
}

impl TryFrom<v1::VolumeReport> for VolumeReport {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeReport) -> Result<Self, DecodeError> {
        let progress = |wire: report::Progress| Ok((CopyId(wire.id), wire.try_into()?));
        let incoming: Result<_, DecodeError> = wire.incoming.into_iter().map(progress).collect();
        Ok(VolumeReport {
            incoming: incoming.within("incoming")?,
            removed: wire.removed.into_iter().map(CopyId).collect(),
        })
    }
}

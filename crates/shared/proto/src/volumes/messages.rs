//! Conversions of the messages about volumes between servers and nodes.

use std::collections::BTreeMap;

use model::{
    CopyHistory, CopyId, CopyProgress, CurrentCopy, HeldCopy, IncomingCopy, NodeId, VolumeGeneration,
    VolumeInventory, VolumeKey, VolumeOrders, VolumeReport,
};

use crate::{
    error::{DecodeError, Within},
    field, table,
    v1::{self, volume_inventory as inventory, volume_orders as orders, volume_report as report},
};

table::conversions! {
    VolumeOrders as v1::VolumeOrders {
        incoming: list,
        outgoing: with(
            |all| all.iter().map(|(copy, node)| orders::Outgoing { copy: copy.0, node: node.0 }).collect(),
            |wire| wire.into_iter().map(|one| (CopyId(one.copy), NodeId(one.node))).collect(),
        ),
        unwanted: each(newtype(CopyId)),
        current: with(|copies| current_to_wire(copies), |wire| current_from_wire(wire).within("current")?),
    }

    IncomingCopy as orders::Incoming {
        id: newtype(CopyId),
        volume: required,
        from: with(|copy| Some(copy.into()), |wire| field::kind(wire, "from")?.into()),
        is_final: same,
    }
    VolumeReport as v1::VolumeReport {
        incoming: with(
            |all| all.iter().map(|(id, progress)| progress_to_wire(*id, progress)).collect(),
            |wire| field::each(wire, |one| Ok((CopyId(one.id), one.try_into()?))).within("incoming")?,
        ),
        removed: each(newtype(CopyId)),
        inventory: optional,
    }
}

table::enums! {
    CopyState as report::State { Copying, NearlyComplete, Complete }
}

/// Converts the progress of one copy.
pub fn progress_to_wire(id: CopyId, progress: &CopyProgress) -> report::Progress {
    report::Progress {
        id: id.0,
        state: report::State::from(progress.state).into(),
        total_bytes: progress.total_bytes,
        copied_bytes: progress.copied_bytes,
        problem: progress.problem.clone(),
        has_failed: progress.has_failed,
    }
}

impl TryFrom<report::Progress> for CopyProgress {
    type Error = DecodeError;
    fn try_from(wire: report::Progress) -> Result<Self, DecodeError> {
        Ok(CopyProgress {
            state: field::kind(wire.state().try_into().ok(), "state")?,
            total_bytes: wire.total_bytes,
            copied_bytes: wire.copied_bytes,
            problem: wire.problem,
            has_failed: wire.has_failed,
        })
    }
}

fn current_to_wire(copies: &BTreeMap<VolumeKey, CurrentCopy>) -> Vec<v1::CurrentCopy> {
    let one = |(volume, copy): (&VolumeKey, &CurrentCopy)| v1::CurrentCopy {
        volume: Some(volume.into()),
        id: copy.id.0,
        generation: copy.generation.0,
    };
    copies.iter().map(one).collect()
}

fn current_from_wire(wire: Vec<v1::CurrentCopy>) -> Result<BTreeMap<VolumeKey, CurrentCopy>, DecodeError> {
    let one = |wire: v1::CurrentCopy| {
        let copy = CurrentCopy { generation: VolumeGeneration(wire.generation), id: CopyId(wire.id) };
        Ok((field::required(wire.volume, "volume")?, copy))
    };
    wire.into_iter().map(one).collect()
}

impl From<&VolumeInventory> for v1::VolumeInventory {
    fn from(of: &VolumeInventory) -> Self {
        let copies = of.copies.iter().flat_map(|(volume, held)| {
            held.iter().map(move |held| inventory::HeldCopy {
                volume: Some(volume.into()),
                id: held.id.0,
                is_partial: held.is_partial,
                problem: held.problem.clone(),
            })
        });
        v1::VolumeInventory { copies: copies.collect(), history: current_to_wire(&of.history.0) }
    }
}

impl TryFrom<v1::VolumeInventory> for VolumeInventory {
    type Error = DecodeError;
    fn try_from(wire: v1::VolumeInventory) -> Result<Self, DecodeError> {
        let mut copies: BTreeMap<VolumeKey, Vec<HeldCopy>> = BTreeMap::new();
        for inventory::HeldCopy { volume, id, is_partial, problem } in wire.copies {
            let held = HeldCopy { id: CopyId(id), is_partial, problem };
            copies.entry(field::required(volume, "copies.volume")?).or_default().push(held);
        }
        Ok(VolumeInventory {
            copies,
            history: CopyHistory(current_from_wire(wire.history).within("history")?),
        })
    }
}

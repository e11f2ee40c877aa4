//! Strategies for volumes and the messages about them.

use std::collections::BTreeMap;

use model::{
    CopyHistory, CopyId, CopyProgress, CopyState, CurrentCopy, HeldCopy, IncomingCopy, KeptCopy, Name,
    Transfer, TransferKey, TransferPhase, TransferPurpose, Volume, VolumeCopy, VolumeGeneration,
    VolumeInventory, VolumeKey, VolumeOrders, VolumeReport,
};
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};
use store::{Command, VolumeChange};

use super::{key, name, node_id, slot, text, time};

pub(crate) fn copies() -> impl Strategy<Value = BTreeMap<Name, CopyId>> {
    btree_map(name(), copy_id(), 0..3)
}

fn copy_id() -> impl Strategy<Value = CopyId> {
    any::<u64>().prop_map(CopyId)
}

pub(crate) fn copy() -> impl Strategy<Value = VolumeCopy> {
    (copy_id(), node_id()).prop_map(|(id, node)| VolumeCopy { id, node })
}

fn volume_key() -> impl Strategy<Value = VolumeKey> {
    (key(), slot()).prop_map(|(key, slot)| VolumeKey { namespace: key.namespace, name: key.name, slot })
}

fn generation() -> impl Strategy<Value = VolumeGeneration> {
    any::<u64>().prop_map(VolumeGeneration)
}

fn transfer_key() -> impl Strategy<Value = TransferKey> {
    prop_oneof![
        (key(), slot()).prop_map(|(service, slot)| TransferKey::Slot { service, slot }),
        volume_key().prop_map(TransferKey::Unused),
        volume_key().prop_map(TransferKey::Group),
    ]
}

fn current() -> impl Strategy<Value = BTreeMap<VolumeKey, CurrentCopy>> {
    let copy = (generation(), copy_id()).prop_map(|(generation, id)| CurrentCopy { generation, id });
    btree_map(volume_key(), copy, 0..3)
}

pub(super) fn inventory() -> impl Strategy<Value = VolumeInventory> {
    let held = (copy_id(), any::<bool>(), option::of(text()))
        .prop_map(|(id, is_partial, problem)| HeldCopy { id, is_partial, problem });
    (btree_map(volume_key(), vec(held, 1..3), 0..3), current())
        .prop_map(|(copies, history)| VolumeInventory { copies, history: CopyHistory(history) })
}

fn membership(CopyId(pick): CopyId) -> Option<model::GroupMembership> {
    use model::{MemberStart, Replication};
    let starts = [MemberStart::First, MemberStart::Restored, MemberStart::Leading, MemberStart::Join];
    let start = *starts.get((pick % 5) as usize)?;
    let replication = if pick % 3 == 0 { Replication::Partial } else { Replication::Full };
    Some(model::GroupMembership { group: model::GroupId(pick), start, replication })
}

pub(crate) fn volume() -> impl Strategy<Value = Volume> {
    let kept = (copy(), time()).prop_map(|(copy, until)| KeptCopy {
        copy,
        until,
        membership: membership(copy.id),
        newer_than: (until.0 % 2 == 0).then_some(until),
        is_upload: until.0 % 3 == 0,
    });
    let size = proptest::option::of(any::<u64>().prop_map(model::Bytes));
    (volume_key(), copy(), generation(), vec(kept, 0..3), size, time(), any::<Option<String>>()).prop_map(
        |(key, current, generation, kept, size, created_at, origin)| Volume {
            exclusive_path: size.map(|_| "/srv/shop/data".to_owned()),
            data_times: model::DataTimes {
                copies: kept.iter().map(|kept| (kept.copy.id, kept.until)).collect(),
                rewound_at: created_at,
            },
            membership: membership(current.id),
            generation,
            key,
            current,
            kept,
            size,
            created_at,
            origin,
        },
    )
}

pub(crate) fn transfer() -> impl Strategy<Value = Transfer> {
    let purpose = prop_oneof![
        Just(TransferPurpose::Move),
        Just(TransferPurpose::Snapshot),
        Just(TransferPurpose::Restore)
    ];
    let phase = prop_oneof![
        Just(TransferPhase::Copying),
        time().prop_map(|since| TransferPhase::Switching { since }),
        (text(), time()).prop_map(|(reason, at)| TransferPhase::Failed { reason, at }),
    ];
    let copies = vec((volume_key(), copy_id()), 0..3);
    (transfer_key(), purpose, node_id(), copies, phase, time()).prop_map(
        |(key, purpose, to, copies, phase, started_at)| {
            let within = |volume: VolumeKey| match &key {
                TransferKey::Slot { service, slot } => VolumeKey::of_slot(service, *slot, &volume.name),
                TransferKey::Unused(unused) => VolumeKey { name: volume.name, ..unused.clone() },
                TransferKey::Group(_) => volume,
            };
            let copies = copies.into_iter().map(|(volume, id)| (within(volume), id)).collect();
            Transfer { key, purpose, to, copies, phase, started_at }
        },
    )
}

pub(super) fn change() -> impl Strategy<Value = Command> {
    let ids = || vec(copy_id(), 0..3);
    let change = prop_oneof![
        transfer().prop_map(VolumeChange::Start),
        transfer_key().prop_map(VolumeChange::Switch),
        transfer_key().prop_map(VolumeChange::Finish),
        (transfer_key(), text()).prop_map(|(transfer, reason)| VolumeChange::Fail { transfer, reason }),
        (volume_key(), copy(), generation()).prop_map(|(volume, copy, above)| VolumeChange::Adopt {
            volume,
            copy,
            above
        }),
        time().prop_map(|from| VolumeChange::ShiftTime { from }),
        node_id().prop_map(|node| VolumeChange::Heard { node }),
        (node_id(), time(), time()).prop_map(|(node, from, until)| VolumeChange::WasOff {
            node,
            from,
            until
        }),
        (node_id(), time()).prop_map(|(node, wall)| VolumeChange::HeardAfterPause { node, wall }),
        (volume_key(), copy()).prop_map(|(volume, copy)| VolumeChange::Restore { volume, copy }),
        volume_key().prop_map(|volume| VolumeChange::Remove { volume }),
        volume_key().prop_map(|volume| VolumeChange::Retire { volume }),
        volume_key().prop_map(|volume| VolumeChange::Lead { volume }),
        (volume_key(), node_id()).prop_map(|(volume, node)| VolumeChange::Empty { volume, node }),
        copy().prop_map(|copy| VolumeChange::Upload { copy }),
        vec(copy(), 0..3).prop_map(|copies| VolumeChange::Discard { copies }),
        ids().prop_map(|copies| VolumeChange::Forget { copies }),
    ];
    (change, time()).prop_map(|(change, at)| Command::Volumes { change, at })
}

pub(crate) fn orders() -> impl Strategy<Value = VolumeOrders> {
    let incoming = (copy_id(), volume_key(), copy(), any::<bool>())
        .prop_map(|(id, volume, from, is_final)| IncomingCopy { id, volume, from, is_final });
    (vec(incoming, 0..3), vec((copy_id(), node_id()), 0..3), vec(copy_id(), 0..3), current()).prop_map(
        |(incoming, outgoing, unwanted, current)| VolumeOrders { incoming, outgoing, unwanted, current },
    )
}

pub(super) fn report() -> impl Strategy<Value = VolumeReport> {
    let state =
        prop_oneof![Just(CopyState::Copying), Just(CopyState::NearlyComplete), Just(CopyState::Complete)];
    let progress = (state, any::<u64>(), any::<u64>(), option::of(text()), any::<bool>()).prop_map(
        |(state, total_bytes, copied_bytes, problem, has_failed)| CopyProgress {
            state,
            total_bytes,
            copied_bytes,
            problem,
            has_failed,
        },
    );
    (btree_map(copy_id(), progress, 0..3), vec(copy_id(), 0..3), option::of(inventory()))
        .prop_map(|(incoming, removed, inventory)| VolumeReport { incoming, removed, inventory })
}

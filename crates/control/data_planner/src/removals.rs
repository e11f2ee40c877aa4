//! Finds the copies that are no longer needed.

use std::collections::BTreeSet;

use model::{CopyId, NodeId, Timestamp, VolumeCopy};
use store::{ReportedCopies, VolumeChange};

/// Returns the changes that begin the deletion of copies, or take it back.
pub fn removals(cluster: ReportedCopies<'_>, now: Timestamp) -> Vec<VolumeChange> {
    let copies = needless(cluster, now);
    let nodes: BTreeSet<NodeId> = cluster.state.volumes().unwanted().map(|copy| copy.node).collect();
    let rescued: Vec<CopyId> = nodes.into_iter().flat_map(|node| newer_unwanted(cluster, node)).collect();
    let discard = (!copies.is_empty()).then_some(VolumeChange::Discard { copies });
    let forget = (!rescued.is_empty()).then_some(VolumeChange::Forget { copies: rescued });
    discard.into_iter().chain(forget).collect()
}

fn needless(cluster: ReportedCopies<'_>, now: Timestamp) -> Vec<VolumeCopy> {
    let state = cluster.state;
    let kept = state.volumes().iter().flat_map(|volume| &volume.kept);
    let kept = kept.filter(|kept| kept.until <= now && kept.newer_than.is_none());
    let expiring = state.volumes().expiring().filter(|kept| match kept.is_upload {
        // An upload can take longer than a day, and can itself fill the disk.
        true => kept.until <= now && !may_be_partial(cluster, kept.copy),
        false => kept.until <= now || lacks_space(cluster, kept.copy.node),
    });
    // The copy on a node that is down can have the newest data of a restored volume.
    let is_down = |id| state.node(id).is_some_and(|node| node.lost_since().is_some());
    let is_filled = |copy: &VolumeCopy| {
        state.volumes().is_incoming(copy.id)
            || state.backups().restores().any(|(_, restore)| restore.copy_on(copy.node) == copy.id)
    };
    kept.chain(expiring)
        .map(|kept| kept.copy)
        .filter(|copy| !is_down(copy.node) && !is_filled(copy))
        .collect()
}

/// Whether the node of a copy reports it as incomplete, or has not reported to this leader.
fn may_be_partial(ReportedCopies { state, observed }: ReportedCopies<'_>, copy: VolumeCopy) -> bool {
    match observed.inventory(copy.node) {
        Some(inventory) => inventory.copies.values().flatten().any(|it| it.id == copy.id && it.is_partial),
        None => state.node(copy.node).is_some(),
    }
}

fn lacks_space(cluster: ReportedCopies<'_>, node: NodeId) -> bool {
    cluster.observed.symptoms(node).is_some_and(|symptoms| symptoms.is_volume_disk_filling)
}

/// Returns the copies on a node that the state wants deleted, although they have the newest data. A cluster backup can
/// contain a transfer that fails after the restore, and that had succeeded before.
pub(crate) fn newer_unwanted(copies: ReportedCopies<'_>, node: NodeId) -> Vec<CopyId> {
    let held = copies.observed.inventory(node).into_iter().flat_map(|inventory| &inventory.copies);
    let held = held.flat_map(|(volume, held)| held.iter().map(move |held| (volume, held.id)));
    let unwanted = held.filter(|(_, id)| copies.state.volumes().is_unwanted(VolumeCopy { id: *id, node }));
    unwanted.filter(|(volume, id)| copies.newer(volume) == Some(*id)).map(|(_, id)| id).collect()
}

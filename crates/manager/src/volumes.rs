//! Volumes: the orders for the nodes, their reports, and the removal of copies.
//!
//! `transfers` advances moves and restores, `requests` starts them, and `conflicts` keeps replicas away from outdated data.
//! `locating` finds the data that new volumes begin with, and `on_write` creates the volumes that a first write asks for.

mod conflicts;
mod locating;
mod on_write;
mod requests;
mod transfers;

use std::collections::BTreeSet;

use model::{
    CopyId, CurrentCopy, FeatureLevel, IncomingCopy, KeptCopy, NodeId, Timestamp, TransferPurpose, Volume,
    VolumeCopy, VolumeInventory, VolumeOrders, VolumeReport,
};
use store::{Command, ReportedCopies, VolumeChange};

pub use conflicts::explain_conflict;
pub(crate) use conflicts::{explain_sharing_conflict, slot_conflict};
pub(crate) use locating::{Located, add_image_volumes};
pub(crate) use requests::plan_transfer;
pub(crate) use transfers::holds_attempts;

use crate::{Codec, Manager, SessionId, proposals::Origin};

impl<C: Codec> Manager<C> {
    pub(crate) fn volumes_reported(&mut self, now: Timestamp, session: SessionId, report: VolumeReport) {
        let Some(node) = self.sessions.heard(session, now) else { return };
        let is_ordered =
            |id: &CopyId| self.proposed_state().volumes().is_unwanted(VolumeCopy { id: *id, node });
        let removed: Vec<CopyId> = report.removed.into_iter().filter(is_ordered).collect();
        if !removed.is_empty() {
            self.change_volumes(now, VolumeChange::Forget { copies: removed });
        }
        if let Some(inventory) = report.inventory {
            self.update_inventory(node, inventory);
        }
        self.observed.change().set_copies(node, report.incoming);
        self.leader.are_volumes_dirty = true;
    }

    /// Replaces the list of a node's copies, and has replicas with outdated data stopped.
    pub(crate) fn update_inventory(&mut self, node: NodeId, inventory: VolumeInventory) {
        if self.observed.inventory(node) == Some(&inventory) {
            return;
        }
        let remembered: Vec<_> = inventory.history.0.keys().cloned().collect();
        self.observed.change().set_inventory(node, inventory);
        // Before any plan that follows from the end of the replica that has written.
        self.adopt_written(self.clock.now());
        let copies = self.reported_copies();
        let outdated = remembered.iter().filter(|volume| copies.newer(volume).is_some());
        let users = outdated.flat_map(|volume| self.state.volume_users(&volume.namespace, &volume.name));
        self.mark_dirty(users.map(|user| user.key.clone()).collect::<Vec<_>>());
        self.sessions.mark_dirty(node);
        self.request_placement();
        self.leader.are_volumes_dirty = true;
    }

    /// Removes copies that were kept long enough, and moves volumes away from draining nodes.
    pub(crate) fn check_volumes(&mut self, now: Timestamp) {
        if !self.leader.leads() {
            return;
        }
        self.adopt_written(now);
        let state = self.proposed_state();
        if state.volumes().iter().next().is_none() && !state.volumes().have_deadlines() {
            return;
        }
        let kept = state.volumes().iter().flat_map(|volume| &volume.kept).chain(state.volumes().expiring());
        // The copy on a node that is down can have the newest data of a restored volume.
        let is_down = |id| state.node(id).is_some_and(|node| node.down_since.is_some());
        let is_over = |kept: &&KeptCopy| kept.until <= now && !is_down(kept.copy.node);
        let copies: Vec<VolumeCopy> = kept.filter(is_over).map(|kept| kept.copy).collect();
        let nodes: BTreeSet<NodeId> = state.volumes().unwanted().map(|copy| copy.node).collect();
        let rescued: Vec<CopyId> =
            nodes.into_iter().flat_map(|node| newer_unwanted(self.proposed_copies(), node)).collect();
        if !copies.is_empty() {
            self.change_volumes(now, VolumeChange::Discard { copies });
        }
        if !rescued.is_empty() {
            self.change_volumes(now, VolumeChange::Forget { copies: rescued });
        }
        self.move_from_draining_nodes(now);
        self.gather_written(now);
        self.leader.are_volumes_dirty = true;
    }

    /// Compares the reports of nodes with the applied state.
    pub(crate) fn reported_copies(&self) -> ReportedCopies<'_> {
        ReportedCopies { state: &self.state, observed: &self.observed }
    }

    /// Compares the reports of nodes with the state after all proposals.
    pub(crate) fn proposed_copies(&self) -> ReportedCopies<'_> {
        ReportedCopies { state: self.proposed_state(), observed: &self.observed }
    }

    fn change_volumes(&mut self, now: Timestamp, change: VolumeChange) {
        if let Err(error) = self.propose_command(Command::Volumes { change, at: now }, Origin::Internal) {
            tracing::debug!(%error, "a change of volumes could not be proposed; the next tick tries again");
        }
    }
}

/// Returns the copies on a node that the state wants deleted, although they have the newest data. A cluster backup can
/// contain a transfer that fails after the restore, and that had succeeded before.
fn newer_unwanted(copies: ReportedCopies<'_>, node: NodeId) -> Vec<CopyId> {
    let held = copies.observed.inventory(node).into_iter().flat_map(|inventory| &inventory.copies);
    let held = held.flat_map(|(volume, held)| held.iter().map(move |held| (volume, held.id)));
    let unwanted = held.filter(|(_, id)| copies.state.volumes().is_unwanted(VolumeCopy { id: *id, node }));
    unwanted.filter(|(volume, id)| copies.newer(volume) == Some(*id)).map(|(_, id)| id).collect()
}

/// Returns everything that a node has to do for volumes.
pub(crate) fn volume_orders(copies: ReportedCopies<'_>, node: NodeId) -> VolumeOrders {
    let ReportedCopies { state, observed } = copies;
    let volumes = state.volumes();
    let mut orders = VolumeOrders::default();
    let newer = newer_unwanted(copies, node);
    let unwanted = volumes.unwanted().filter(|copy| copy.node == node && !newer.contains(&copy.id));
    orders.unwanted.extend(unwanted.map(|copy| copy.id));
    for transfer in volumes.transfers().filter(|transfer| !transfer.has_failed()) {
        if transfer.purpose == TransferPurpose::Restore || transfers::has_outdated_source(copies, transfer) {
            continue;
        }
        let is_final = transfer.is_switching() && transfers::is_released(copies, transfer);
        for (key, id) in &transfer.copies {
            let Some(volume) = volumes.get(key) else { continue };
            let from = volume.current;
            if transfer.to == node {
                orders.incoming.push(IncomingCopy { id: *id, volume: volume.key.clone(), from, is_final });
            } else if from.node == node {
                orders.outgoing.push((from.id, transfer.to));
            }
        }
    }
    let level = observed.node(node).map(|report| report.level).unwrap_or_default();
    if level.min(state.level()) >= FeatureLevel::COPY_REPORTS {
        let is_reported = |volume: &Volume| {
            observed.inventory(node).is_some_and(|inventory| inventory.copies.contains_key(&volume.key))
        };
        let held = volumes
            .iter()
            .filter(|volume| volume.copies().any(|copy| copy.node == node) || is_reported(volume));
        orders.current.extend(held.map(|volume| {
            (volume.key.clone(), CurrentCopy { generation: volume.generation, id: volume.current.id })
        }));
    }
    orders
}

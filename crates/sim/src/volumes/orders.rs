//! The work of a node for volumes: copying, deleting, and reporting its inventory.

use model::{
    CopyId, CopyProgress, CopyState, HeldCopy, IncomingCopy, Volume, VolumeInventory, VolumeOrders,
    VolumeReport,
};

use super::Directory;
use crate::{
    bug::Bug,
    world::{AgentMessage, SimEvent, World},
};

/// The passes of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    First,
    /// The data is nearly complete, and the replica runs or stops.
    Repeated,
    Last,
}

/// The next pass of this kind fills the disk of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFill {
    In(Pass),
    /// The disk is full, and the node has given up this copy.
    Failed(CopyId),
}

impl World {
    pub(crate) fn volumes_ordered(&mut self, node: usize, incarnation: u32, orders: VolumeOrders) {
        if let Some(agent) = self.nodes[node].agent_of(incarnation) {
            self.volumes.histories.entry(node).or_default().learn(&orders.current);
            agent.volume_orders = orders;
            self.cx.after_between(1, 1_500, SimEvent::VolumesDue { node, incarnation });
        }
    }

    pub(crate) fn volume_inventory(&self, node: usize) -> VolumeInventory {
        let mut inventory = VolumeInventory::default();
        if self.cx.has(Bug::HideCopies) {
            return inventory;
        }
        for (id, directory) in self.volumes.copies.iter().filter(|(_, directory)| directory.node == node) {
            let held = HeldCopy { id: *id, is_partial: directory.is_partial, problem: None };
            inventory.copies.entry(directory.volume.clone()).or_default().push(held);
        }
        if !self.cx.has(Bug::HideHistory) {
            inventory.history = self.volumes.histories.get(&node).cloned().unwrap_or_default();
        }
        inventory
    }

    /// Executes the latest orders, and reports the result.
    pub(crate) fn volumes_due(&mut self, node: usize, incarnation: u32) {
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        let (orders, session) = (agent.volume_orders.clone(), agent.session);
        let mut report = VolumeReport::default();
        for order in &orders.incoming {
            report.incoming.extend(self.copy_pass(node, order).map(|progress| (order.id, progress)));
        }
        let mut unwanted = orders.unwanted.clone();
        if self.cx.has(Bug::DeleteEarlierCopies) {
            let is_earlier = |id: CopyId, directory: &Directory| {
                let current = orders.current.get(&directory.volume);
                directory.node == node
                    && directory.used_at.is_some()
                    && current.is_some_and(|current| current.id != id)
            };
            unwanted.extend(
                self.volumes.copies.iter().filter(|(id, one)| is_earlier(**id, one)).map(|(id, _)| *id),
            );
        }
        report.removed = unwanted.into_iter().filter(|id| self.delete_copy(*id)).collect();
        if !report.incoming.is_empty() {
            self.transfer_is_reported();
        }
        if !orders.incoming.is_empty() || report.removed.len() < orders.unwanted.len() {
            self.cx.after_between(500, 3_000, SimEvent::VolumesDue { node, incarnation });
        }
        report.inventory = Some(self.volume_inventory(node));
        if let Some(session) = session {
            self.send_to_server(session, AgentMessage::Volumes(report));
        }
    }

    /// Makes one pass over the source of a copy. Returns `None` if it cannot be read.
    fn copy_pass(&mut self, node: usize, order: &IncomingCopy) -> Option<CopyProgress> {
        let source = self.volumes.copies.get(&order.from.id)?.clone();
        // The source refuses a last pass beside a replica. A restored cluster does not know those that are still stopping,
        // and a node that was cut off still has the order of a transfer that has failed.
        let is_outdated = self.nodes[source.node].agent.as_ref().is_some_and(|agent| {
            let own = (order.from.id, self.nodes[node].info.id);
            source.node != node && !agent.volume_orders.outgoing.contains(&own)
        });
        let is_refused = order.is_final
            && (self.backups.was_restored() || is_outdated)
            && self.volumes.is_used(order.from.id);
        // The agent of the source serves its files.
        let holder = &self.nodes[source.node];
        if is_refused || holder.agent.is_none() || holder.unreachable_until > self.cx.now {
            return None;
        }
        let pass = match (order.is_final, self.volumes.copies.contains_key(&order.id)) {
            (true, _) => Pass::Last,
            (false, true) => Pass::Repeated,
            (false, false) => Pass::First,
        };
        if self.volumes.next_fill == Some(DiskFill::In(pass)) {
            self.cx.log(format_args!("node {node}: the disk fills in the {pass:?} pass of {}", order.volume));
            self.volumes.next_fill = Some(DiskFill::Failed(order.id));
            self.transfer_is_interrupted(&order.volume);
        }
        let progress =
            |state| CopyProgress { state, total_bytes: 1, copied_bytes: 1, problem: None, has_failed: false };
        if self.volumes.next_fill == Some(DiskFill::Failed(order.id)) {
            let (problem, has_failed) =
                (Some("the disk is full".to_owned()), !self.cx.has(Bug::RetryOnFullDisk));
            return Some(CopyProgress { problem, has_failed, ..progress(CopyState::Copying) });
        }
        self.check_pass(order, &source);
        let lies = self.cx.has(Bug::IncompleteCopy);
        let target =
            self.volumes.copies.entry(order.id).or_insert_with(|| Directory::empty(&order.volume, node));
        if !(lies && order.is_final) {
            target.content = source.content;
        }
        target.is_partial = !order.is_final;
        Some(progress(if order.is_final || lies { CopyState::Complete } else { CopyState::NearlyComplete }))
    }

    fn check_pass(&mut self, order: &IncomingCopy, source: &Directory) {
        if self.volumes.forked.contains(&order.volume) {
            return;
        }
        if order.is_final && self.volumes.is_used(order.from.id) {
            let detail = format!("copy {} of {}", order.from.id, order.volume);
            self.cx.violate("the last pass begins after the replica has ended", detail);
        }
        if self.volumes.copies.get(&order.id).is_some_and(|target| target.content > source.content) {
            let detail = format!("copy {} of {} is made from {}", order.id, order.volume, order.from.id);
            self.cx.violate("transfers do not overwrite newer data", detail);
        }
    }

    /// Deletes a copy unless a process uses it. Returns whether it is gone.
    fn delete_copy(&mut self, id: CopyId) -> bool {
        if self.volumes.is_used(id) {
            // A restored cluster does not know the replicas that are still stopping.
            let may_be_used = self.backups.was_restored() || self.volumes.abandoned.contains(&id);
            if !may_be_used && !self.cx.has(Bug::DeleteEarlierCopies) {
                self.cx.violate("copies in use are not deleted", id.to_string());
            }
            return false;
        }
        let Some(Directory { volume, used_at: Some(used_at), .. }) = self.volumes.copies.remove(&id) else {
            return true;
        };
        // A restored cluster may take an earlier copy for the remains of a failed transfer.
        let is_moved_on = |write| {
            self.volumes.copies.values().any(|other| other.content == Some(write) && !other.is_partial)
        };
        let last = self.volumes.written.get(&volume);
        let is_newest = last.is_some_and(|(write, copy)| *copy == id && !is_moved_on(*write));
        let is_checked = !self.backups.was_restored() || is_newest && !self.volumes.forked.contains(&volume);
        let age = self.cx.now.since(used_at);
        if is_checked && age < Volume::KEPT_FOR && !self.volumes.released.contains(&id) {
            let detail = format!("copy {id} of {volume} is deleted {age} after its last write");
            self.cx.violate("copies that replicas have used are kept for a day", detail);
        }
        true
    }
}

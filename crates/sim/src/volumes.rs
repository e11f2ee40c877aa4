//! The volumes on the simulated hosts, and the checks of their data.
//!
//! A replica writes to its volumes when its main process starts and when it ends. A write is a number that grows. So a
//! copy is complete if it contains the last number that any replica of the slot has written.

use std::collections::BTreeMap;

use agent::core::ContainerId;
use model::{Assignment, CopyId, CopyProgress, CopyState, Mount, VolumeKey, VolumeOrders, VolumeReport};

use crate::{
    bug::Bug,
    world::{AgentMessage, SimEvent, World},
};

#[derive(Debug, Default)]
pub(crate) struct Volumes {
    /// The last write in each copy, with the node that has it.
    copies: BTreeMap<CopyId, (usize, u64)>,
    /// The last write of each volume.
    written: BTreeMap<VolumeKey, u64>,
    /// The copies that the main process of a replica uses.
    users: BTreeMap<ContainerId, Vec<(VolumeKey, CopyId)>>,
    last: u64,
}

impl Volumes {
    fn write(&mut self, node: usize, key: &VolumeKey, id: CopyId) {
        self.last += 1;
        self.copies.insert(id, (node, self.last));
        self.written.insert(key.clone(), self.last);
    }

    fn is_used(&self, id: CopyId) -> bool {
        self.users.values().flatten().any(|(_, used)| *used == id)
    }
}

impl World {
    /// Checks that a replica starts alone and with all data, and lets it write.
    pub(crate) fn volumes_open(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        if id.container.as_str() != "main" {
            return;
        }
        let (namespace, slot) = (&assignment.service.namespace, assignment.slot);
        let key = |(name, id): (&model::Name, &CopyId)| {
            (VolumeKey { namespace: namespace.clone(), name: name.clone(), slot }, *id)
        };
        let used: Vec<(VolumeKey, CopyId)> = assignment.volumes.iter().map(key).collect();
        for (volume, copy) in &used {
            let writer =
                self.volumes.users.iter().find(|(_, used)| used.iter().any(|(other, _)| other == volume));
            if let Some((writer, _)) = writer {
                let detail = format!("{id} starts with {volume} while {writer} runs");
                self.cx.violate("a volume has one writer", detail);
            }
            let has = self.volumes.copies.get(copy).filter(|(on, _)| *on == node).map(|(_, write)| *write);
            let last = self.volumes.written.get(volume).copied();
            if has != last {
                let detail = format!("{id} on node {node}: copy {copy} of {volume} has {has:?} of {last:?}");
                self.cx.violate("replicas start with all data", detail);
            }
            self.volumes.write(node, volume, *copy);
        }
        if !used.is_empty() {
            self.volumes.users.insert(id.clone(), used);
        }
    }

    /// Lets a process that ends write for the last time.
    pub(crate) fn volumes_close(&mut self, node: usize, id: &ContainerId) {
        for (volume, copy) in self.volumes.users.remove(id).unwrap_or_default() {
            self.volumes.write(node, &volume, copy);
        }
    }

    /// Ends all writers of a host that reboots.
    pub(crate) fn volumes_reboot(&mut self, node: usize) {
        let running: Vec<ContainerId> = self.nodes[node].host.running().map(|(id, _)| id.clone()).collect();
        running.iter().for_each(|id| drop(self.volumes.users.remove(id)));
        if self.cx.has(Bug::UnmountedVolumes) {
            self.volumes.copies.retain(|_, (on, _)| *on != node);
        }
    }

    pub(crate) fn volumes_ordered(&mut self, node: usize, incarnation: u32, orders: VolumeOrders) {
        if let Some(agent) = self.nodes[node].agent_of(incarnation) {
            agent.volume_orders = orders;
            self.cx.after_between(1, 1_500, SimEvent::VolumesDue { node, incarnation });
        }
    }

    /// Executes the latest orders, and reports the result.
    pub(crate) fn volumes_due(&mut self, node: usize, incarnation: u32) {
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        let (orders, session) = (agent.volume_orders.clone(), agent.session);
        let mut report = VolumeReport::default();
        for order in &orders.incoming {
            let is_reachable = self
                .nodes
                .iter()
                .any(|other| other.info.id == order.from.node && other.unreachable_until <= self.cx.now);
            let content = self.volumes.copies.get(&order.from.id).copied().filter(|_| is_reachable);
            let Some((_, write)) = content else { continue };
            if order.is_final && self.volumes.is_used(order.from.id) {
                let detail = format!("copy {} of {}", order.from.id, order.volume);
                self.cx.violate("the last pass begins after the replica has ended", detail);
            }
            let is_complete = order.is_final || self.cx.has(Bug::IncompleteCopy);
            let state = if is_complete { CopyState::Complete } else { CopyState::NearlyComplete };
            if order.is_final && self.cx.has(Bug::IncompleteCopy) {
                // The earlier content stays.
                self.volumes.copies.entry(order.id).or_insert((node, write));
            } else {
                self.volumes.copies.insert(order.id, (node, write));
            }
            let progress = CopyProgress {
                state,
                total_bytes: write,
                copied_bytes: write,
                problem: None,
                has_failed: false,
            };
            report.incoming.insert(order.id, progress);
        }
        for id in orders.unwanted {
            if self.volumes.is_used(id) {
                self.cx.violate("copies in use are not deleted", id.to_string());
            }
            self.volumes.copies.remove(&id);
            report.removed.push(id);
        }
        if !report.incoming.is_empty() {
            self.cx.after_between(500, 3_000, SimEvent::VolumesDue { node, incarnation });
        }
        if let Some(session) = session {
            self.send_to_server(session, AgentMessage::Volumes(report));
        }
    }
}

/// Returns the mount of a service's volume. The rules for read-only ones are the same.
pub(crate) fn mount(service: &model::ServiceKey) -> Mount {
    let read_only = service.name.as_str().ends_with('3');
    Mount::Volume { name: service.name.clone(), target: "/data".to_owned(), read_only, size: None }
}

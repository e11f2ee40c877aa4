//! Filters: exclude the nodes that cannot take a replica, and count the reasons.

use model::Unplaceable;

use crate::{Ineligible, NodeView, Pending};

/// Counts the reasons why nodes were excluded. A node that lacks both cpu and memory counts for both, because more of
/// one would not be enough.
#[derive(Clone, Debug)]
pub struct Filtered {
    counts: Unplaceable,
}

impl Filtered {
    pub fn new(pending: &Pending, nodes: usize) -> Filtered {
        let counts = Unplaceable {
            volumes: pending.volumes.iter().map(|(_, volume)| volume.clone()).collect(),
            nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
            wants_cpu: pending.wants.cpu,
            wants_memory: pending.wants.memory,
            ..Unplaceable::default()
        };
        Filtered { counts }
    }

    /// Whether the node can take the replica.
    pub fn admits(&mut self, pending: &Pending, node: &NodeView) -> bool {
        let counts = &mut self.counts;
        // Permanent reasons come first, then those that may pass by themselves.
        if let Some((key, value)) = pending.rules.lacking(&node.labels) {
            *counts.lacking.entry(format!("{key}={value}")).or_default() += 1;
            return false;
        }
        if !node.open && !pending.may_return {
            counts.cordoned += 1;
            return false;
        }
        if !node.ready {
            counts.not_ready += 1;
            return false;
        }
        if node.level < pending.needs {
            counts.too_old += 1;
            return false;
        }
        match pending.ineligible.get(&node.id) {
            Some(Ineligible::NoImage) => {
                counts.no_image += 1;
                return false;
            }
            Some(Ineligible::Refused { reason }) => {
                *counts.refused.entry(reason.clone()).or_default() += 1;
                return false;
            }
            None => {}
        }
        if node.addresses == 0 {
            counts.no_address += 1;
            return false;
        }
        let (free, wants) = (node.free(), pending.wants_on(node.id));
        counts.most_free_cpu = counts.most_free_cpu.max(free.cpu);
        counts.most_free_memory = counts.most_free_memory.max(free.memory);
        let has_cpu = wants.cpu <= free.cpu;
        let has_memory = wants.memory <= free.memory;
        counts.too_little_cpu += u32::from(!has_cpu);
        counts.too_little_memory += u32::from(!has_memory);
        has_cpu && has_memory
    }

    pub fn explain(self) -> Unplaceable {
        self.counts
    }
}

//! The volumes of a simulated agent. It executes its orders at once, unless a test holds them back.

use model::{
    Assignment, CopyId, CopyProgress, CopyState, HeldCopy, VolumeInventory, VolumeKey, VolumeOrders,
    VolumeReport,
};

#[derive(Debug, Default)]
pub(crate) struct NodeVolumes {
    pub(crate) inventory: VolumeInventory,
    pub(crate) last_pass: LastPass,
    orders: VolumeOrders,
    reported: Option<VolumeReport>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastPass {
    #[default]
    Succeeds,
    Hangs,
    Fails,
}

impl NodeVolumes {
    pub(crate) fn hear(&mut self, orders: VolumeOrders) {
        self.inventory.history.learn(&orders.current);
        (self.orders, self.reported) = (orders, None);
    }

    /// Creates the directories of a replica that do not exist.
    pub(crate) fn prepare(&mut self, assignment: &Assignment) {
        for (name, id) in
            assignment.volumes.iter().filter(|(name, _)| !assignment.template.is_unwritten(name))
        {
            self.directory(assignment.volume_key(name), *id);
        }
    }

    pub(crate) fn directory(&mut self, volume: VolumeKey, id: CopyId) -> &mut HeldCopy {
        let held = self.inventory.copies.entry(volume).or_default();
        if !held.iter().any(|held| held.id == id) {
            held.push(HeldCopy { id, is_partial: false, problem: None });
        }
        held.iter_mut().find(|held| held.id == id).unwrap()
    }

    /// Executes the orders. Returns the report if it differs from the last one.
    pub(crate) fn obey(&mut self) -> Option<VolumeReport> {
        let mut report = VolumeReport { removed: self.orders.unwanted.clone(), ..VolumeReport::default() };
        for order in self.orders.incoming.clone() {
            let is_complete = order.is_final && self.last_pass == LastPass::Succeeds;
            let has_failed = order.is_final && self.last_pass == LastPass::Fails;
            self.directory(order.volume, order.id).is_partial = !is_complete;
            let state = if is_complete { CopyState::Complete } else { CopyState::NearlyComplete };
            let problem = has_failed.then(|| "the disk is full".to_owned());
            report.incoming.insert(
                order.id,
                CopyProgress { state, total_bytes: 1, copied_bytes: 1, problem, has_failed },
            );
        }
        self.inventory.copies.retain(|_, held| {
            held.retain(|held| !report.removed.contains(&held.id));
            !held.is_empty()
        });
        report.inventory = Some(self.inventory.clone());
        let is_unused =
            self.orders.is_empty() && self.inventory == VolumeInventory::default() && self.reported.is_none();
        (!is_unused && self.reported.replace(report.clone()).as_ref() != Some(&report)).then_some(report)
    }
}

//! Scripts start once for each deploy and slot, unless their node is lost and may not have reported the start.

use std::collections::BTreeMap;

use agent_core::ContainerId;
use model::{Assignment, NodeId, ReplicaId, RevisionNumber, Slot};

use crate::{Exemption, plan::script, world::World};

/// The latest starts of the plan's script. Each of its deploys has a revision of its own.
#[derive(Debug, Default)]
pub(crate) struct ScriptStarts(BTreeMap<(RevisionNumber, Slot), (ReplicaId, NodeId)>);

impl World {
    pub(crate) fn check_script_start(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        if assignment.service != script() {
            return;
        }
        let start = (id.replica, self.nodes[node].info.id);
        let Some((earlier, on)) = self.scripts.0.insert((assignment.revision, assignment.slot), start) else {
            return;
        };
        if earlier == id.replica || !self.cx.exempts(Exemption::ScriptOnLostNode, self.losses.includes(on)) {
            self.cx.violate("only deploys start scripts again", format!("{id} starts after {earlier}"));
        }
    }
}

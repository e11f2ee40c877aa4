//! Scripts start once for each deploy and slot, also if their node is lost before it has reported the start.

use std::collections::BTreeMap;

use agent_core::ContainerId;
use model::{Assignment, ReplicaId, RevisionNumber, Slot};

use crate::{plan::script, world::World};

/// The latest starts of the plan's script. Each of its deploys has a revision of its own.
#[derive(Debug, Default)]
pub(crate) struct ScriptStarts(BTreeMap<(RevisionNumber, Slot), ReplicaId>);

impl World {
    pub(crate) fn check_script_start(&mut self, id: &ContainerId, assignment: &Assignment) {
        if assignment.service == script()
            && let Some(earlier) = self.scripts.0.insert((assignment.revision, assignment.slot), id.replica)
        {
            self.cx.violate("only deploys start scripts again", format!("{id} starts after {earlier}"));
        }
    }
}

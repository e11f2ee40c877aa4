//! Replicas with `containerFiles: keep` stay in their slots for a while after the loss of their node, beside a substitute.

use model::{ContainerFiles, Desired, Replica};

use crate::State;

impl State {
    /// Whether the node of such a replica is down, and another replica is to run in its slot on a node that is not.
    pub fn has_substitute(&self, replica: &Replica) -> bool {
        let is_down = |replica: &Replica| Some(self.node(replica.node?)?.down_since.is_some());
        let keeps_files = || {
            self.service(&replica.service)
                .is_some_and(|service| service.spec.container_files == ContainerFiles::Keep)
        };
        let substitutes = |other: &Replica| {
            other.slot == replica.slot
                && other.run.is_none()
                && other.desired == Desired::Running
                && is_down(other) == Some(false)
        };
        is_down(replica) == Some(true)
            && keeps_files()
            && self.replicas_of(&replica.service).any(|other| substitutes(other))
    }
}

//! Services whose replicas replicate each other, such as the members of a database. wharf copies no data for them.

use crate::{Failover, Millis, NodeLoss, ReplicaTemplate, ServiceSpec};

/// The share of a service's data that each of its replicas, the members, has in its own volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// The replicas are independent.
    #[default]
    Off,
    /// Each member has a part of the data, and the others can fill an empty one.
    Partial,
    /// Each member has all the data, so the volumes of the slots are copies of each other.
    Full,
}

impl ServiceSpec {
    /// Whether a template is from the time before the members had a primary. In several slots, each of its replicas would
    /// accept writes to its own data.
    pub fn predates_members(&self, earlier: &ReplicaTemplate) -> bool {
        self.has_members()
            && self.replicas > 1
            && self.template.main.health.primary.is_some()
            && earlier.main.health.primary.is_none()
    }

    /// Returns the spec with one replica, which is no member.
    pub fn without_members(&self) -> ServiceSpec {
        let node_loss = NodeLoss { recover_after: None, ..self.node_loss };
        ServiceSpec { replicas: 1, replication: Replication::Off, node_loss, ..self.clone() }
    }

    /// Returns the time after which the volumes on a node that is down are replaced: those of a member by empty ones, and
    /// others by their last backup. `None`: they wait for the node.
    pub fn recover_after(&self) -> Option<Millis> {
        let stated = self.node_loss.recover_after.or(self.template.failover.map(Failover::beyond_lease));
        stated.or(self.has_members().then_some(NodeLoss::RECOVER_MEMBERS_AFTER))
    }

    /// Whether the replicas of `before` stop being members. They would all write to the volume of the first one, so a
    /// declaration without a number of replicas does not keep theirs.
    pub fn ends_group_of(&self, before: &ServiceSpec) -> bool {
        before.has_members() && !self.has_members()
    }

    /// Whether the replicas replicate each other, so that planned actions take one of them at a time.
    pub fn has_members(&self) -> bool {
        match self.replication {
            Replication::Off => false,
            Replication::Partial | Replication::Full => true,
        }
    }
}

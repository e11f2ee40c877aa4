//! The desired state of replicas. Only the control plane writes it; agents write [`crate::Observed`].

use std::{collections::BTreeMap, fmt, sync::Arc};

use crate::{
    Amount, CopyId, Name, NodeId, ReplicaId, ReportedSpec, RevisionNumber, RunNumber, ServiceKey, Slot,
    Timestamp,
};

/// An attempt to fill one slot of a service at one revision. A replica never moves to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub id: ReplicaId,
    pub service: ServiceKey,
    pub slot: Slot,
    pub revision: RevisionNumber,
    /// `None` until the scheduler has placed the replica.
    pub node: Option<NodeId>,
    pub desired: Desired,
    pub created_at: Timestamp,
    pub placed_at: Option<Timestamp>,
    /// The copies of its volumes, by their names. Set when the replica is placed.
    pub volumes: BTreeMap<Name, CopyId>,
    /// Set together with `Desired::Stopped`, except for attempts.
    pub stop_reason: Option<StopReason>,
    /// The run of which the replica is an attempt. `slot` is then a slot of that run, and not of the service.
    pub run: Option<RunNumber>,
    /// The node on which the slot has to be. The scheduler chooses no other one, and a replica that is elsewhere is
    /// replaced. Global services and rebalancing set it.
    pub target: Option<NodeId>,
    /// The resources of a replica that a restored state has adopted. They override those of `revision`, because the node
    /// can run a template that the state lacks.
    pub reserved: Option<Amount>,
    /// The spec of an adopted replica that is newer than the backup. It overrides that of `revision`.
    pub reported: Option<Arc<ReportedSpec>>,
}

impl Replica {
    /// Whether the replica fills a slot of its service: it is not an attempt, and is not told to stop.
    pub fn fills_slot(&self) -> bool {
        self.run.is_none() && self.desired != Desired::Stopped
    }

    /// Whether autoscaling has removed the replica, and it may still finish its work.
    pub fn is_finishing(&self) -> bool {
        self.stop_reason == Some(StopReason::ScaledDown { by: ScaledBy::Load { may_finish: true } })
    }
}

/// The desired state of a replica. It only moves forward in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Desired {
    /// The node prepares images, sandbox and network, but starts no container until the rollout continues with this
    /// replica.
    Prepared,
    Running,
    /// The replica is removed from all load balancers, then stopped, then removed from the node.
    Stopped,
}

impl Desired {
    /// Returns whether the transition to `next` is allowed.
    pub fn may_become(self, next: Desired) -> bool {
        match (self, next) {
            (Desired::Prepared, Desired::Running | Desired::Stopped)
            | (Desired::Running, Desired::Stopped) => true,
            (Desired::Prepared | Desired::Running | Desired::Stopped, _) => false,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Desired::Prepared => "prepared",
            Desired::Running => "running",
            Desired::Stopped => "stopped",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The service was scaled down.
    ScaledDown { by: ScaledBy },
    /// A replica of another revision fills the slot.
    Replaced { by: RevisionNumber },
    /// The replica failed.
    Failed { reason: String },
    /// The user deleted the service.
    Deleted,
    /// The node is down. If it returns, it stops the replica.
    NodeDown { node: NodeId },
    /// The node is being drained.
    NodeDrained { node: NodeId },
    /// The node does not satisfy the placement rules of the service, or no longer does.
    Misplaced { node: NodeId },
    /// Another replica of the same revision fills the slot.
    Surplus,
    /// The volumes of the slot are being copied, or the slot uses other copies now.
    VolumesCopied,
}

/// The cause of a lower number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScaledBy {
    User,
    /// Autoscaling. While the replica `may_finish`, nothing waits for it, and it has
    /// [`crate::ReplicaTemplate::time_to_finish`].
    Load {
        may_finish: bool,
    },
}

impl StopReason {
    /// Returns the reason in words, with the name of its node instead of the id.
    pub fn describe(&self, node_name: impl Fn(NodeId) -> String) -> String {
        match self {
            StopReason::ScaledDown { .. } => "scaled down".to_owned(),
            StopReason::Replaced { by } => format!("replaced by revision {by}"),
            StopReason::Failed { reason } => format!("failed: {reason}"),
            StopReason::Deleted => "service deleted".to_owned(),
            StopReason::NodeDown { node } => format!("node {} is down", node_name(*node)),
            StopReason::NodeDrained { node } => format!("node {} is drained", node_name(*node)),
            StopReason::Misplaced { node } => {
                format!("node {} does not satisfy the placement rules", node_name(*node))
            }
            StopReason::Surplus => "another replica has its slot".to_owned(),
            StopReason::VolumesCopied => "its volumes are being copied or replaced".to_owned(),
        }
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|node| node.to_string()))
    }
}

//! The scheduler: assigns replicas to nodes by filters and scores, and explains why a replica cannot be placed.
//!
//! [`place`] is pure and deterministic. The order of the nodes does not matter. Pending replicas are placed in their
//! order, and each placement counts for the following ones.
//!
//! Invariants (checked by `tests/placing.rs`):
//! - The requested resources of the replicas placed on a node never exceed its free resources.
//! - A node takes no replicas if it is not ready, is cordoned or drained, lacks a label that the service requires, has
//!   an agent that does not support everything in the replica's template, or is [`Ineligible`] for its revision.
//! - A replica with a volume is placed on the node that has its data. After a failed move, that node may be drained.
//! - If all nodes have enough resources, the replicas of a service differ by at most one between the values of the
//!   label that the service is spread over, and then between nodes.
//! - A replica that fits a ready node is placed. One that does not is explained, and does not delay those after it.
//!
//! Start reading at [`place`]; [`filter`] excludes nodes, [`score`] ranks the others, and [`views`] builds both inputs
//! from the store.

pub mod filter;
mod ineligible;
pub mod score;
pub mod views;

use std::{collections::BTreeMap, sync::Arc};

use model::{
    BoundVolume, Bytes, FeatureLevel, MilliCpu, NodeId, PlacementRules, ReplicaId, RevisionNumber,
    ServiceKey, Unplaceable,
};

use filter::Filtered;
pub use ineligible::Ineligible;
use score::{Score, SpreadCounter};
pub use views::{demand, place_elsewhere, unfit, views};

/// An amount of cpu and memory: requested by a replica, or free on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub cpu: MilliCpu,
    pub memory: Bytes,
}

/// A replica without a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    pub replica: ReplicaId,
    pub service: ServiceKey,
    pub revision: RevisionNumber,
    pub rules: PlacementRules,
    /// The feature level that an agent needs to support everything in the template, and to enforce the network policy.
    pub needs: FeatureLevel,
    pub wants: Amount,
    /// Resources that become free on a node before this replica starts there, because its predecessor stops first.
    pub frees: Vec<(NodeId, Amount)>,
    /// The volumes of the replica that have data, with their nodes. No other node can take the replica.
    pub volumes: Vec<(NodeId, BoundVolume)>,
    /// Whether the node with the data takes the replica even if it is cordoned or drained: [`store::State::may_return_to`].
    pub may_return: bool,
    /// Nodes that cannot run the revision whatever resources they have.
    pub ineligible: Arc<BTreeMap<NodeId, Ineligible>>,
}

/// A node as the scheduler sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    pub id: NodeId,
    /// Whether the agent has a session.
    pub ready: bool,
    /// Whether the node is neither cordoned nor drained.
    pub open: bool,
    /// The feature level of the agent.
    pub level: FeatureLevel,
    pub labels: BTreeMap<String, String>,
    pub capacity: Amount,
    pub allocated: Amount,
    /// The number of replicas on the node, by service and revision.
    pub replicas_of: BTreeMap<ServiceKey, BTreeMap<RevisionNumber, u32>>,
    /// The number of replicas on the node.
    pub replicas: u32,
    /// The number of free addresses in the node's subnet.
    pub addresses: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Placed { replica: ReplicaId, node: NodeId },
    Unplaceable { replica: ReplicaId, reason: Unplaceable },
}

/// Returns a node for each replica that fits one, and the reason for each other replica, in the order of `pending`.
pub fn place(pending: &[Pending], nodes: &[NodeView]) -> Vec<Decision> {
    let mut nodes: Vec<NodeView> = nodes.to_vec();
    nodes.sort_by_key(|node| node.id);
    let mut counter = SpreadCounter::default();
    let mut decisions = Vec::with_capacity(pending.len());
    for replica in pending {
        counter.count_for(replica, &nodes);
        decisions.push(place_one(replica, &mut nodes, &mut counter));
    }
    decisions
}

fn place_one(pending: &Pending, nodes: &mut [NodeView], counter: &mut SpreadCounter) -> Decision {
    let replica = pending.replica;
    let has_data = |node: &&NodeView| pending.volumes.iter().all(|(place, _)| *place == node.id);
    let mut filtered = Filtered::new(pending, nodes.iter().filter(has_data).count());
    let mut best: Option<(Score, usize)> = None;
    for (index, node) in nodes.iter().enumerate().filter(|(_, node)| has_data(node)) {
        if !filtered.admits(pending, node) {
            continue;
        }
        let score = Score::of(pending, node, counter.of_node(index));
        if best.is_none_or(|(least, _)| score < least) {
            best = Some((score, index));
        }
    }
    let Some((_, index)) = best else {
        return Decision::Unplaceable { replica, reason: filtered.explain() };
    };
    let node = &mut nodes[index];
    node.take(pending);
    counter.add(index);
    Decision::Placed { replica, node: node.id }
}

impl NodeView {
    pub fn free(&self) -> Amount {
        self.capacity.less(self.allocated)
    }

    fn take(&mut self, pending: &Pending) {
        self.allocated = self.allocated.plus(pending.wants_on(self.id));
        self.replicas += 1;
        self.addresses = self.addresses.saturating_sub(1);
        let revisions = self.replicas_of.entry(pending.service.clone()).or_default();
        *revisions.entry(pending.revision).or_default() += 1;
    }
}

impl Pending {
    /// Returns the resources that the replica needs on a node beyond those that its predecessor frees there.
    pub fn wants_on(&self, node: NodeId) -> Amount {
        let freed = self.frees.iter().filter(|(on, _)| *on == node);
        freed.fold(self.wants, |wants, (_, amount)| wants.less(*amount))
    }
}

impl Amount {
    pub const NOTHING: Amount = Amount { cpu: MilliCpu(0), memory: Bytes(0) };

    pub fn plus(self, other: Amount) -> Amount {
        Amount {
            cpu: MilliCpu(self.cpu.0.saturating_add(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_add(other.memory.0)),
        }
    }

    /// Subtracts an amount, saturating at 0.
    pub fn less(self, other: Amount) -> Amount {
        Amount {
            cpu: MilliCpu(self.cpu.0.saturating_sub(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_sub(other.memory.0)),
        }
    }

    pub fn at_least(self, other: Amount) -> Amount {
        Amount { cpu: self.cpu.max(other.cpu), memory: self.memory.max(other.memory) }
    }
}

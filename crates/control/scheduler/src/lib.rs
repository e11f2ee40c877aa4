//! The scheduler: assigns replicas to nodes by filters and scores, and explains why a replica cannot be placed.
//!
//! [`place`] is pure and deterministic. The order of the nodes does not matter. Pending replicas are placed in their
//! order unless they have volumes or rules relate their services, and each placement counts for the following
//! ones.
//!
//! Invariants (checked by `tests/basic/placing.rs`):
//! - The requested resources of the replicas placed on a node never exceed its free resources.
//! - A node takes no replicas if it is not ready, is cordoned or drained, lacks a label that the service requires, has
//!   an agent that does not support everything in the replica's template, or is [`Ineligible`] for its revision.
//! - No placement violates `reserved`, `one_per`, `with`, or the `apart_from` of either service.
//! - No two slots with `hostNetwork` on a node declare the same port.
//! - A replica with a target is placed only there.
//! - A replica with a volume is placed on the node that has its data. After a failed move, that node may be drained.
//! - The volumes of a group are created on one node, which suits all their users if any node does (`groups`). So are
//!   those of a project with `failover`.
//! - A node that fetches a backup keeps room for the replicas that wait for it (`reservations`).
//! - A node that lacks disk space takes only replicas that no node with more room can take, or that others follow.
//! - If all nodes have enough resources, the replicas of a service differ by at most one between the values of the
//!   label that the service is spread over, and then between nodes.
//! - A replica that fits a ready node is placed. One that does not is explained, and does not delay those after it.
//!
//! Start reading at [`place`]; [`filter`] excludes nodes, [`score`] ranks the others, and [`views`] builds both inputs
//! from the store. `rules` relates services to each other. [`forecast()`] and [`rebalance()`] use the same filters and
//! scores, through `board`.

mod board;
mod elsewhere;
pub mod filter;
mod forecast;
mod groups;
mod host_ports;
mod ineligible;
mod loss;
mod rebalance;
mod reservations;
mod rules;
pub mod score;
pub mod views;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    BoundVolume, DiskRoom, NodeId, PlacementRules, ReplicaId, RevisionNumber, ServiceKey, Slot, Unplaceable,
};

use board::Board;
pub use elsewhere::{UnfitUser, fits_partly, fits_without_pull, place_elsewhere, unfit};
pub use filter::merge;
pub use forecast::{ChangedService, Unfit, forecast, without_room_to_deploy};
pub use groups::NewGroup;
pub use host_ports::{HeldPorts, HostPorts};
pub use ineligible::{Ineligible, fails_to_pull};
pub use loss::replace_lost;
pub use model::Amount;
pub use rebalance::{Move, MoveStatus, Obstacle, Volumes, rebalance};
pub use reservations::without_room_to_start;
pub use rules::{Eligibility, Related, excluding_reservation, misplaced, one_per};
pub use views::views;

/// A replica without a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    pub replica: ReplicaId,
    pub service: ServiceKey,
    pub revision: RevisionNumber,
    pub slot: Slot,
    /// The only node that may take the replica.
    pub target: Option<NodeId>,
    /// Whether the replica counts for `spread` and `one_per`, and obeys them. A command that runs beside a service,
    /// such as `preDeploy`, does not.
    pub is_counted: bool,
    pub rules: PlacementRules,
    /// Replaces `with` and `apart_from` of the rules.
    pub related: Arc<Related>,
    pub wants: Amount,
    /// The ports of the node on which the replica listens, if it `is_counted`.
    pub host_ports: Vec<HostPorts>,
    /// Resources that become free on a node before this replica starts there, because its predecessor stops first.
    pub frees: Vec<(NodeId, Amount)>,
    /// The volumes of the replica that have data, with their nodes. No other node can take the replica.
    pub volumes: Vec<(NodeId, BoundVolume)>,
    /// The group of the replica's shared volumes, if none of its volumes has data.
    pub new_group: Option<Arc<NewGroup>>,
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
    pub disk: DiskRoom,
    pub labels: BTreeMap<String, String>,
    pub capacity: Amount,
    pub allocated: Amount,
    /// The number of replicas on the node, by service and revision.
    pub replicas_of: BTreeMap<ServiceKey, BTreeMap<RevisionNumber, u32>>,
    /// The slots that run on the node or have their volumes there. Only for services whose slots exclude others.
    pub claims: BTreeMap<ServiceKey, BTreeSet<Slot>>,
    /// The number of replicas on the node.
    pub replicas: u32,
    /// The number of free addresses in the node's subnet.
    pub addresses: u32,
    pub host_ports: Vec<HeldPorts>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Placed { replica: ReplicaId, node: NodeId },
    Unplaceable { replica: ReplicaId, reason: Unplaceable },
}

/// Returns a node for each replica that fits one, and the reason for each other replica, in the order of `pending`.
pub fn place(pending: &[Pending], nodes: &[NodeView]) -> Vec<Decision> {
    Board::new(nodes.to_vec()).place_all(pending)
}

impl NodeView {
    pub fn free(&self) -> Amount {
        self.capacity.less(self.allocated)
    }

    fn has_replica_of(&self, service: &ServiceKey) -> bool {
        self.replicas_of.get(service).is_some_and(|revisions| revisions.values().any(|count| *count > 0))
    }

    /// Whether the node has a replica that needs the service of a pending replica beside it.
    fn has_follower(&self, pending: &Pending) -> bool {
        pending.related.followers.iter().any(|follower| self.has_replica_of(follower))
    }

    fn count(&mut self, service: &ServiceKey, revision: RevisionNumber) {
        self.replicas += 1;
        *self.replicas_of.entry(service.clone()).or_default().entry(revision).or_default() += 1;
    }

    fn claim(&mut self, service: &ServiceKey, slot: Slot) {
        self.claims.entry(service.clone()).or_default().insert(slot);
    }
}

impl Pending {
    /// Returns a replica without any requirements.
    pub fn new(replica: ReplicaId, service: ServiceKey, revision: RevisionNumber, slot: Slot) -> Pending {
        Pending {
            replica,
            service,
            revision,
            slot,
            target: None,
            is_counted: true,
            rules: PlacementRules::default(),
            related: Arc::default(),
            wants: Amount::NOTHING,
            host_ports: Vec::new(),
            frees: Vec::new(),
            volumes: Vec::new(),
            new_group: None,
            may_return: false,
            ineligible: Arc::default(),
        }
    }

    /// Returns the resources that the replica needs on a node beyond those that its predecessor frees there.
    pub fn wants_on(&self, node: NodeId) -> Amount {
        self.wants.beyond(&self.frees, node)
    }
}

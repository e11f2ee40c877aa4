//! Lost nodes. A server must not declare a node down before the configured time without contact, and the replicas on it
//! must not be replaced before the time that their service specifies. Both times are measured by the simulation's
//! clock, regardless of the hosts' clocks.
//!
//! If a user changes the waiting time after the loss, it is measured by the cluster time. That time may have jumped in
//! between, so this case is not checked.
//!
//! [`super::convergence`] checks that replicas are replaced eventually.

use std::collections::{BTreeMap, BTreeSet};

use model::{Desired, Millis, NodeId, Replica, ReplicaId, Service, ServiceKey, StopReason};
use store::{Command, NodeChange, State, Step};

use super::timing::SLACK;
use crate::world::World;

/// The waiting time of each service when a node was last declared down.
#[derive(Debug, Default)]
pub(crate) struct NodeLosses(BTreeMap<NodeId, BTreeMap<ServiceKey, Millis>>);

impl World {
    /// Checks a command that `decider` proposed, when it is logged for the first time.
    pub(crate) fn check_node_loss(&mut self, decider: usize, before: &State, command: &Command) {
        match command {
            Command::Node { node, change: NodeChange::Down { .. }, .. } => {
                self.check_node_lost(decider, before, *node);
                let waits = before.services().map(|one| (one.key.clone(), one.spec.node_loss.replace_after));
                self.losses.0.insert(*node, waits.collect());
            }
            Command::Progress { service, steps, .. } => {
                if let Some(service) = before.service(service) {
                    self.check_replaced(before, service, steps);
                }
            }
            _ => {}
        }
    }

    fn check_node_lost(&mut self, decider: usize, before: &State, node: NodeId) {
        let server = &self.servers[decider];
        let began = server.heard_at(node).max(server.leads_since);
        let lost_after = before.settings().node_lost_after;
        if self.cx.now.since(began) + SLACK < lost_after {
            let detail =
                format!("server {decider} declares node {} down after {}", node.0, self.cx.now.since(began));
            self.cx.violate("nodes are not declared down too early", detail);
        }
    }

    fn check_replaced(&mut self, before: &State, service: &Service, steps: &[Step]) {
        let stopped: BTreeSet<ReplicaId> = steps.iter().filter_map(stops_for_itself).collect();
        let here = || before.replicas_of(&service.key).filter(|one| one.run.is_none());
        for step in steps {
            let replaced: Vec<&Replica> = match step {
                Step::Create { slot, revision, .. } => here()
                    .filter(|one| one.slot == *slot && one.revision == *revision)
                    .filter(|one| one.desired != Desired::Stopped && !stopped.contains(&one.id))
                    .map(|one| &**one)
                    .collect(),
                Step::Stop { id, reason: StopReason::NodeDown { .. } } => {
                    here().filter(|one| one.id == *id).map(|one| &**one).collect()
                }
                _ => continue,
            };
            if let Some(early) = replaced.into_iter().find(|one| self.is_waited_for(before, service, one)) {
                let detail = format!("{} of {}", early.id, service.key);
                self.cx.violate("replicas on lost nodes are not replaced too early", detail);
            }
        }
    }

    /// Whether the replica's node is down and its service still waits for the node.
    fn is_waited_for(&self, before: &State, service: &Service, replica: &Replica) -> bool {
        let Some(node) = replica.node else { return false };
        let down_since = before.node(node).and_then(|node| node.down_since);
        let given_up = down_since.and_then(|since| self.timing.decided_at(since));
        let waited = self.losses.0.get(&node).and_then(|waits| waits.get(&service.key)).copied();
        let waits = service.spec.node_loss.replace_after.min(waited.unwrap_or_default());
        given_up.is_some_and(|at| at + waits > self.cx.now + SLACK)
    }
}

/// Returns the replica that a step stops for another reason than the loss of its node.
fn stops_for_itself(step: &Step) -> Option<ReplicaId> {
    match step {
        Step::Stop { id, reason } if !matches!(reason, StopReason::NodeDown { .. }) => Some(*id),
        _ => None,
    }
}

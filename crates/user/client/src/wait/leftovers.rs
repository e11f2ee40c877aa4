//! Replicas that a service no longer needs, but that may still run or get requests.

use model::{Desired, Mode, NodeReadiness, Observed, Phase, WaitingOn};

use crate::status::{NodeView, ReplicaView, ServiceView};

/// Returns the replicas in slots beyond the desired number, until their node reports that nothing of them is left.
///
/// Replicas on nodes that are down count as lost and are omitted. An exception are services that are scaled to 0: users
/// do that before they change files or databases that a remaining process could still use.
pub fn surplus<'a>(found: &'a ServiceView, nodes: &[NodeView]) -> Vec<&'a ReplicaView> {
    let (wanted, is_global) = (found.wanted, found.service.spec.mode == Mode::Global);
    let is_lost = |view: &&ReplicaView| {
        let node = nodes.iter().find(|node| Some(node.node.info.id) == view.replica.node);
        (wanted > 0 || is_global) && node.is_some_and(|node| node.readiness == NodeReadiness::Down)
    };
    // The slots of a global service have gaps.
    let is_unwanted = |view: &ReplicaView| match is_global {
        true => view.replica.desired == Desired::Stopped,
        false => view.replica.slot.get() > wanted,
    };
    let is_surplus = |view: &&ReplicaView| is_unwanted(view) && may_run(view) && !view.replica.is_finishing();
    found.replicas.iter().filter(is_surplus).filter(|view| !is_lost(view)).collect()
}

/// Returns the replicas of earlier revisions that still get requests. They stop after the last new replica is
/// available. Replicas on nodes without heartbeats are omitted, and those on nodes that a global service leaves out.
pub fn outdated<'a>(found: &'a ServiceView, nodes: &[NodeView]) -> Vec<&'a ReplicaView> {
    let is_heard = |view: &ReplicaView| {
        let node = nodes.iter().find(|node| Some(node.node.info.id) == view.replica.node);
        node.is_some_and(|node| node.readiness == NodeReadiness::Ready)
    };
    let serves = |view: &ReplicaView| view.observed.as_ref().is_some_and(|seen| seen.phase == Phase::Running);
    let is_left_out = |view: &ReplicaView| {
        let names_node = |on: &WaitingOn| matches!(on, WaitingOn::SkippedNode { node, .. } if Some(node) == view.node.as_ref());
        found.waiting_on.iter().any(|waiting| names_node(&waiting.on))
    };
    let is_outdated =
        |view: &&ReplicaView| view.replica.revision != found.service.revision && !is_left_out(view);
    found.replicas.iter().filter(is_outdated).filter(|view| serves(view) && is_heard(view)).collect()
}

/// Replicas in an unknown state may run.
fn may_run(view: &ReplicaView) -> bool {
    view.replica.node.is_some() && !view.observed.as_ref().is_some_and(Observed::has_ended)
}

//! Forecasts where the replicas of a node would go if it were lost.

use std::collections::BTreeMap;

use model::{Mode, NodeId, Timestamp, UnreachableReason};
use store::{Observations, State};

use crate::{
    Decision, Pending,
    board::Board,
    views::{Inputs, Occupants, bound_volumes},
};

/// Returns a decision for each slot of a replicated service on a node, which names the replica that is lost. They share
/// the room of the other nodes, and cannot get images from the lost one.
pub fn replace_lost(state: &State, observed: &Observations, node: NodeId) -> Vec<Decision> {
    let lost = state.replicas_on(node).filter(|replica| replica.fills_slot());
    let slots: BTreeMap<_, _> = lost.map(|replica| ((&replica.service, replica.slot), replica.id)).collect();
    let mut observed = observed.clone();
    observed.set_unreachable(node, Timestamp::default(), UnreachableReason::HeartbeatsMissed);
    let inputs = Inputs::new(state, &observed, Occupants::Lasting);
    let successors = slots.into_iter().filter_map(|((key, slot), replica)| {
        let service = state.service(key).filter(|service| service.spec.mode == Mode::Replicated)?;
        let volumes = bound_volumes(state, key, slot, state.target_template(service));
        Some(Pending { replica, slot, volumes, ..inputs.next_replica(service)? })
    });
    Board::new(inputs.node_views()).place_all(&Vec::from_iter(successors))
}

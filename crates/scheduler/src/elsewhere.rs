//! Finds and checks nodes for a slot whose volumes are to move.

use std::collections::BTreeSet;

use model::{NodeId, ServiceKey, Slot, Unplaceable};
use store::{Observations, State};

use crate::{
    Decision, Pending,
    board::Board,
    rules::serving,
    views::{Inputs, Occupants},
};

/// Chooses a node for the replica of a slot, as if its volumes had no data, but none of `except`. `None` if the service
/// does not exist.
pub fn place_elsewhere(
    state: &State,
    observed: &Observations,
    key: &ServiceKey,
    slot: Slot,
    except: &BTreeSet<NodeId>,
) -> Option<Decision> {
    let inputs = Inputs::new(state, observed, Occupants::All);
    let pending = Pending { slot, volumes: Vec::new(), ..inputs.next_replica(state.service(key)?)? };
    Some(Board::new(inputs.node_views()).place(&pending, |node| !except.contains(&node.id)))
}

/// Returns the reason why a node could not take the replica of a slot if the node had its data. `None` if it could, or
/// has a replica of the slot already.
pub fn unfit(
    state: &State,
    observed: &Observations,
    key: &ServiceKey,
    slot: Slot,
    node: NodeId,
) -> Option<Unplaceable> {
    if serving(state, key).any(|(replica, on)| replica.slot == slot && on == node) {
        return None;
    }
    let others = state.nodes().map(|other| other.info.id).filter(|other| *other != node).collect();
    match place_elsewhere(state, observed, key, slot, &others)? {
        Decision::Placed { .. } => None,
        Decision::Unplaceable { reason, .. } => Some(reason),
    }
}

//! The nodes from which other nodes can copy an image.

use std::net::Ipv4Addr;

use model::{Digest, FeatureLevel, NodeId};

use crate::{NodeReport, NodeStatus, Observations, State};

/// Returns the address at which other nodes copy images from this one. `None` if the node cannot take part in copying.
pub fn image_copy_address(state: &State, node: NodeId, report: &NodeReport) -> Option<Ipv4Addr> {
    let address = state.node(node)?.info.address;
    // Other hosts cannot reach a node that registered a loopback address.
    (report.level >= FeatureLevel::IMAGE_COPIES && !address.is_loopback()).then_some(address)
}

/// Iterates over the ready nodes that can provide an image, with their addresses.
pub fn image_sources<'a>(
    state: &'a State,
    observed: &'a Observations,
    image: &'a Digest,
) -> impl Iterator<Item = (NodeId, Ipv4Addr)> + 'a {
    observed.nodes().filter_map(move |(node, report)| {
        let can_provide = report.can_provide(image) && report.status == NodeStatus::Ready;
        Some((*node, image_copy_address(state, *node, report).filter(|_| can_provide)?))
    })
}

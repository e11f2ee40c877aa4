//! Finds the nodes that serve clients worse than others, so that they fail the health checks of load balancers.
//!
//! A node lacks a service if it reaches none of its ready replicas. It is impaired if another node with a proxy lacks
//! only a part of what it lacks. So a fault that all nodes share impairs none, and at least one is never impaired.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{DirectoryEntry, ListedProxies, NodeId, ServiceKey};
use store::{Observations, State};

pub(crate) fn impaired_nodes(
    state: &State,
    observed: &Observations,
    listings: &BTreeMap<NodeId, Arc<DirectoryEntry>>,
    proxies: &ListedProxies,
) -> BTreeSet<NodeId> {
    if state.routed_services().next().is_none() {
        return BTreeSet::new();
    }
    // Nodes without a session do not count, because the others report the loss of a host at different times.
    let connected = || listings.iter().filter(|(node, _)| observed.is_ready(**node));
    let serving = connected().map(|(node, _)| *node);
    let serving = serving.filter(|node| !proxies.except.contains(node) && !proxies.leaving.contains(node));
    let unreachable =
        serving.filter_map(|node| Some((node, observed.symptoms(node)?.unreachable.as_slice())));
    let unreachable = BTreeMap::from_iter(unreachable);
    if !unreachable.values().copied().flatten().any(|node| observed.is_ready(*node)) {
        return BTreeSet::new();
    }
    let mut places: BTreeMap<&ServiceKey, Vec<NodeId>> = BTreeMap::new();
    for (node, listing) in connected() {
        for replica in listing.replicas.iter().filter(|replica| replica.is_ready) {
            places.entry(&replica.service).or_default().push(*node);
        }
    }
    worse_than_another(&unreachable, &Vec::from_iter(places.into_values()))
}

/// `places` has the nodes with the ready replicas of each service.
fn worse_than_another(unreachable: &BTreeMap<NodeId, &[NodeId]>, places: &[Vec<NodeId>]) -> BTreeSet<NodeId> {
    let lacking = |unreachable: &[NodeId]| -> BTreeSet<usize> {
        (0..places.len())
            .filter(|service| places[*service].iter().all(|at| unreachable.contains(at)))
            .collect()
    };
    let all = Vec::from_iter(unreachable.iter().map(|(node, unreachable)| (*node, lacking(unreachable))));
    let is_worse = |own: &BTreeSet<usize>| all.iter().any(|(_, other)| other != own && other.is_subset(own));
    all.iter().filter(|(_, own)| is_worse(own)).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `unreachable` has an entry for each of the nodes 1 to 3.
    #[track_caller]
    fn check(unreachable: [&[u64]; 3], places: &[&[u64]], expected: &[u64]) {
        let nodes = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(NodeId));
        let unreachable = unreachable.map(nodes);
        let by_node = (1..).map(NodeId).zip(unreachable.iter().map(Vec::as_slice)).collect();
        let places = Vec::from_iter(places.iter().map(|ids| nodes(ids)));
        assert_eq!(Vec::from_iter(worse_than_another(&by_node, &places)), nodes(expected));
    }

    #[test]
    fn a_node_that_misses_a_service_which_others_reach_is_impaired() {
        check([&[2], &[1], &[]], &[&[1, 2, 3], &[2]], &[1]);
        check([&[2, 3], &[1, 3], &[1, 2]], &[&[1, 2, 3], &[2]], &[1, 3]);
    }

    #[test]
    fn faults_that_cost_no_service_or_leave_no_better_node_impair_none() {
        check([&[2], &[1], &[]], &[&[1, 2, 3], &[2, 3]], &[]);
        check([&[2, 3], &[1, 3], &[1, 2]], &[&[1], &[2], &[3]], &[]);
    }
}

//! Decides whether this node serves clients worse than the others, so that it fails the health checks of balancers.
//!
//! The evidence are pings and not requests, so a node recovers without traffic. A node that misses no service always
//! passes. Otherwise the leader compares it with the others (`manager/src/impaired.rs`). Without a leader, it cannot tell
//! lost hosts from its own isolation, and assumes isolation only if more hosts are silent than remain.

use std::collections::BTreeSet;

use agent_core::ServiceEndpoints;
use model::{Directory, NodeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Connected,
    Unreachable,
}

pub(super) fn is_cut_off<'a>(
    node: NodeId,
    mut services: impl Iterator<Item = &'a ServiceEndpoints>,
    directory: &Directory,
    unreachable: &BTreeSet<NodeId>,
    leader: Leader,
) -> bool {
    let proxies = directory.proxies();
    let others =
        directory.nodes().iter().filter(|(other, _)| **other != node && !proxies.down.contains(other));
    let (silent, answering): (Vec<_>, Vec<_>) = others.partition(|(other, _)| unreachable.contains(other));
    let others_are_better = match leader {
        Leader::Connected => proxies.impaired.contains(&node) && !silent.is_empty(),
        Leader::Unreachable => silent.len() > answering.len() + 1,
    };
    let is_silent = |address| silent.iter().any(|(_, it)| it.subnet.is_some_and(|net| net.contains(address)));
    // Any service can be a dependency of a route. One with routes also counts if its replicas here had to stop.
    let is_missed = |service: &ServiceEndpoints| {
        (!service.revisions.is_empty() || !service.listed.routes.is_empty())
            && service.revisions.keys().copied().all(is_silent)
    };
    others_are_better && services.any(is_missed)
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use model::{DirectoryEntry, ListedProxies, Name, RevisionNumber};

    use super::*;

    /// Asks node 1 of three. A single service has its replicas on the nodes `places`.
    fn fails(places: &[u8], unreachable: &[u64], leader: Leader, proxies: ListedProxies) -> bool {
        let entry = |number: u64| DirectoryEntry {
            name: Name::new("host").unwrap(),
            address: Ipv4Addr::LOCALHOST,
            other_addresses: BTreeSet::new(),
            subnet: Some(format!("10.64.{number}.0/24").parse().unwrap()),
            endpoints: None,
            replicas: BTreeSet::new(),
            callers: None,
            encryption: Default::default(),
        };
        let nodes = [2, 3].map(|number| (NodeId(number), Arc::new(entry(number)))).into();
        let directory = Directory::restored(nodes, Default::default(), Arc::new(proxies));
        let revisions = places.iter().map(|at| (Ipv4Addr::new(10, 64, *at, 2), RevisionNumber(1))).collect();
        let service = ServiceEndpoints { revisions, ..ServiceEndpoints::default() };
        let unreachable = unreachable.iter().copied().map(NodeId).collect();
        is_cut_off(NodeId(1), [&service].into_iter(), &directory, &unreachable, leader)
    }

    #[test]
    fn without_a_leader_only_a_minority_that_misses_a_service_fails() {
        let fails = |places, unreachable, proxies| fails(places, unreachable, Leader::Unreachable, proxies);
        let usual = ListedProxies::default;
        assert!(fails(&[2], &[2, 3], usual()));
        assert!(!fails(&[1, 2], &[2, 3], usual()), "it has a replica of its own");
        assert!(!fails(&[2], &[], usual()), "only the servers are down");
        assert!(!fails(&[2], &[2], usual()), "the host of the only replica is lost");
        let one_down = ListedProxies { down: [NodeId(3)].into(), ..usual() };
        assert!(!fails(&[2], &[2, 3], one_down), "one of two hosts is lost");
    }

    #[test]
    fn the_verdict_of_the_leader_holds_until_the_service_is_reached_again() {
        let impaired = || ListedProxies { impaired: [NodeId(1)].into(), ..ListedProxies::default() };
        assert!(fails(&[2], &[2], Leader::Connected, impaired()));
        assert!(!fails(&[2], &[3], Leader::Connected, impaired()));
        assert!(!fails(&[2], &[2, 3], Leader::Connected, ListedProxies::default()), "others are no better");
    }
}

//! Decides whether this node serves clients worse than the others, so that it fails the health checks of balancers.
//!
//! The evidence are pings and not requests, so a node recovers without traffic. A node that misses no service always
//! passes. Otherwise the leader compares it with the others (`manager/src/sessions/directory/impaired.rs`). Without a
//! leader, it cannot tell lost hosts from its own isolation. It assumes isolation if more hosts are silent than remain.
//! If both numbers are equal, it fails only if each of its sites misses a service, because it may be the last host of the
//! others.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use agent_core::ServiceEndpoints;
use model::{Directory, NodeId, ServiceKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Connected,
    Unreachable,
}

pub(super) fn is_cut_off(
    node: NodeId,
    services: &BTreeMap<ServiceKey, ServiceEndpoints>,
    directory: &Directory,
    unreachable: &BTreeSet<NodeId>,
    leader: Leader,
) -> bool {
    let proxies = directory.proxies();
    let others =
        directory.nodes().iter().filter(|(other, _)| **other != node && !proxies.down.contains(other));
    let (silent, answering): (Vec<_>, Vec<_>) = others.partition(|(other, _)| unreachable.contains(other));
    let is_silent = |address| silent.iter().any(|(_, it)| it.subnet.is_some_and(|net| net.contains(address)));
    // Any service can be a dependency of a route. One with routes also counts if its replicas here had to stop.
    let is_missed = |service: &ServiceEndpoints| {
        (!service.revisions.is_empty() || !service.listed.routes.is_empty() || service.listed.needs_primary)
            && service.revisions.keys().copied().all(is_silent)
    };
    let namespaces = |has: &dyn Fn(&ServiceEndpoints) -> bool| {
        BTreeSet::from_iter(services.iter().filter(|(_, it)| has(it)).map(|(key, _)| &key.namespace))
    };
    let incomplete = namespaces(&is_missed);
    let others_are_better = match (leader, silent.len().cmp(&(answering.len() + 1))) {
        (Leader::Connected, _) => proxies.impaired.contains(&node) && !silent.is_empty(),
        (Leader::Unreachable, Ordering::Greater) => true,
        (Leader::Unreachable, Ordering::Equal) => {
            namespaces(&|service| !service.listed.routes.is_empty()).is_subset(&incomplete)
        }
        (Leader::Unreachable, Ordering::Less) => false,
    };
    others_are_better && !incomplete.is_empty()
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use model::{DirectoryEntry, ListedProxies, ListedService, Name, RevisionNumber};

    use super::*;
    use crate::proxy::contents::tests::route;

    /// Asks node 1 of three. A single service has its replicas on the nodes `places`.
    fn fails(places: &[u8], unreachable: &[u64], leader: Leader, proxies: ListedProxies) -> bool {
        fails_with_sites(&[places], unreachable, leader, proxies)
    }

    /// Each site is a namespace with one service.
    fn fails_with_sites(
        sites: &[&[u8]],
        unreachable: &[u64],
        leader: Leader,
        proxies: ListedProxies,
    ) -> bool {
        let entry = |number: u64| DirectoryEntry {
            name: Name::new("host").unwrap(),
            address: Ipv4Addr::LOCALHOST,
            kept: Default::default(),
            other_addresses: BTreeSet::new(),
            subnet: Some(format!("10.64.{number}.0/24").parse().unwrap()),
            endpoints: None,
            replicas: BTreeSet::new(),
            callers: None,
            encryption: Default::default(),
        };
        let nodes = [2, 3].map(|number| (NodeId(number), Arc::new(entry(number)))).into();
        let directory = Directory::restored(nodes, Default::default(), Arc::new(proxies));
        let services = sites.iter().enumerate().map(|(number, places)| {
            let key = ServiceKey {
                namespace: Name::new(&format!("site{number}")).unwrap(),
                name: Name::new("web").unwrap(),
            };
            let revisions =
                places.iter().map(|at| (Ipv4Addr::new(10, 64, *at, 2), RevisionNumber(1))).collect();
            let listed =
                Arc::new(ListedService { routes: vec![route("shop.test")], ..ListedService::default() });
            (key, ServiceEndpoints { revisions, listed, ..ServiceEndpoints::default() })
        });
        let unreachable = unreachable.iter().copied().map(NodeId).collect();
        is_cut_off(NodeId(1), &services.collect(), &directory, &unreachable, leader)
    }

    #[test]
    fn without_a_leader_a_minority_that_misses_a_service_fails() {
        let fails = |places, unreachable, proxies| fails(places, unreachable, Leader::Unreachable, proxies);
        let usual = ListedProxies::default;
        assert!(fails(&[2], &[2, 3], usual()));
        assert!(!fails(&[1, 2], &[2, 3], usual()), "it has a replica of its own");
        assert!(!fails(&[2], &[], usual()), "only the servers are down");
        assert!(!fails(&[2], &[2], usual()), "the host of the only replica is lost");
    }

    #[test]
    fn one_of_two_hosts_without_a_leader_fails_unless_a_site_still_works() {
        let one_down = || ListedProxies { down: [NodeId(3)].into(), ..ListedProxies::default() };
        assert!(fails_with_sites(&[&[2]], &[2, 3], Leader::Unreachable, one_down()));
        assert!(!fails_with_sites(&[&[2], &[1]], &[2, 3], Leader::Unreachable, one_down()));
    }

    #[test]
    fn the_verdict_of_the_leader_holds_until_the_service_is_reached_again() {
        let impaired = || ListedProxies { impaired: [NodeId(1)].into(), ..ListedProxies::default() };
        assert!(fails(&[2], &[2], Leader::Connected, impaired()));
        assert!(!fails(&[2], &[3], Leader::Connected, impaired()));
        assert!(!fails(&[2], &[2, 3], Leader::Connected, ListedProxies::default()), "others are no better");
    }
}

//! Scores: rank the nodes that can take a replica.

use std::collections::BTreeMap;

use model::{DiskRoom, NodeId, RevisionNumber, ServiceKey};

use crate::{Amount, NodeView, Pending};

/// The cost of placing a replica on a node. The lowest score wins; fields are compared in the order of their
/// declaration.
///
/// Replicas of the same revision count before those of the same service. So a rollout, during which outdated replicas
/// still run, ends as evenly spread as it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// `false` if replicas on the node follow the service (`with`), and would have to move without this replica.
    pub is_dispensable: bool,
    pub disk: DiskRoom,
    /// Similar replicas on all nodes with the same value of the label that the service is spread over.
    pub in_domain: SimilarReplicas,
    /// The first part of `on_node`.
    pub of_revision: u32,
    /// `false` if the replica would see the first write of a replica on the node, and so need no replacement for it.
    pub is_apart_from_files: bool,
    pub on_node: SimilarReplicas,
    /// The replicas on the node, for a replica that reserves nothing: its placement does not change the fullness, so
    /// all such replicas would choose the same node. 0 for others.
    pub crowding: u32,
    /// The higher of cpu and memory usage after the placement, in thousandths of the node's capacity.
    pub fullness_permille: u64,
    pub replicas: u32,
    pub node: NodeId,
}

impl Score {
    pub fn of(pending: &Pending, node: &NodeView, similar: SpreadCounts) -> Score {
        let then = node.allocated.plus(pending.wants_on(node.id));
        Score {
            is_dispensable: similar.on_node.revision > 0 || !node.has_follower(pending),
            disk: node.disk,
            in_domain: similar.in_domain,
            of_revision: similar.on_node.revision,
            is_apart_from_files: !pending.related.sharing.iter().any(|service| node.has_replica_of(service)),
            on_node: similar.on_node,
            crowding: if pending.wants == Amount::NOTHING { node.replicas } else { 0 },
            fullness_permille: fullness_permille(then, node.capacity),
            replicas: node.replicas,
            node: node.id,
        }
    }
}

/// Returns the higher of cpu and memory usage, in thousandths of the capacity.
pub(crate) fn fullness_permille(used: Amount, capacity: Amount) -> u64 {
    permille(used.cpu.0, capacity.cpu.0).max(permille(used.memory.0, capacity.memory.0))
}

/// Without any capacity, a node counts as full if anything is used, and as empty otherwise.
fn permille(used: u64, capacity: u64) -> u64 {
    match capacity {
        0 => u64::from(used > 0) * 1_000,
        capacity => used.saturating_mul(1_000) / capacity,
    }
}

/// The number of replicas of the same revision, and of the same service, as the one to place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SimilarReplicas {
    pub revision: u32,
    pub service: u32,
}

/// The similar replicas on one node, and on all nodes of its domain: those with the same value of the spread label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpreadCounts {
    pub in_domain: SimilarReplicas,
    pub on_node: SimilarReplicas,
}

/// Counts similar replicas on every node, once for each run of pending replicas of the same revision. Counting them
/// for each replica would take most of the time of a placement.
#[derive(Debug, Default)]
pub struct SpreadCounter {
    counted_for: Option<(ServiceKey, RevisionNumber)>,
    on_node: Vec<SimilarReplicas>,
    /// The domain of each node; empty if the service is not spread over a label.
    domain_of: Vec<usize>,
    in_domain: Vec<SimilarReplicas>,
}

impl SpreadCounter {
    pub fn count_for(&mut self, pending: &Pending, nodes: &[NodeView]) {
        let is_counted = self
            .counted_for
            .as_ref()
            .is_some_and(|(service, revision)| *service == pending.service && *revision == pending.revision);
        if is_counted {
            return;
        }
        self.on_node.clear();
        self.on_node.extend(nodes.iter().map(|node| {
            let revisions = node.replicas_of.get(&pending.service);
            let count = |revision| revisions.and_then(|of| of.get(revision)).copied().unwrap_or(0);
            SimilarReplicas {
                revision: count(&pending.revision),
                service: revisions.map_or(0, |of| of.values().sum()),
            }
        }));
        self.count_domains(pending, nodes);
        self.counted_for = Some((pending.service.clone(), pending.revision));
    }

    fn count_domains(&mut self, pending: &Pending, nodes: &[NodeView]) {
        self.domain_of.clear();
        self.in_domain.clear();
        let Some(label) = &pending.rules.spread else { return };
        let mut known: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for (node, similar) in nodes.iter().zip(&self.on_node) {
            let next = known.len();
            let domain = *known.entry(node.labels.get(label).map(String::as_str)).or_insert(next);
            self.domain_of.push(domain);
            if domain == self.in_domain.len() {
                self.in_domain.push(SimilarReplicas::default());
            }
            self.in_domain[domain].revision += similar.revision;
            self.in_domain[domain].service += similar.service;
        }
    }

    /// Returns the counts of the node at an index of the slice that was counted.
    pub fn of_node(&self, node_index: usize) -> SpreadCounts {
        let domain = self.domain_of.get(node_index);
        let in_domain = domain.map(|domain| self.in_domain[*domain]).unwrap_or_default();
        SpreadCounts { in_domain, on_node: self.on_node[node_index] }
    }

    /// Counts a new placement on a node.
    pub fn add(&mut self, node_index: usize) {
        self.on_node[node_index].add();
        if let Some(domain) = self.domain_of.get(node_index) {
            self.in_domain[*domain].add();
        }
    }
}

impl SimilarReplicas {
    fn add(&mut self) {
        self.revision += 1;
        self.service += 1;
    }
}

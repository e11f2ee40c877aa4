//! The nodes during a series of decisions. Each placement counts for the following ones.
//!
//! Real placements, forecasts and rebalancing all choose their nodes here, so they agree.

use std::collections::BTreeMap;

use model::{BoundVolume, Node, NodeId, RevisionNumber, ServiceKey, Unplaceable, VolumeKey};

use crate::{
    Decision, NodeView, Pending,
    filter::Filtered,
    groups::Drawbacks,
    score::{Score, SpreadCounter, SpreadCounts},
};

pub(crate) struct Board {
    /// Sorted by id.
    nodes: Vec<NodeView>,
    counter: SpreadCounter,
    /// The nodes on which these decisions have created groups of volumes.
    groups: BTreeMap<VolumeKey, NodeId>,
}

impl Board {
    pub(crate) fn new(mut nodes: Vec<NodeView>) -> Board {
        nodes.sort_by_key(|node| node.id);
        Board { nodes, counter: SpreadCounter::default(), groups: BTreeMap::new() }
    }

    pub(crate) fn nodes(&self) -> &[NodeView] {
        &self.nodes
    }

    fn index(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |view| view.id).ok()
    }

    pub(crate) fn node(&self, node: NodeId) -> Option<&NodeView> {
        self.index(node).map(|index| &self.nodes[index])
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> Option<&mut NodeView> {
        self.index(node).map(|index| &mut self.nodes[index])
    }

    /// Places replicas. The decisions are in the order of `pending`.
    ///
    /// Services that avoid each other take turns, so that none of them occupies all nodes first. Replicas that follow
    /// another service are last, and are tried again as long as others of them find nodes. Replicas whose volumes have a
    /// node are first, because no other one can take them. The users of new shared volumes are next: all of them need room
    /// on one node.
    pub(crate) fn place_all(&mut self, pending: &[Pending]) -> Vec<Decision> {
        let follows = |index: usize| {
            let one = &pending[index];
            !one.related.with.is_empty() || one.new_group.as_ref().is_some_and(|group| group.follows())
        };
        let mut open: Vec<usize> = (0..pending.len()).collect();
        open.sort_by_key(|&index| {
            let one = &pending[index];
            let turn = (!one.related.apart.is_empty()).then_some((one.target.is_some(), one.slot));
            (follows(index), one.volumes.is_empty(), one.new_group.is_none(), turn)
        });
        let mut decisions: Vec<Option<Decision>> = vec![None; pending.len()];
        loop {
            let followers = open.iter().filter(|&&index| follows(index)).count();
            open.retain(|&index| {
                let decision = decisions[index].insert(self.place(&pending[index]));
                follows(index) && matches!(decision, Decision::Unplaceable { .. })
            });
            if open.len() == followers {
                return decisions.into_iter().flatten().collect();
            }
        }
    }

    /// Places a replica on the best node.
    fn place(&mut self, pending: &Pending) -> Decision {
        let replica = pending.replica;
        match self.best(pending, |_, _| true) {
            Ok(node) => {
                self.take(node, pending);
                Decision::Placed { replica, node }
            }
            Err(reason) => Decision::Unplaceable { replica, reason: *reason },
        }
    }

    /// Returns the candidate with the best score that can take a replica. The explanation counts candidates only.
    pub(crate) fn best(
        &mut self,
        pending: &Pending,
        is_candidate: impl Fn(&NodeView, SpreadCounts) -> bool,
    ) -> Result<NodeId, Box<Unplaceable>> {
        let bound = self.bind(pending);
        let pending = bound.as_ref().unwrap_or(pending);
        if pending.is_counted {
            self.counter.count_for(pending, &self.nodes);
        }
        let drawbacks =
            pending.new_group.as_ref().map(|group| group.drawbacks(&self.nodes)).unwrap_or_default();
        let mut filtered = Filtered::new(pending, &self.nodes);
        let mut best: Option<(Drawbacks, Score)> = None;
        for (index, node) in self.nodes.iter().enumerate() {
            let has_data = pending.volumes.iter().all(|(place, _)| *place == node.id);
            if !has_data || pending.target.is_some_and(|target| target != node.id) {
                continue;
            }
            let similar =
                if pending.is_counted { self.counter.of_node(index) } else { SpreadCounts::default() };
            if is_candidate(node, similar) && filtered.admits(pending, node) {
                let score =
                    (drawbacks.get(index).copied().unwrap_or_default(), Score::of(pending, node, similar));
                best = Some(best.map_or(score, |best| best.min(score)));
            }
        }
        best.map(|(_, score)| score.node).ok_or_else(|| Box::new(filtered.explain()))
    }

    /// Returns a replica as bound to its volumes, if an earlier decision has created their group.
    fn bind(&self, pending: &Pending) -> Option<Pending> {
        let volume = &pending.new_group.as_ref()?.volume;
        let node = self.node(*self.groups.get(volume)?)?;
        let name = node.labels.get(Node::NAME_LABEL).cloned().unwrap_or_default();
        let volumes = vec![(node.id, BoundVolume { volume: volume.to_string(), node: name })];
        Some(Pending { volumes, new_group: None, ..pending.clone() })
    }

    /// Returns the replicas that are similar to a pending one, on a node and in its domain.
    pub(crate) fn similar(&mut self, pending: &Pending, node: NodeId) -> SpreadCounts {
        self.counter.count_for(pending, &self.nodes);
        self.index(node).map(|index| self.counter.of_node(index)).unwrap_or_default()
    }

    /// Gives a replica the resources of a node.
    pub(crate) fn take(&mut self, id: NodeId, pending: &Pending) {
        self.groups.extend(pending.new_group.as_ref().map(|group| (group.volume.clone(), id)));
        let Some(node) = self.node_mut(id) else { return };
        node.allocated = node.allocated.plus(pending.wants_on(id));
        node.addresses = node.addresses.saturating_sub(1);
        if !pending.is_counted {
            node.replicas += 1;
            return;
        }
        node.hold_ports(&pending.service, Some(pending.slot), pending.host_ports.clone());
        if pending.rules.one_per.is_some() || pending.related.is_avoided() {
            node.claim(&pending.service, pending.slot);
        }
        self.count(id, pending);
    }

    /// Counts a replica for the spread of its service.
    pub(crate) fn count(&mut self, node: NodeId, pending: &Pending) {
        let Some(index) = self.index(node) else { return };
        self.counter.count_for(pending, &self.nodes);
        self.counter.add(index);
        self.nodes[index].count(&pending.service, pending.revision);
    }

    /// Reverts the counting of a replica. Its resources stay allocated.
    pub(crate) fn uncount(&mut self, node: NodeId, service: &ServiceKey, revision: RevisionNumber) {
        let Some(node) = self.node_mut(node) else { return };
        let count = node.replicas_of.get_mut(service).and_then(|revisions| revisions.get_mut(&revision));
        if let Some(count) = count.filter(|count| **count > 0) {
            *count -= 1;
            node.replicas -= 1;
        }
        self.counter = SpreadCounter::default();
    }
}

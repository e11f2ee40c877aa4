//! Index of the nodes that have each image, by name and digest. The leader builds it from the reports of agents.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::OrdMap;
use model::{Digest, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageLocations {
    by_name: OrdMap<String, Arc<BTreeMap<Digest, BTreeSet<NodeId>>>>,
}

impl ImageLocations {
    /// Iterates over the digests that nodes have for a normalized name, with the nodes of each.
    pub fn of(&self, name: &str) -> impl Iterator<Item = (&Digest, &BTreeSet<NodeId>)> {
        self.by_name.get(name).into_iter().flat_map(|digests| digests.iter())
    }

    /// Replaces the images of a node. Returns the names whose set of digests changed.
    pub(crate) fn replace(
        &mut self,
        node: NodeId,
        before: &OrdMap<String, Digest>,
        after: &OrdMap<String, Digest>,
    ) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        for (name, digest) in before.iter().filter(|(name, digest)| after.get(*name) != Some(*digest)) {
            if self.remove(node, name, digest) {
                changed.insert(name.clone());
            }
        }
        for (name, digest) in after.iter().filter(|(name, digest)| before.get(*name) != Some(*digest)) {
            if self.add(node, name, digest) {
                changed.insert(name.clone());
            }
        }
        changed
    }

    /// Returns whether the node is the first one with this digest for the name.
    fn add(&mut self, node: NodeId, name: &str, digest: &Digest) -> bool {
        let digests = Arc::make_mut(self.by_name.entry(name.to_owned()).or_default());
        let nodes = digests.entry(digest.clone()).or_default();
        nodes.insert(node) && nodes.len() == 1
    }

    /// Returns whether the node was the last one with this digest for the name.
    fn remove(&mut self, node: NodeId, name: &str, digest: &Digest) -> bool {
        let Some(digests) = self.by_name.get_mut(name).map(Arc::make_mut) else { return false };
        let Some(nodes) = digests.get_mut(digest) else { return false };
        nodes.remove(&node);
        if !nodes.is_empty() {
            return false;
        }
        digests.remove(digest);
        if digests.is_empty() {
            self.by_name.remove(name);
        }
        true
    }
}

//! Replicated image names with their digests.
//!
//! The leader knows the images of nodes from their reports ([`crate::ImageLocations`]). A new leader has no reports
//! yet, and resolves images with these names. The manager updates them whenever nodes report changes.

use std::{collections::BTreeSet, sync::Arc};

use imbl::OrdMap;
use model::Digest;

/// The digests of each normalized name. A name has several digests if nodes have different images under it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageNames {
    by_name: OrdMap<String, Arc<BTreeSet<Digest>>>,
}

impl ImageNames {
    /// Limit of replicated names. A new leader can only resolve others after the nodes have reported.
    pub const MAX: usize = 10_000;

    pub fn get(&self, name: &str) -> Option<&BTreeSet<Digest>> {
        self.by_name.get(name).map(|digests| &**digests)
    }

    /// Iterates over the names in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &BTreeSet<Digest>)> {
        self.by_name.iter().map(|(name, digests)| (name, &**digests))
    }

    /// Returns whether any name has the digest.
    pub fn has_digest(&self, digest: &Digest) -> bool {
        self.by_name.values().any(|digests| digests.contains(digest))
    }

    pub fn is_full(&self) -> bool {
        self.by_name.len() >= ImageNames::MAX
    }

    /// Replaces the digests of a name. An empty set removes the name.
    pub(crate) fn put(&mut self, name: String, digests: BTreeSet<Digest>) {
        if digests.is_empty() {
            self.by_name.remove(&name);
        } else if !self.is_full() || self.by_name.contains_key(&name) {
            self.by_name.insert(name, Arc::new(digests));
        }
    }
}

impl FromIterator<(String, BTreeSet<Digest>)> for ImageNames {
    fn from_iter<I: IntoIterator<Item = (String, BTreeSet<Digest>)>>(names: I) -> ImageNames {
        let mut all = ImageNames::default();
        names.into_iter().for_each(|(name, digests)| all.put(name, digests));
        all
    }
}

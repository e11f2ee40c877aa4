//! The images that the cluster needs, and the platforms that a copy of each contains. `image_holders.rs` chooses the
//! nodes for these copies.

use std::collections::{BTreeMap, BTreeSet};

use model::{Digest, ImageRef, Name, NodeId, Platform};

use crate::{Observations, State, image_sources::has_all_platforms};

/// The uses of an image in the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Need<'a> {
    pub(crate) namespaces: BTreeSet<&'a str>,
    /// `true` if the image was pushed or loaded, so that it may be in no registry.
    pub(crate) is_own: bool,
    /// A namespace that uses the image from a registry, and its name there.
    pub(crate) registry: Option<(&'a Name, &'a str)>,
    /// The platforms for which the image is known to exist.
    pub(crate) platforms: BTreeSet<Platform>,
}

/// The content of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope<'a> {
    AllPlatforms,
    Only(Option<&'a Platform>),
}

impl<'a> Scope<'a> {
    /// Returns the content of the copy on a node. A node cannot replace a registry for other platforms.
    pub(crate) fn on(
        state: &'a State,
        observed: &Observations,
        node: NodeId,
        image: &Digest,
        need: &Need<'_>,
    ) -> Scope<'a> {
        match need.is_own && has_all_platforms(observed, node, image) {
            true => Scope::AllPlatforms,
            false => Scope::Only(state.platform_of(node)),
        }
    }

    pub(crate) fn includes(self, other: Scope<'_>) -> bool {
        self == Scope::AllPlatforms || self == other
    }
}

/// Returns the images in the specs of services and in the revisions of replicas.
pub(crate) fn current_images(state: &State) -> BTreeSet<&Digest> {
    let running = state.replicas().filter_map(|replica| state.revision(&replica.service, replica.revision));
    let declared = state.services().flat_map(|service| service.spec.template.images());
    let images = declared.chain(running.flat_map(|revision| revision.template.images()));
    images.filter_map(|image| image.digest.as_ref()).collect()
}

/// Iterates over the images of all revisions, with their namespaces and digests.
pub(crate) fn revision_images(state: &State) -> impl Iterator<Item = (&Name, &ImageRef, &Digest)> {
    state.all_revisions().flat_map(|(service, revision)| {
        let images = revision.template.images();
        images.filter_map(|image| Some((&service.namespace, image, image.digest.as_ref()?)))
    })
}

/// Returns the uses of each image that a revision or a pushed name refers to, limited by `is_asked`.
pub(crate) fn needed<'a>(
    state: &'a State,
    is_asked: impl Fn(&Digest) -> bool,
) -> BTreeMap<&'a Digest, Need<'a>> {
    let mut needed: BTreeMap<&Digest, Need<'_>> = BTreeMap::new();
    for (namespace, image, digest) in revision_images(state).filter(|(.., digest)| is_asked(digest)) {
        let need = needed.entry(digest).or_default();
        need.namespaces.insert(namespace.as_str());
        need.platforms.extend(image.platforms.all());
        match image.from_registry {
            true => need.registry = Some((namespace, &image.reference)),
            false => need.is_own = true,
        }
    }
    for image in
        state.pushed_images().iter().chain(state.waiting_images()).filter(|image| is_asked(&image.digest))
    {
        let need = needed.entry(&image.digest).or_default();
        need.namespaces.insert(image.name.namespace.as_str());
        need.platforms.extend(image.platforms.all());
        need.is_own = true;
    }
    needed
}

//! The images in the cluster's own registry, and the resolution of image names in manifests to them.
//!
//! The state only contains names and digests. Nodes store the content and copy it from each other: see
//! `image_holders.rs`.

use std::{collections::BTreeSet, sync::Arc};

use imbl::OrdMap;
use model::{
    CLUSTER_REGISTRY, Digest, Millis, Name, PushedImage, PushedName, PushedReference, Timestamp,
    pushed_image::split_registry,
};

use crate::{NodeReport, State, image_needs::revision_images};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushedImages {
    by_name: OrdMap<PushedName, Arc<PushedImage>>,
}

/// The result of looking up an image name in the cluster's registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushedImageLookup {
    Found(Arc<PushedImage>),
    /// The name refers to the cluster's registry, which does not have the image.
    Missing,
    /// The name refers to an image that was loaded on the nodes, or to another registry.
    Elsewhere,
}

impl PushedImages {
    /// Limit of names in the cluster. Each takes about 300 bytes in the state.
    pub const MAX_NAMES: usize = 20_000;
    pub const MAX_NAMES_PER_NAMESPACE: usize = 5_000;

    pub fn get(&self, name: &PushedName) -> Option<&Arc<PushedImage>> {
        self.by_name.get(name)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_name.len()
    }

    /// Iterates over all images, ordered by namespace, repository and tag.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<PushedImage>> {
        self.by_name.values()
    }

    pub fn of_namespace(&self, namespace: &Name) -> impl Iterator<Item = &Arc<PushedImage>> {
        let first =
            PushedName { namespace: namespace.clone(), repository: String::new(), tag: String::new() };
        let own = self.by_name.range(first..).map(|(_, image)| image);
        own.take_while(move |image| image.name.namespace == *namespace)
    }

    /// Returns the image of a namespace with this digest, which can be that of a manifest or of the pushed index.
    fn by_digest(&self, namespace: &Name, digest: &Digest) -> Option<&Arc<PushedImage>> {
        let has_it = |image: &PushedImage| image.digests().any(|own| own == digest);
        self.of_namespace(namespace).find(|image| image.pushed_digest == *digest || has_it(image))
    }

    /// Adds or replaces an image. Returns `false` if that would exceed a limit.
    pub(crate) fn put(&mut self, image: PushedImage) -> bool {
        let of_namespace = self.of_namespace(&image.name.namespace).count();
        let has_room = self.by_name.contains_key(&image.name)
            || self.by_name.len() < PushedImages::MAX_NAMES
                && of_namespace < PushedImages::MAX_NAMES_PER_NAMESPACE;
        if has_room {
            self.by_name.insert(image.name.clone(), Arc::new(image));
        }
        has_room
    }

    /// Removes a name if it still has this digest.
    pub(crate) fn remove(&mut self, name: &PushedName, digest: &Digest) {
        if self.by_name.get(name).is_some_and(|image| image.digest == *digest) {
            self.by_name.remove(name);
        }
    }
}

/// The minimum age of an unused image before its name expires.
const EXPIRY: Millis = Millis(30 * 24 * 60 * 60 * 1_000);
/// The number of images in each repository, newest first, that never expire.
const UNEXPIRING_PER_REPOSITORY: usize = 10;

/// Returns the pushed images whose names the cluster removes automatically. An image expires 30 days after the push if
/// no revision uses it and it is not among the ten newest of its repository.
///
/// The last command may have been written while a clock was far ahead, so no time after `at_most` counts.
pub fn expired_images(state: &State, at_most: Timestamp) -> Vec<Arc<PushedImage>> {
    // The same clock as that of the push times.
    let Some(now) = state.decided_at().map(|at| at.min(at_most)) else { return Vec::new() };
    let is_expired = |it: &UnusedImage<'_>| {
        it.newer >= UNEXPIRING_PER_REPOSITORY && now.since(it.image.pushed_at) > EXPIRY
    };
    unused_images(state).into_iter().filter(is_expired).map(|it| Arc::clone(it.image)).collect()
}

/// The time for which an image may still wait for its deploy, unless so many later ones have been deployed.
const DEPLOY_WAIT: Millis = Millis(24 * 60 * 60 * 1_000);
const SUPERSEDING_DEPLOYS: usize = 3;

/// Returns the pushed images that give way on a node that lacks disk space, the oldest first. No revision uses them or
/// their names, and they are neither the newest of their repository nor likely to be deployed soon.
pub fn dispensable_images(state: &State, node: &NodeReport, at_most: Timestamp) -> Vec<Arc<PushedImage>> {
    let Some(now) = state.decided_at().map(|at| at.min(at_most)) else { return Vec::new() };
    let templates = state.services().map(|service| (&service.key, &*service.spec.template));
    let templates = templates.chain(state.all_revisions().map(|(key, revision)| (key, &*revision.template)));
    let names = templates.flat_map(|(key, template)| template.images().map(move |it| (key, &it.reference)));
    let named =
        BTreeSet::from_iter(names.filter_map(
            |(key, name)| match state.pushed_image_for(&key.namespace, name) {
                PushedImageLookup::Found(image) => Some(image.name.clone()),
                PushedImageLookup::Missing | PushedImageLookup::Elsewhere => None,
            },
        ));
    let mut unused = unused_images(state);
    unused.retain(|it| {
        let is_old = it.newer > 0 && now.since(it.image.pushed_at) > DEPLOY_WAIT;
        (is_old || it.newer_used >= SUPERSEDING_DEPLOYS) && it.is_on(node) && !named.contains(&it.image.name)
    });
    unused.sort_by_key(|it| it.image.pushed_at);
    unused.into_iter().map(|it| Arc::clone(it.image)).collect()
}

/// Returns the number of pushed images on a node that no revision uses.
pub fn count_unused_images(state: &State, node: &NodeReport) -> usize {
    unused_images(state).iter().filter(|it| it.is_on(node)).count()
}

/// A pushed image that no revision uses.
struct UnusedImage<'a> {
    image: &'a Arc<PushedImage>,
    /// The number of later images in its repository, and of those among them that revisions use.
    newer: usize,
    newer_used: usize,
}

impl UnusedImage<'_> {
    fn is_on(&self, node: &NodeReport) -> bool {
        self.image.digests().any(|digest| node.has(digest))
    }
}

fn unused_images(state: &State) -> Vec<UnusedImage<'_>> {
    let needed: BTreeSet<&Digest> = revision_images(state).map(|(.., digest)| digest).collect();
    let mut images: Vec<&Arc<PushedImage>> = state.pushed_images().iter().collect();
    let of_one = |a: &&Arc<PushedImage>, b: &&Arc<PushedImage>| {
        (&a.name.namespace, &a.name.repository) == (&b.name.namespace, &b.name.repository)
    };
    let mut unused = Vec::new();
    for repository in images.chunk_by_mut(of_one) {
        repository.sort_by_key(|image| std::cmp::Reverse(image.pushed_at));
        // Several tags of one image are one deploy.
        let mut used = BTreeSet::new();
        for (newer, image) in repository.iter().copied().enumerate() {
            match image.digests().any(|one| needed.contains(one)) {
                true => drop(used.insert(&image.digest)),
                false => unused.push(UnusedImage { image, newer, newer_used: used.len() }),
            }
        }
    }
    unused
}

impl FromIterator<PushedImage> for PushedImages {
    fn from_iter<I: IntoIterator<Item = PushedImage>>(images: I) -> PushedImages {
        let by_name = images.into_iter().map(|image| (image.name.clone(), Arc::new(image)));
        PushedImages { by_name: by_name.collect() }
    }
}

impl State {
    /// Looks up the image name of a manifest in this namespace.
    ///
    /// A name refers to the cluster's registry if it starts with [`CLUSTER_REGISTRY`] or the address of a server. Names
    /// without a registry are looked up in the namespace of the manifest first: in `shop`, both `web:v2` and
    /// `shop/web:v2` find the image `shop/web:v2`.
    pub fn pushed_image_for(&self, namespace: &Name, reference: &str) -> PushedImageLookup {
        let Some(path) = self.pushed_path(namespace, reference) else { return PushedImageLookup::Elsewhere };
        match self.find_pushed(&path) {
            Some(image) => PushedImageLookup::Found(image),
            None if split_registry(reference).0.is_some() => PushedImageLookup::Missing,
            None => PushedImageLookup::Elsewhere,
        }
    }

    /// Returns the path that an image name has in the cluster's registry. `None` if it names another registry.
    pub fn pushed_path(&self, namespace: &Name, reference: &str) -> Option<String> {
        match split_registry(reference) {
            (Some(registry), path) => self.is_own_registry(registry).then(|| path.to_owned()),
            (None, path) if path.starts_with(&format!("{namespace}/")) => Some(path.to_owned()),
            (None, path) => Some(format!("{namespace}/{path}")),
        }
    }

    /// Returns the namespace in an image name that starts with the cluster's registry, and `None` for all other names.
    pub fn registry_namespace(&self, reference: &str) -> Option<Name> {
        let (registry, path) = split_registry(reference);
        registry.filter(|registry| self.is_own_registry(registry))?;
        Some(PushedReference::parse(path).ok()?.namespace().clone())
    }

    fn is_own_registry(&self, registry: &str) -> bool {
        registry == CLUSTER_REGISTRY
            || self.members().any(|member| member.addresses().any(|address| address == registry))
    }

    fn find_pushed(&self, path: &str) -> Option<Arc<PushedImage>> {
        match PushedReference::parse(path).ok()? {
            PushedReference::Tagged(name) => self.pushed_images.get(&name).cloned(),
            PushedReference::Exact { namespace, digest } => {
                self.pushed_images.by_digest(&namespace, &digest).cloned()
            }
        }
    }
}

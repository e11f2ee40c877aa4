//! Images in the cluster's own registry, and their names.
//!
//! Repositories belong to namespaces: `shop/web:v2` is the repository `web` of the namespace `shop`. In a manifest, the
//! name starts with the registry: [`CLUSTER_REGISTRY`], or the address of any server as used with `docker push`.
//! `store::State::pushed_image_for` resolves the names in manifests.

use std::{collections::BTreeMap, fmt};

use image_name::{Reference, ReferenceError};

pub use image_name::split_registry;

use crate::{Digest, Name, Timestamp, id::NameError};

/// The image that agents make of their own program.
pub const DEMO_REPOSITORY: &str = "wharf.local/hello";
/// Its names, in the order of their versions.
pub const DEMO_IMAGES: [&str; 2] = ["wharf.local/hello:1", "wharf.local/hello:2"];
/// The path of the program in that image.
pub const DEMO_PROGRAM: &str = "/wharf";
/// The domain of the cluster's registry in image names. The top-level domain `internal` is reserved for private use, so
/// no public registry can have the name.
pub const CLUSTER_REGISTRY: &str = "wharf.internal";

/// The namespace of images whose name has only one part.
const DEFAULT_NAMESPACE: &str = "default";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PushedName {
    pub namespace: Name,
    /// The repository in the namespace, such as `web` or `backend/web`.
    pub repository: String,
    pub tag: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushedImage {
    pub name: PushedName,
    /// The digest that revisions pin: that of the index if the image has several platforms, or else of the manifest.
    pub digest: Digest,
    /// The digest of the pushed manifest or index. An index contains one manifest for each platform.
    pub pushed_digest: Digest,
    /// The size of manifest, configuration and layers as stored, for all platforms.
    pub size_bytes: u64,
    pub platforms: crate::Platforms,
    /// The platforms of an image that has several, by the digests of their manifests.
    pub manifests: BTreeMap<Digest, crate::Platform>,
    /// The sizes of its large layers, so that a limit counts those once that images share: [`large_layers`].
    pub layers: BTreeMap<Digest, u64>,
    pub pushed_at: Timestamp,
    /// For an image that a deploy has built: a hash of its context, Dockerfile, arguments and platform.
    pub inputs: Option<Digest>,
}

impl PushedImage {
    /// Iterates over the digests that revisions may have pinned for the image.
    pub fn digests(&self) -> impl Iterator<Item = &Digest> {
        std::iter::once(&self.digest).chain(self.manifests.keys())
    }
}

/// Selects the layers that the state records for an image: the 32 largest that have at least 1 MiB.
pub fn large_layers(layers: impl IntoIterator<Item = (Digest, u64)>) -> BTreeMap<Digest, u64> {
    let mut large: Vec<_> = layers.into_iter().filter(|(_, bytes)| *bytes >= 1 << 20).collect();
    large.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    large.into_iter().take(32).collect()
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushedNameError {
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    #[error(
        "{text:?} cannot be pushed into the cluster: the name has to begin with a namespace, such as \"shop/web:v2\", and \
         {namespace:?} is none"
    )]
    Namespace { text: String, namespace: String, source: NameError },
}

/// A reference to an image in the cluster's registry: by tag or by digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushedReference {
    Tagged(PushedName),
    /// An image with this digest and any name in the namespace.
    Exact {
        namespace: Name,
        digest: Digest,
    },
}

impl PushedReference {
    /// Parses an image name without its registry, such as `shop/web:v2` or `shop/web@sha256:…`. A name with one part
    /// belongs to the namespace `default`. Without tag or digest, the tag is `latest`.
    pub fn parse(path: &str) -> Result<PushedReference, PushedNameError> {
        let reference: Reference = format!("{CLUSTER_REGISTRY}/{path}").parse()?;
        let repository = reference.repository().unwrap_or_default();
        let repository =
            repository.strip_prefix(CLUSTER_REGISTRY).unwrap_or_default().trim_start_matches('/');
        let (namespace, repository) = repository.split_once('/').unwrap_or((DEFAULT_NAMESPACE, repository));
        let bad = |source| PushedNameError::Namespace {
            text: path.to_owned(),
            namespace: namespace.to_owned(),
            source,
        };
        let namespace = Name::new(namespace).map_err(bad)?;
        Ok(match &reference {
            Reference::Tagged(name) => {
                let (repository, tag) = (repository.to_owned(), name.tag().to_owned());
                PushedReference::Tagged(PushedName { namespace, repository, tag })
            }
            Reference::Exact { digest, .. } => PushedReference::Exact { namespace, digest: digest.clone() },
        })
    }

    pub fn namespace(&self) -> &Name {
        match self {
            PushedReference::Tagged(name) => &name.namespace,
            PushedReference::Exact { namespace, .. } => namespace,
        }
    }
}

impl PushedName {
    /// Parses the name of an image that is pushed, without its registry. The name must not contain a digest.
    pub fn parse(path: &str) -> Result<PushedName, PushedNameError> {
        match PushedReference::parse(path)? {
            PushedReference::Tagged(name) => Ok(name),
            PushedReference::Exact { .. } => Err(ReferenceError::NotATag(path.to_owned()).into()),
        }
    }

    /// Returns the name without registry and tag, such as `shop/web`.
    pub fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.repository)
    }
}

impl fmt::Display for PushedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{CLUSTER_REGISTRY}/{}/{}:{}", self.namespace, self.repository, self.tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_that_begin_with_a_namespace() {
        let parsed = |path: &str| PushedName::parse(path).map(|name| name.to_string());
        for (path, expected) in [
            ("shop/web:v2", "wharf.internal/shop/web:v2"),
            ("shop/web", "wharf.internal/shop/web:latest"),
            ("shop/backend/web:v2", "wharf.internal/shop/backend/web:v2"),
            ("web:v2", "wharf.internal/default/web:v2"),
        ] {
            assert_eq!(parsed(path).unwrap(), expected, "{path}");
        }
        for (path, expected) in [
            ("Shop/web", "has capital letters"),
            ("docker.io/web", "\"docker.io\" is none"),
            ("", "cannot be part of a repository"),
            ("shop//web", "cannot be part of a repository"),
            ("shop/web:", "is not a tag"),
            (&format!("shop/web@{}", Digest::of(b"")), "holds a digest"),
        ] {
            let told = parsed(path).unwrap_err().to_string();
            assert!(told.contains(expected), "{path}: {told}");
        }
    }
}

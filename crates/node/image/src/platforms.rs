//! Images for several platforms.
//!
//! A host runs only the manifest of its own platform. It can also store those of other platforms, so that other hosts
//! can copy them. Each is listed as an image of its own, and is never unpacked. The index holds them together: it is
//! among the lists of each ([`Store::lists_of`]).
//!
//! Of the variants of an architecture, only the lowest is used (see `variant`). Attestations, and images for other
//! systems than Linux, are left out.

use std::collections::BTreeSet;
use std::fs;

use image_archive::blob::{Blobs, Staged};
use image_archive::document::{self, Descriptor, IndexDocument, ListOrManifest};
use image_archive::load::{LoadError, Source, describe, oci};
use image_archive::{Platforms, host_platform};
use image_name::{Digest, Platform};

use crate::pull::{Documents, Origin, PullError};
use crate::store::Store;

/// Returns an index of several images without its attestations. `None` if it has none, or is another document.
///
/// Attestations contain the time of the build. With them, each build would change the digest that revisions pin.
pub(crate) fn without_attestations(document: &[u8]) -> Option<Vec<u8>> {
    let mut index: IndexDocument = document::parse(document).ok()?;
    let listed = index.manifests.len();
    index.manifests.retain(Descriptor::is_image);
    (2..listed).contains(&index.manifests.len()).then(|| serde_json::to_vec(&index).ok())?
}

impl Store {
    /// Returns the platforms of an image without storing it. Only its index is fetched if that names them all, because
    /// registries count each manifest as a pull.
    pub fn platforms(&self, digest: &Digest, origin: &dyn Origin) -> Result<BTreeSet<Platform>, PullError> {
        let mut documents = Documents::new(&self.inner, origin)?;
        let (root, bytes) = documents.begin(digest)?;
        let entries = document::parse::<ListOrManifest>(&bytes).ok().and_then(|document| document.manifests);
        let images = entries.iter().flatten().filter(|entry| entry.is_image());
        let named: Option<Vec<_>> = images.map(|entry| entry.platform.as_ref()).collect();
        let named: BTreeSet<Platform> = named.into_iter().flatten().filter_map(|one| one.parsed()).collect();
        if !named.is_empty() && Digest::of(&bytes) == *digest {
            return Ok(named);
        }
        let all = oci::follow_root(&mut documents, &root, Platforms::All)?;
        Ok(all.into_iter().map(|one| one.platform).collect())
    }

    /// Returns the configuration of a stored image.
    pub fn stored_config(&self, digest: &Digest) -> Option<document::ImageConfig> {
        self.inner.listed(digest).map(|(_, image)| image.config.clone())
    }

    /// Returns the configuration of an image for this host, or else those of all platforms, without storing it.
    pub fn fetch_configs(
        &self,
        digest: &Digest,
        origin: &dyn Origin,
    ) -> Result<Vec<document::ImageConfig>, PullError> {
        let fetch = |platforms| -> Result<_, PullError> {
            let mut documents = Documents::new(&self.inner, origin)?;
            let root = documents.begin(digest)?.0;
            Ok(oci::follow_root(&mut documents, &root, platforms)?)
        };
        let found = fetch(Platforms::Host).or_else(|error| fetch(Platforms::All).map_err(|_| error))?;
        let configs = found.into_iter().filter_map(|one| one.document.config);
        Ok(configs.map(document::ImageConfig::from).collect())
    }

    /// Fetches the compressed layers of all platforms of an image, and unpacks those of this host.
    pub fn pull_all_platforms(&self, digest: &Digest, origin: &dyn Origin) -> Result<(), PullError> {
        let inner = &self.inner;
        for one in &self.fetch_platforms(digest, origin, Platforms::All)? {
            for layer in one.image.layers.iter().filter(|layer| !inner.blobs.contains(&layer.blob)) {
                inner.keep(one.pin.digest(), layer, origin)?;
            }
            if one.platform == host_platform() {
                self.unpack_stored(one.pin.digest(), &one.image)?;
            }
        }
        Ok(())
    }

    /// Whether hosts of all platforms of an image can copy it from this store. Always `false` for an index with one
    /// platform, whose manifest identifies the image.
    pub fn has_all_platforms(&self, digest: &Digest) -> bool {
        let (is_manifest, parts) = {
            let state = self.inner.state();
            let parts = state.index.iter().filter(|(_, listed)| listed.picked_from.contains(digest));
            (state.index.get(digest).is_some(), parts.count())
        };
        if is_manifest || parts < 2 {
            return is_manifest && self.is_copyable(digest);
        }
        let mut stored = Stored(&self.inner.blobs);
        let Some(root) = stored.find(digest).map(|index| describe("", &index)) else { return false };
        let all = oci::follow_root(&mut stored, &root, Platforms::All);
        all.is_ok_and(|all| all.iter().all(|one| self.is_copyable(&one.manifest.digest)))
    }
}

/// The blobs of a store as the files of an image.
pub(crate) struct Stored<'a>(pub(crate) &'a Blobs);

impl Stored<'_> {
    pub(crate) fn find(&self, digest: &Digest) -> Option<Staged> {
        let path = self.0.path(digest);
        Some(Staged { digest: digest.clone(), size: fs::metadata(&path).ok()?.len(), path })
    }
}

impl Source for Stored<'_> {
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError> {
        Ok(path.parse().ok().and_then(|digest| self.find(&digest)))
    }

    fn blob_path(&self, digest: &Digest) -> String {
        digest.to_string()
    }
}

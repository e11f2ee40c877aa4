//! Adds images that the crate `image_archive` has staged and verified to the store. Start at [`Store::load`].
//!
//! Cost: every byte is written once (and read again only for unpacking); one `fdatasync` and one `rename` per blob, one
//! directory flush, and one durable replacement of `index.json` (two flushes). Blobs are flushed before the store's
//! lock is taken, so that a slow disk does not block other callers.

use std::io::Read;

use image_archive::blob::Staging;
use image_archive::document::ImageConfig;
use image_archive::load::{self, Candidate, FileEntry, Image, LoadError, Loaded};
use image_archive::{Platforms, host_platform};

use crate::durable::sync_directory;
use crate::index::Listed;
use crate::store::Store;

impl Store {
    /// Stores the images that `read` returns. If it fails, nothing is kept.
    pub fn load(
        &self,
        read: impl FnOnce(&mut Staging) -> Result<Loaded, LoadError>,
    ) -> Result<Vec<Image>, LoadError> {
        let mut staging = self.inner.staging()?;
        let Loaded { images, candidates } = read(&mut staging)?;
        self.commit(candidates)?;
        Ok(images)
    }

    /// Stores the platform of this host from an archive; see [`load::read_archive`].
    pub fn load_archive(&self, input: impl Read, name: Option<&str>) -> Result<Vec<Image>, LoadError> {
        self.load(|staging| load::read_archive(input, name, Platforms::Host, staging))
    }

    /// Stores images with exactly these files; see [`load::build`].
    pub fn import(
        &self,
        files: &[FileEntry],
        variants: Vec<(&str, ImageConfig)>,
        release: Option<&str>,
    ) -> Result<Vec<Image>, LoadError> {
        self.load(|staging| load::build(files, variants, release, staging))
    }

    /// Makes the blobs durable, moves them into place and adds the images to the index.
    pub(crate) fn commit(&self, candidates: Vec<Candidate>) -> Result<(), LoadError> {
        let inner = &self.inner;
        let blobs = load::distinct_parts(&candidates);
        blobs.iter().try_for_each(|staged| staged.flush())?;
        let mut state = inner.state();
        blobs.iter().try_for_each(|staged| inner.blobs.keep(staged))?;
        sync_directory(&inner.blobs.dir)?;
        let mut index = state.index.clone();
        for candidate in candidates {
            index.put(candidate.manifest.digest.clone(), listed(candidate));
        }
        Ok(inner.write_index(&mut state, index)?)
    }
}

fn listed(image: Candidate) -> Listed {
    Listed {
        total_bytes: image.total_bytes(),
        names: image.names,
        media_type: image.media_type,
        manifest_bytes: image.manifest.size,
        created: image.created,
        picked_from: image.lists.into_iter().map(|list| list.digest).chain(image.picked_from).collect(),
        variant: image.variant,
        foreign: Some(image.platform).filter(|platform| *platform != host_platform()),
    }
}

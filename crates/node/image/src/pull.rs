//! Fetches images from another place, such as a registry.
//!
//! The documents are fetched first; they are verified, stored, and listed without a name. Then the missing layers are
//! unpacked while they are received, several at once, and used only after their digests were verified. A failure or a
//! crash leaves complete layers only, and the next pull fetches the others.
//!
//! The origin can also be another node, which needs the compressed layers for that. [`Keep`] selects those to store.
//!
//! Memory use does not depend on the size of a layer: each has a decompressor and a few buffers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use image_archive::blob::{StageError, Staged, StagedFile, Staging, read_document};
use image_archive::document::{Descriptor, ListOrManifest, Typed};
use image_archive::load::manifests::Chosen;
use image_archive::load::{LoadError, Source, describe, oci, stage_error};
use image_archive::{IoError, Platforms};
use image_name::Digest;
use parking_lot::Mutex;

use crate::durable::sync_directory;
use crate::error::Error;
use crate::prepare::{Layer, ParsedImage, Pin, Prepared};
use crate::store::{Inner, Store};

/// The number of layers that are fetched concurrently, as in Docker and containerd.
const MAX_CONCURRENT_LAYERS: usize = 3;

/// The source of an image's documents and layers. It is called from several threads at once.
pub trait Origin: Sync {
    /// Fetches a manifest or an index.
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>>;

    /// Fetches a configuration or a layer as a stream of `size_bytes`. The store verifies the content.
    fn blob(&self, digest: &Digest, size_bytes: u64) -> io::Result<Box<dyn Read + '_>>;
}

#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// A document is missing, or the image cannot run on this host.
    #[error(transparent)]
    Documents(#[from] LoadError),
    #[error(transparent)]
    Store(#[from] Error),
}

/// The compressed layers that a pull stores beside the unpacked ones, so that [`Store::part`] returns them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The image only takes the space of its files.
    Nothing,
    /// Layers that are unpacked already are not fetched again.
    Fetched,
    All,
}

impl Store {
    /// Fetches and unpacks the missing parts of an image. `digest` is that of a manifest or of a multi-platform index.
    pub fn pull(&self, digest: &Digest, origin: &dyn Origin, keep: Keep) -> Result<Prepared, PullError> {
        let inner = &self.inner;
        let (pin, image) = match keep == Keep::All && !inner.blobs.contains(digest) {
            // An image that was loaded from an archive by an earlier version is listed without its index.
            true => self.fetch_documents(digest, origin)?,
            false => self.documents(digest, origin)?,
        };
        let is_here = |layer: &Layer| match keep {
            Keep::Nothing | Keep::Fetched => inner.has_layer(layer),
            Keep::All => inner.blobs.contains(&layer.blob),
        };
        let bring = |layer: &Layer| match keep {
            Keep::Nothing => {
                inner.unpack_once(pin.digest(), layer, &|| inner.fetch_layer(pin.digest(), layer, origin))
            }
            Keep::Fetched | Keep::All => inner.keep_and_unpack(pin.digest(), layer, origin),
        };
        for_missing_layers(&image.layers, is_here, bring)?;
        self.unpack_stored(pin.digest(), &image)
    }

    /// Unpacks the layers that are stored as blobs, several at once.
    pub(crate) fn unpack_stored(&self, digest: &Digest, image: &ParsedImage) -> Result<Prepared, PullError> {
        let inner = &self.inner;
        let is_unpacked = |layer: &Layer| inner.layer_path(&layer.diff_id).exists();
        let unpack = |layer: &Layer| inner.unpack_once(digest, layer, &|| inner.stored_layer(digest, layer));
        for_missing_layers(&image.layers, is_unpacked, unpack)?;
        Ok(self.prepare(digest)?)
    }

    /// Returns a stored manifest, configuration or layer; `None` if it is not stored.
    pub fn part(&self, digest: &Digest) -> Result<Option<File>, IoError> {
        match self.inner.blobs.open(digest) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn documents(&self, digest: &Digest, origin: &dyn Origin) -> Result<(Pin, Arc<ParsedImage>), PullError> {
        match self.inner.listed(digest) {
            Some(known) => Ok(known),
            None => self.fetch_documents(digest, origin),
        }
    }

    fn fetch_documents(
        &self,
        digest: &Digest,
        origin: &dyn Origin,
    ) -> Result<(Pin, Arc<ParsedImage>), PullError> {
        let mut all = self.fetch_platforms(digest, origin, Platforms::Host)?;
        let Fetched { pin, image, .. } = all.pop().ok_or(LoadError::Empty)?;
        Ok((pin, image))
    }

    /// Fetches and stores the documents of the wanted platforms.
    pub(crate) fn fetch_platforms(
        &self,
        digest: &Digest,
        origin: &dyn Origin,
        platforms: Platforms,
    ) -> Result<Vec<Fetched>, PullError> {
        let mut documents = Documents::new(&self.inner, origin)?;
        let root = documents.begin(digest)?.0;
        let chosen = oci::follow_root(&mut documents, &root, platforms)?;
        // Pinned before they are listed, because an image without a name could be collected otherwise.
        let pins: Vec<_> =
            chosen.iter().map(|one| (self.inner.pin(&one.manifest.digest), one.platform.clone())).collect();
        self.commit(chosen.into_iter().map(Chosen::without_layers).collect())?;
        let fetched = |(pin, platform): (Pin, _)| {
            Ok(Fetched { image: self.inner.parsed(pin.digest())?, pin, platform })
        };
        pins.into_iter().map(fetched).collect()
    }
}

/// One platform of an image whose documents are stored.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) pin: Pin,
    pub(crate) image: Arc<ParsedImage>,
    pub(crate) platform: image_name::Platform,
}

impl Inner {
    /// Returns an image whose documents are in the store, and pins it.
    pub(crate) fn listed(self: &Arc<Self>, digest: &Digest) -> Option<(Pin, Arc<ParsedImage>)> {
        let manifest = self.state().index.by_digest(digest).cloned()?;
        let pin = self.pin(&manifest);
        // Damaged documents are fetched again.
        let image = self.parsed(&manifest).ok()?;
        Some((pin, image))
    }

    fn fetch_layer<'a>(
        &self,
        image: &Digest,
        layer: &Layer,
        origin: &'a dyn Origin,
    ) -> Result<Box<dyn Read + 'a>, Error> {
        origin.blob(&layer.blob, layer.size_bytes).map_err(|source| self.not_fetched(image, layer, source))
    }

    pub(crate) fn not_fetched(&self, image: &Digest, layer: &Layer, source: io::Error) -> Error {
        Error::Fetch { image: self.label(image), layer: layer.blob.clone(), source }
    }

    /// Stores a compressed layer and unpacks it, both while it is received.
    fn keep_and_unpack(&self, image: &Digest, layer: &Layer, origin: &dyn Origin) -> Result<(), Error> {
        let mut staging = self.staging()?;
        let copy = Mutex::new(staging.create_file()?);
        let open = || -> Result<Box<dyn Read + '_>, Error> {
            Ok(Box::new(Tee { input: self.fetch_layer(image, layer, origin)?, copy: &copy }))
        };
        self.unpack_once(image, layer, &open)?;
        let staged = copy.into_inner().finish();
        match staged.digest == layer.blob {
            true => self.store_blob(staged),
            // The layer was already unpacked, possibly by another caller, so it was not read here.
            false => self.keep(image, layer, origin),
        }
    }

    /// Stores a compressed layer without unpacking it.
    pub(crate) fn keep(&self, image: &Digest, layer: &Layer, origin: &dyn Origin) -> Result<(), Error> {
        let mut staging = self.staging()?;
        let staged = staging.add(self.fetch_layer(image, layer, origin)?).map_err(|error| match error {
            StageError::Input(source) => self.not_fetched(image, layer, source),
            StageError::Disk(error) => error.into(),
            StageError::TooLarge { limit_bytes } => {
                let limit = format!("it has more than {limit_bytes} bytes");
                self.not_fetched(image, layer, io::Error::other(limit))
            }
        })?;
        if staged.digest != layer.blob {
            let found = format!("its content has digest {}", staged.digest);
            return Err(self.not_fetched(image, layer, io::Error::other(found)));
        }
        self.store_blob(staged)
    }

    /// Moves a verified layer to the blobs. Its image is listed and pinned, so no garbage collection removes the blob,
    /// and the store's lock is not needed.
    fn store_blob(&self, staged: Staged) -> Result<(), Error> {
        staged.flush()?;
        self.blobs.keep(&staged)?;
        Ok(sync_directory(&self.blobs.dir)?)
    }
}

/// A reader that also writes the data it returns to a staged file.
struct Tee<'a, 'b> {
    input: Box<dyn Read + 'a>,
    copy: &'a Mutex<StagedFile<'b>>,
}

impl Read for Tee<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.input.read(buffer)?;
        let written = self.copy.lock().take(&buffer[..n]);
        written.map_err(|error| match error {
            StageError::Input(source) => source,
            StageError::Disk(error) => error.source,
            StageError::TooLarge { .. } => io::Error::other("it is larger than the limit of the image store"),
        })?;
        Ok(n)
    }
}

/// Processes the missing layers concurrently, and returns the first error.
fn for_missing_layers(
    layers: &[Layer],
    is_here: impl Fn(&Layer) -> bool,
    bring: impl Fn(&Layer) -> Result<(), Error> + Sync,
) -> Result<(), Error> {
    // Builders repeat layers.
    let mut missing: BTreeMap<&Digest, &Layer> = BTreeMap::new();
    for layer in layers.iter().filter(|layer| !is_here(layer)) {
        missing.insert(&layer.diff_id, layer);
    }
    let missing: Vec<&Layer> = missing.into_values().collect();
    let (next, failure) = (AtomicUsize::new(0), Mutex::new(None));
    let work = || {
        while let Some(layer) = missing.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = bring(layer) {
                failure.lock().get_or_insert(error);
                // The other threads stop after their current layer.
                next.store(missing.len(), Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..MAX_CONCURRENT_LAYERS.min(missing.len()) {
            // If no thread can be started, this one processes all layers.
            let _ = thread::Builder::new().name("image-pull-scoped".to_owned()).spawn_scoped(scope, work);
        }
        work();
    });
    failure.into_inner().map_or(Ok(()), Err)
}

/// The kind of content behind a digest, according to the document that refers to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Manifest,
    Blob { size_bytes: u64 },
}

/// The documents of an image, fetched on demand.
pub(crate) struct Documents<'a> {
    origin: &'a dyn Origin,
    staging: Staging,
    /// All digests that documents have referred to so far, by their hex digits.
    parts: BTreeMap<String, (Digest, Part)>,
    /// The root document, until it is read.
    first: Option<(Digest, Staged)>,
}

impl<'a> Documents<'a> {
    pub(crate) fn new(store: &Inner, origin: &'a dyn Origin) -> Result<Documents<'a>, Error> {
        Ok(Documents { origin, staging: store.staging()?, parts: BTreeMap::new(), first: None })
    }

    /// Fetches the root document, of which only the digest is known, and returns its descriptor and its content.
    pub(crate) fn begin(&mut self, digest: &Digest) -> Result<(Descriptor, Vec<u8>), LoadError> {
        let staged = self.fetch(digest, Part::Manifest)?;
        let bytes = read_document(&staged.path)?.unwrap_or_default();
        // An invalid document is reported when it is parsed later.
        let media_type = serde_json::from_slice::<Typed>(&bytes).map(|typed| typed.media_type);
        let root =
            Descriptor { digest: digest.clone(), ..describe(&media_type.unwrap_or_default(), &staged) };
        self.first = Some((digest.clone(), staged));
        Ok((root, bytes))
    }

    fn fetch(&mut self, digest: &Digest, part: Part) -> Result<Staged, LoadError> {
        let mut stage = |input: &mut dyn Read| {
            self.staging.add(input).map_err(|error| stage_error(error, digest.as_str()))
        };
        match part {
            Part::Manifest => stage(&mut &*self.origin.manifest(digest).map_err(LoadError::Fetch)?),
            Part::Blob { size_bytes } => {
                stage(&mut self.origin.blob(digest, size_bytes).map_err(LoadError::Fetch)?)
            }
        }
    }

    /// Records the digests that a manifest or an index refers to.
    fn record_references(&mut self, staged: &Staged) -> Result<(), LoadError> {
        let bytes = read_document(&staged.path)?.unwrap_or_default();
        // An invalid document is reported when it is parsed later.
        let Ok(document) = serde_json::from_slice::<ListOrManifest>(&bytes) else { return Ok(()) };
        let manifests = document.manifests.into_iter().flatten().map(|named| (named.digest, Part::Manifest));
        let config = document.config.map(|named| (named.digest, Part::Blob { size_bytes: named.size }));
        for (digest, part) in manifests.chain(config) {
            self.parts.entry(digest.hex().to_owned()).or_insert((digest, part));
        }
        Ok(())
    }
}

impl Source for Documents<'_> {
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError> {
        if let Some((_, first)) = self.first.take_if(|(digest, _)| digest.hex() == path) {
            self.record_references(&first)?;
            return Ok(Some(first));
        }
        let Some((digest, part)) = self.parts.get(path).cloned() else { return Ok(None) };
        let staged = self.fetch(&digest, part)?;
        if part == Part::Manifest {
            self.record_references(&staged)?;
        }
        Ok(Some(staged))
    }

    fn blob_path(&self, digest: &Digest) -> String {
        digest.hex().to_owned()
    }
}

//! Receives images that clients push in parts: first layers and configuration, then the manifest that refers to them.
//!
//! ```text
//! <root>/pushed/<hex>          a complete and verified part
//! <root>/pushed/upload-<id>    an upload in progress
//! ```
//!
//! A part is kept for a day after it was pushed or queried, and an interrupted upload for an hour, so a push can be
//! resumed even after a restart. When the manifest arrives, hard links turn the parts into blobs, so nothing is written
//! twice.

mod budget;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use image_archive::digest::Hasher;
use image_archive::{At, IoError, Platforms, host_platform};
use image_name::{Digest, Platform};
use parking_lot::{Mutex, MutexGuard};

use crate::durable::{replace_file, sync_directory};
use crate::error::Error;
use crate::platforms::without_attestations;
use crate::pull::{Fetched, Origin, PullError};
use crate::store::{Inner, Store};

pub use self::budget::Budget;

/// The time for which a complete part without an image is kept.
const PART_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// The time for which an interrupted upload is kept.
const UPLOAD_RETENTION: Duration = Duration::from_secs(60 * 60);

/// The bytes of an upload after which its [`Budget`] is checked again.
const CHARGE_EVERY_BYTES: u64 = 4 << 20;

/// An id that the client chooses: 32 lower-case hex digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UploadId(String);

#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error("{0:?} is no upload id: expected 32 lower-case hex digits")]
    UploadId(String),
    #[error("the upload is unknown; it may have expired or been cancelled, so start it again")]
    Unknown,
    #[error("another request continues this upload at the moment")]
    InUse,
    #[error("the upload has {found} bytes so far, and this request continues after {expected}")]
    Offset { expected: u64, found: u64 },
    #[error("the content has digest {found}, not {expected}; push it again")]
    WrongDigest { expected: Digest, found: Digest },
    #[error(
        "the content has more than {limit_bytes} bytes; if that is right, raise the limit of the image store"
    )]
    TooLarge { limit_bytes: u64 },
    #[error(
        "the uploads that run for this namespace exceed its limit `imageStorage`; push one image at a time, or a smaller one"
    )]
    OverBudget,
    #[error(transparent)]
    Io(#[from] IoError),
}

/// An image that was pushed and is ready to run. It is protected from garbage collection as long as this value exists.
#[derive(Debug)]
pub struct Pushed {
    /// The digest of the index if the image has several platforms, or else that of its manifest.
    pub digest: Digest,
    /// The platforms by the digests of their manifests.
    pub platforms: BTreeMap<Digest, Platform>,
    /// The total size of the manifests, configurations and stored layers. Shared layers count once.
    pub size_bytes: u64,
    /// The layers of all platforms with their sizes.
    pub layers: Vec<(Digest, u64)>,
    _parts: Vec<Fetched>,
}

/// The uploads of this process.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    known: Mutex<HashMap<UploadId, Progress>>,
}

#[derive(Debug)]
enum Progress {
    InUse,
    /// The state of the digest for the data so far.
    Paused(Hasher),
}

/// An upload in progress. Dropping it pauses the upload.
#[derive(Debug)]
pub struct Upload {
    store: Arc<Inner>,
    id: UploadId,
    file: File,
    hasher: Hasher,
    budget: Option<Budget>,
}

impl FromStr for UploadId {
    type Err = PushError;
    fn from_str(text: &str) -> Result<UploadId, PushError> {
        let is_id = text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if is_id { Ok(UploadId(text.to_owned())) } else { Err(PushError::UploadId(text.to_owned())) }
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Store {
    /// Returns the size of a part if the store has it, so that it need not be pushed again. The part is kept for
    /// another day.
    pub fn find_part(&self, digest: &Digest) -> Result<Option<u64>, IoError> {
        let inner = &self.inner;
        let pushed = inner.pushed_path(digest);
        if !pushed.exists() && !link(&inner.blobs.path(digest), &pushed)? {
            return Ok(None);
        }
        let file = File::open(&pushed).at("open", &pushed)?;
        file.set_modified(SystemTime::now()).at("touch", &pushed)?;
        Ok(Some(file.metadata().at("look at", &pushed)?.len()))
    }

    /// Removes the parts and interrupted uploads that are old at `now`, a time of the wall clock that the caller
    /// trusts.
    pub fn remove_old_parts(&self, now: SystemTime) -> Result<(), IoError> {
        self.inner.remove_old_parts(now)
    }

    /// Starts or continues an upload. With an `offset`, exactly this many bytes must have been received before.
    pub fn upload(&self, id: &UploadId, offset: Option<u64>) -> Result<Upload, PushError> {
        let inner = &self.inner;
        let known = match inner.uploads.lock().insert(id.clone(), Progress::InUse) {
            Some(Progress::InUse) => return Err(PushError::InUse),
            Some(Progress::Paused(hasher)) => Some(hasher),
            None => None,
        };
        let path = inner.upload_path(id);
        let opened = open_upload(&path, known);
        if opened.is_err() {
            inner.uploads.lock().remove(id);
        }
        let (file, hasher) = opened?;
        let upload = Upload { store: Arc::clone(inner), id: id.clone(), file, hasher, budget: None };
        match offset {
            Some(expected) if expected != upload.size_bytes() => {
                Err(PushError::Offset { expected, found: upload.size_bytes() })
            }
            Some(_) | None => Ok(upload),
        }
    }

    /// Like [`Store::upload`], but only for an upload that was started before.
    pub fn continue_upload(&self, id: &UploadId, offset: Option<u64>) -> Result<Upload, PushError> {
        if self.inner.upload_path(id).exists() { self.upload(id, offset) } else { Err(PushError::Unknown) }
    }

    /// Stores a document, such as a manifest that an index refers to.
    pub fn put_part(&self, content: &[u8]) -> Result<Digest, IoError> {
        let digest = Digest::of(content);
        let path = self.inner.pushed_path(&digest);
        replace_file(&path, content, &self.inner.temporary("manifest"))?;
        Ok(digest)
    }

    /// Counts a document of [`Store::put_part`] towards a budget.
    pub fn charge_part(&self, budget: &Budget, digest: &Digest) -> Result<(), IoError> {
        self.inner.charge(budget, &self.inner.pushed_path(digest))
    }

    /// Creates an image from a manifest or an index whose parts were pushed before.
    pub fn accept(&self, manifest: &[u8], platforms: Platforms) -> Result<Pushed, PullError> {
        let inner = &self.inner;
        let stable = without_attestations(manifest);
        let pushed_digest = self.put_part(stable.as_deref().unwrap_or(manifest)).map_err(Error::from)?;
        let all = self.fetch_platforms(&pushed_digest, &PushedParts(inner), platforms)?;
        all.iter().try_for_each(|one| inner.link_layers(one))?;
        sync_directory(&inner.blobs.dir).map_err(Error::from)?;
        let size = |part: &Digest| fs::metadata(inner.blobs.path(part)).map_or(0, |metadata| metadata.len());
        let parts = all.iter().flat_map(|one| {
            let layers = one.image.layers.iter().map(|layer| &layer.blob);
            layers.chain([one.pin.digest(), &one.image.config_digest])
        });
        let sizes: BTreeMap<&Digest, u64> = parts.map(|part| (part, size(part))).collect();
        // The parts are blobs now, and are removed with the last image that uses them.
        for part in sizes.keys().chain([&&pushed_digest]) {
            // Parts that cannot be removed now are removed after a day.
            let _ = fs::remove_file(inner.pushed_path(part));
        }
        for own in all.iter().filter(|one| one.platform == host_platform()) {
            self.unpack_stored(own.pin.digest(), &own.image)?;
        }
        let digest = match all.as_slice() {
            [only] => only.pin.digest().clone(),
            _ => pushed_digest,
        };
        let platforms = all.iter().map(|one| (one.pin.digest().clone(), one.platform.clone())).collect();
        let layers = all.iter().flat_map(|one| &one.image.layers);
        let layers = layers.map(|layer| (layer.blob.clone(), layer.size_bytes)).collect();
        Ok(Pushed { digest, platforms, size_bytes: sizes.values().sum(), layers, _parts: all })
    }
}

impl Upload {
    /// The number of bytes received so far.
    pub fn size_bytes(&self) -> u64 {
        self.hasher.count()
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), PushError> {
        let limit_bytes = self.store.limits.archive_bytes;
        if self.size_bytes().saturating_add(bytes.len() as u64) > limit_bytes {
            return Err(PushError::TooLarge { limit_bytes });
        }
        let path = self.store.upload_path(&self.id);
        if let Err(error) = self.file.write_all(bytes) {
            // Frees the space on a full disk. The client starts again.
            let _ = fs::remove_file(&path);
            return Err(IoError::new("write", &path, error).into());
        }
        let before = self.size_bytes();
        self.hasher.update(bytes);
        match before / CHARGE_EVERY_BYTES == self.size_bytes() / CHARGE_EVERY_BYTES {
            true => Ok(()),
            false => self.charge(&path),
        }
    }

    /// Counts the upload, and the part that it becomes, towards a budget.
    pub fn within(mut self, budget: Option<Budget>) -> Result<Upload, PushError> {
        self.budget = budget;
        self.charge(&self.store.upload_path(&self.id))?;
        Ok(self)
    }

    fn charge(&self, path: &Path) -> Result<(), PushError> {
        let Some(budget) = &self.budget else { return Ok(()) };
        self.store.charge(budget, path)?;
        if path.exists() { Ok(()) } else { Err(PushError::OverBudget) }
    }

    /// Removes the bytes received so far.
    pub fn cancel(self) -> Result<(), PushError> {
        let path = self.store.upload_path(&self.id);
        Ok(fs::remove_file(&path).at("remove", &path)?)
    }

    /// Compares the digest and stores the part. Content with another digest is removed.
    pub fn finish(self, expected: &Digest) -> Result<u64, PushError> {
        let (found, size_bytes) = self.hasher.clone().finish();
        let path = self.store.upload_path(&self.id);
        if found != *expected {
            fs::remove_file(&path).at("remove", &path)?;
            return Err(PushError::WrongDigest { expected: expected.clone(), found });
        }
        self.charge(&path)?;
        self.file.sync_data().at("flush", &path)?;
        fs::rename(&path, self.store.pushed_path(expected)).at("keep", &path)?;
        self.charge(&self.store.pushed_path(expected))?;
        Ok(size_bytes)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let mut known = self.store.uploads.lock();
        match self.store.upload_path(&self.id).exists() {
            true => known.insert(self.id.clone(), Progress::Paused(std::mem::take(&mut self.hasher))),
            false => known.remove(&self.id),
        };
    }
}

impl Uploads {
    /// Each lock holder makes a single change, so the map is consistent even after a panic.
    fn lock(&self) -> MutexGuard<'_, HashMap<UploadId, Progress>> {
        self.known.lock()
    }
}

impl Inner {
    /// Turns the pushed layers of one platform into blobs.
    fn link_layers(&self, Fetched { pin, image, .. }: &Fetched) -> Result<(), Error> {
        for layer in &image.layers {
            let (pushed, path) = (self.pushed_path(&layer.blob), self.blobs.path(&layer.blob));
            if !self.blobs.contains(&layer.blob) && !link(&pushed, &path)? {
                return Err(self.not_fetched(pin.digest(), layer, not_pushed(&layer.blob)));
            }
            let found = fs::metadata(&path).at("look at", &path)?.len();
            if found != layer.size_bytes {
                let expected = layer.size_bytes;
                let wrong =
                    format!("it has {found} bytes, and the manifest says {expected}; make the image again");
                return Err(self.not_fetched(pin.digest(), layer, io::Error::other(wrong)));
            }
        }
        Ok(())
    }

    fn pushed_path(&self, digest: &Digest) -> PathBuf {
        self.root.join("pushed").join(digest.hex())
    }

    fn upload_path(&self, id: &UploadId) -> PathBuf {
        self.root.join("pushed").join(format!("upload-{id}"))
    }

    fn remove_old_parts(&self, now: SystemTime) -> Result<(), IoError> {
        let dir = self.root.join("pushed");
        for entry in fs::read_dir(&dir).at("list", &dir)? {
            let path = entry.at("list", &dir)?.path();
            let modified = fs::metadata(&path).and_then(|metadata| metadata.modified());
            // A modification time in the future means that the clock was set back; such a file is kept.
            let is_partial =
                path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"upload-"));
            let kept_for = if is_partial { UPLOAD_RETENTION } else { PART_RETENTION };
            let is_old = modified.is_ok_and(|at| now.duration_since(at).is_ok_and(|age| age > kept_for));
            if is_old
                && let Err(error) = fs::remove_file(&path)
                // Another collection may have removed it first.
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(IoError::new("remove", &path, error));
            }
        }
        let has_file = |id: &UploadId| self.upload_path(id).exists();
        self.uploads.lock().retain(|id, progress| matches!(progress, Progress::InUse) || has_file(id));
        Ok(())
    }
}

/// Opens the file of an upload for appending, and returns it with the digest state of its content.
fn open_upload(path: &Path, known: Option<Hasher>) -> Result<(File, Hasher), IoError> {
    let mut options = File::options();
    let options = options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(path).at("open", path)?;
    let length = file.metadata().at("look at", path)?.len();
    let hasher = match known {
        Some(hasher) if hasher.count() <= length => {
            file.set_len(hasher.count()).at("cut", path)?;
            hasher
        }
        Some(_) | None => hash(&mut file).at("read", path)?,
    };
    file.seek(SeekFrom::Start(hasher.count())).at("read", path)?;
    Ok((file, hasher))
}

fn hash(file: &mut File) -> io::Result<Hasher> {
    let (mut hasher, mut buffer) = (Hasher::default(), vec![0; 128 * 1024]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher),
            n => hasher.update(&buffer[..n]),
        }
    }
}

/// Creates a hard link, unless `to` already exists; `false` if `from` does not exist.
fn link(from: &Path, to: &Path) -> Result<bool, IoError> {
    match fs::hard_link(from, to) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).at("link", from),
    }
}

fn not_pushed(digest: &Digest) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{digest} was not pushed; push the image again"))
}

/// The pushed parts as an [`Origin`].
struct PushedParts<'a>(&'a Inner);

impl PushedParts<'_> {
    fn open(&self, digest: &Digest) -> io::Result<File> {
        // The parts of an image that was pushed before are blobs.
        let opened =
            File::open(self.0.pushed_path(digest)).or_else(|_| File::open(self.0.blobs.path(digest)));
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => not_pushed(digest),
            _ => error,
        })
    }
}

impl Origin for PushedParts<'_> {
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(digest)?.take(image_archive::blob::MAX_DOCUMENT_BYTES + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn blob(&self, digest: &Digest, _size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(self.open(digest)?))
    }
}

//! Content-addressed files (blobs), and the staging area in which they are written.
//!
//! A blob appears at `blobs/sha256/<hex>` only by renaming a file that was hashed while it was written, and then
//! flushed. An existing blob is replaced by the new one, so loading an image again repairs a blob that the disk
//! damaged.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use image_name::Digest;

use crate::digest::Hasher;
use crate::io_error::{At, IoError};

#[derive(Debug)]
pub struct Blobs {
    pub dir: PathBuf,
}

/// A directory in `tmp/` that is removed with this value, or after a crash when the store is opened again.
#[derive(Debug)]
pub struct Staging {
    dir: PathBuf,
    next: u64,
    limit_bytes: u64,
    left_bytes: u64,
}

/// A file in a staging area, hashed but not yet flushed.
#[derive(Clone, Debug)]
pub struct Staged {
    pub digest: Digest,
    pub size: u64,
    pub path: PathBuf,
}

/// The cause of a failed copy into the staging area.
#[derive(Debug)]
pub enum StageError {
    Input(io::Error),
    Disk(IoError),
    TooLarge { limit_bytes: u64 },
}

impl Blobs {
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join(digest.hex())
    }

    pub fn open(&self, digest: &Digest) -> Result<File, IoError> {
        let path = self.path(digest);
        File::open(&path).at("open", &path)
    }

    /// Moves a staged file to the blobs, without a flush.
    pub fn keep(&self, staged: &Staged) -> Result<(), IoError> {
        fs::rename(&staged.path, self.path(&staged.digest)).at("keep", &staged.path)
    }

    pub fn contains(&self, digest: &Digest) -> bool {
        self.path(digest).exists()
    }
}

impl Staging {
    /// The usual limit for the files of an archive.
    pub const LIMIT_BYTES: u64 = 128 << 30;

    /// `limit_bytes` limits the total size of all files in this staging area.
    pub fn create(dir: PathBuf, limit_bytes: u64) -> Result<Staging, IoError> {
        fs::create_dir(&dir).at("create", &dir)?;
        Ok(Staging { dir, next: 0, limit_bytes, left_bytes: limit_bytes })
    }

    /// Copies all of `input` to a new file.
    pub fn add(&mut self, mut input: impl Read) -> Result<Staged, StageError> {
        let mut file = self.create_file().map_err(StageError::Disk)?;
        let mut buffer = vec![0; 128 * 1024];
        loop {
            let n = match input.read(&mut buffer) {
                Ok(0) => return Ok(file.finish()),
                Ok(n) => n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(StageError::Input(error)),
            };
            file.take(&buffer[..n])?;
        }
    }

    /// Creates a new file that is written piece by piece.
    pub fn create_file(&mut self) -> Result<StagedFile<'_>, IoError> {
        let path = self.dir.join(self.next.to_string());
        self.next += 1;
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o444).open(&path).at("create", &path)?;
        Ok(StagedFile { file, path, hash: Hasher::default(), staging: self })
    }
}

/// A file in a staging area that is being written.
#[derive(Debug)]
pub struct StagedFile<'a> {
    file: File,
    path: PathBuf,
    hash: Hasher,
    staging: &'a mut Staging,
}

impl StagedFile<'_> {
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), StageError> {
        let too_large = StageError::TooLarge { limit_bytes: self.staging.limit_bytes };
        self.staging.left_bytes = self.staging.left_bytes.checked_sub(bytes.len() as u64).ok_or(too_large)?;
        self.file.write_all(bytes).at("write", &self.path).map_err(StageError::Disk)?;
        self.hash.update(bytes);
        Ok(())
    }

    pub fn finish(self) -> Staged {
        let (digest, size) = self.hash.finish();
        Staged { digest, size, path: self.path }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // A staging area has no subdirectories. If it cannot be removed now, the store removes it when it is opened
        // again.
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "a staging area stays until the store is opened again");
        }
    }
}

impl Staged {
    pub fn open(&self) -> Result<File, IoError> {
        File::open(&self.path).at("open", &self.path)
    }

    /// Makes the content durable, but not yet the name.
    pub fn flush(&self) -> Result<(), IoError> {
        self.open()?.sync_data().at("flush", &self.path)
    }
}

/// The largest accepted document. Real documents are far smaller.
pub const MAX_DOCUMENT_BYTES: u64 = 8 << 20;

/// Reads a small document into memory; `None` if it is larger than [`MAX_DOCUMENT_BYTES`].
pub fn read_document(path: &Path) -> Result<Option<Vec<u8>>, IoError> {
    let mut bytes = Vec::new();
    let file = File::open(path).at("open", path)?;
    file.take(MAX_DOCUMENT_BYTES + 1).read_to_end(&mut bytes).at("read", path)?;
    Ok(Some(bytes).filter(|bytes| bytes.len() as u64 <= MAX_DOCUMENT_BYTES))
}

//! Snapshots: the writable layers of containers, with the directories `upper` and `work` for overlayfs on one file
//! system.
//!
//! A snapshot is created by a rename, so it is always complete. It is not flushed: a program that syncs a file
//! also commits the directories above it. `volumes.rs` handles the files that outlive a container.

use std::fs;
use std::path::PathBuf;

use image_archive::{At, IoError};

use crate::durable::make_directory;
use crate::error::Error;
use crate::store::Store;
use crate::unpack::rename_new;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub upper: PathBuf,
    pub work: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} cannot be the id of a snapshot; use at most 200 letters, digits, \"_\", \".\" or \"-\", not a dot first"
)]
pub struct SnapshotIdError(pub String);

impl Store {
    /// Creates an empty snapshot. An existing one causes an error and is not reused, because it contains data of
    /// another container.
    pub fn create_snapshot(&self, id: &str) -> Result<Snapshot, Error> {
        let path = self.snapshot_path(id)?;
        let made = self.inner.temporary("snapshot");
        make_directory(&made, 0o700)?;
        // The mode of the upper directory becomes that of the container's root directory.
        make_directory(&made.join("upper"), 0o755)?;
        make_directory(&made.join("work"), 0o755)?;
        match rename_new(&made, &path) {
            Ok(()) => Ok(Snapshot { upper: path.join("upper"), work: path.join("work") }),
            Err(errno) => {
                self.inner.trash.discard(&made)?;
                if errno == rustix::io::Errno::EXIST {
                    return Err(Error::SnapshotExists { id: id.to_owned() });
                }
                Err(IoError::new("create", &path, errno).into())
            }
        }
    }

    /// Returns an existing snapshot, possibly of an earlier process.
    pub fn snapshot(&self, id: &str) -> Result<Option<Snapshot>, Error> {
        let path = self.snapshot_path(id)?;
        Ok(path.exists().then(|| Snapshot { upper: path.join("upper"), work: path.join("work") }))
    }

    /// Removes a snapshot; `false` if there was none. Its space is freed a little later.
    ///
    /// The overlay must be unmounted before. Otherwise, the files of the container disappear.
    pub fn remove_snapshot(&self, id: &str) -> Result<bool, Error> {
        let path = self.snapshot_path(id)?;
        Ok(self.inner.trash.discard(&path)?)
    }

    /// The ids of all snapshots, sorted.
    pub fn snapshots(&self) -> Result<Vec<String>, Error> {
        let dir = self.inner.root.join("snapshots");
        let mut ids = Vec::new();
        for entry in fs::read_dir(&dir).at("list", &dir)? {
            ids.push(entry.at("list", &dir)?.file_name().to_string_lossy().into_owned());
        }
        ids.sort();
        Ok(ids)
    }

    pub(crate) fn snapshot_path(&self, id: &str) -> Result<PathBuf, SnapshotIdError> {
        // Colons and commas are separators in the mount options of overlayfs.
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-');
        let good = (1..=200).contains(&id.len()) && !id.starts_with('.') && id.bytes().all(allowed);
        if good {
            Ok(self.inner.root.join("snapshots").join(id))
        } else {
            Err(SnapshotIdError(id.to_owned()))
        }
    }
}

//! Crash-safe replacement of files, and removal in the background.
//!
//! After a crash, a file has either its old or its new content. Removal renames a file or directory into `trash/` (one
//! atomic system call), and a background thread deletes it there. After a crash, the remaining contents of `trash/` are
//! deleted when the store is opened again.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread;

use image_archive::{At, IoError};
use rustix::fs::{Mode, OFlags};

/// Replaces `path` by `bytes`, atomically and durably. `tmp` must not be used by another writer.
pub(crate) fn replace_file(path: &Path, bytes: &[u8], tmp: &Path) -> Result<(), IoError> {
    durable_file::replace_from(tmp, path, bytes).at("replace", path)
}

pub(crate) fn sync_directory(path: &Path) -> Result<(), IoError> {
    File::open(path).and_then(|dir| dir.sync_all()).at("flush", path)
}

/// Creates a directory with exactly this mode, independently of the umask, or sets the mode of an existing one.
pub(crate) fn make_directory(path: &Path, mode: u32) -> Result<(), IoError> {
    use std::os::unix::fs::PermissionsExt;
    fs::create_dir_all(path).at("create", path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).at("set the mode of", path)
}

/// The directory for removed files, and the thread that empties it.
#[derive(Debug)]
pub(crate) struct Trash {
    dir: PathBuf,
    next: AtomicU64,
    wake: Option<Sender<()>>,
}

impl Trash {
    /// Opens the trash and starts to delete what an earlier process left in it.
    pub(crate) fn open(dir: PathBuf) -> Result<Trash, IoError> {
        make_directory(&dir, 0o700)?;
        let numbers = fs::read_dir(&dir).at("list", &dir)?.filter_map(|entry| {
            let name = entry.ok()?.file_name();
            name.to_str()?.parse::<u64>().ok()
        });
        let next = numbers.max().map_or(0, |highest| highest + 1);
        let (wake, woken) = mpsc::channel();
        let emptied = dir.clone();
        let work = move || {
            while let Ok(()) = woken.recv() {
                // One pass covers all requests so far.
                while woken.try_recv().is_ok() {}
                if let Err(error) = empty(&emptied) {
                    tracing::warn!(%error, cause = %error.source, "removed images and snapshots still take space");
                }
            }
        };
        let spawned = thread::Builder::new().name("image-trash".to_owned()).spawn(work);
        // Without a thread, the callers of `discard` empty the trash themselves.
        let wake = spawned.ok().map(|_| wake);
        let trash = Trash { dir, next: AtomicU64::new(next), wake };
        trash.empty_soon()?;
        Ok(trash)
    }

    /// Removes `path` by moving it to the trash; `false` if it did not exist. The space is freed a little later.
    pub(crate) fn discard(&self, path: &Path) -> Result<bool, IoError> {
        let target = self.dir.join(self.next.fetch_add(1, Ordering::Relaxed).to_string());
        match fs::rename(path, &target) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(source) => return Err(IoError { doing: "remove", path: path.to_owned(), source }),
        }
        self.empty_soon()?;
        Ok(true)
    }

    fn empty_soon(&self) -> Result<(), IoError> {
        match &self.wake {
            // The thread exists as long as the sender.
            Some(wake) => wake.send(()).map_err(io::Error::other).at("empty", &self.dir),
            None => empty(&self.dir),
        }
    }
}

/// Deletes everything in `dir`, with constant use of stack and descriptors.
fn empty(dir: &Path) -> Result<(), IoError> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let top = rustix::fs::open(dir, flags, Mode::empty()).at("open", dir)?;
    file_tree::removal::empty(top).at("remove", dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_deletions_are_continued() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["3/a/b", "3/c/d", "up-0/e/f", "up-1"] {
            fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        empty(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// Exceeds the limits of path length and open descriptors, as a hostile container can.
    #[test]
    fn a_very_deep_tree_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut here = rustix::fs::open(dir.path(), flags, Mode::empty()).unwrap();
        for _ in 0..5000 {
            rustix::fs::mkdirat(&here, "d", Mode::from_raw_mode(0o700)).unwrap();
            rustix::fs::openat(&here, "file", OFlags::CREATE, Mode::from_raw_mode(0o600)).unwrap();
            here = rustix::fs::openat(&here, "d", flags, Mode::empty()).unwrap();
        }
        drop(here);
        empty(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

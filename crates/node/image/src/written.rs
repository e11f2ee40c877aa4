//! Measures the disk space that a container uses by its writable layer, as `du` does.
//!
//! The container may change the tree in the meantime, and create links in it. No link is followed.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;

use image_archive::{At, IoError};
use rustix::fs::{AtFlags, Dir, FileType};
use rustix::io::Errno;

use crate::error::Error;
use crate::store::Store;
use crate::volumes;

/// The unit of `st_blocks` in bytes. Source: stat(3type).
const BLOCK: u64 = 512;

/// The space and the inodes that some files take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub bytes: u64,
    pub files: u64,
}

impl Store {
    /// Returns the size of all snapshots.
    pub fn size_of_snapshots(&self) -> std::io::Result<Size> {
        disk_usage(&self.inner.root.join("snapshots"))
    }

    /// Returns the size of everything else in the store.
    pub fn size_of_images(&self) -> std::io::Result<Size> {
        let snapshots = rustix::fs::stat(self.inner.root.join("snapshots"))?.st_ino;
        Ok(size(File::open(&self.inner.root)?.into(), &BTreeSet::from([snapshots]))?)
    }

    /// Returns the size of a snapshot in bytes, without its volumes; `None` if there is no such snapshot.
    pub fn written(&self, id: &str) -> Result<Option<u64>, Error> {
        let Some(snapshot) = self.snapshot(id)? else { return Ok(None) };
        let upper = &snapshot.upper;
        let root = match File::open(upper) {
            // The snapshot was just removed.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            other => other.at("open", upper)?,
        };
        let volumes = volumes::inodes(&snapshot)?;
        let size = size(root.into(), &volumes).map_err(|errno| IoError::new("measure", upper, errno))?;
        Ok(Some(size.bytes))
    }
}

/// Returns the size on disk of everything below a directory.
pub fn disk_usage(directory: &Path) -> std::io::Result<Size> {
    Ok(size(File::open(directory)?.into(), &BTreeSet::new())?)
}

/// Returns the size of everything below `root`, except the directories in `left_out`. Files with several names count
/// once.
fn size(root: OwnedFd, left_out: &BTreeSet<u64>) -> Result<Size, Errno> {
    let mut total = Size::default();
    let mut linked = BTreeSet::new();
    // Subdirectories that are still to be visited, each with its open parent, which is closed after the last of them.
    let mut pending: Vec<(Rc<OwnedFd>, CString)> = Vec::new();
    let mut next = Some(root);
    while let Some(directory) = next {
        let directory = Rc::new(directory);
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            let stat = match rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                other => other?,
            };
            let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
            if is_directory && left_out.contains(&stat.st_ino) {
                continue;
            }
            if is_directory || stat.st_nlink == 1 || linked.insert(stat.st_ino) {
                total.files += 1;
                total.bytes += u64::try_from(stat.st_blocks).unwrap_or_default() * BLOCK;
            }
            if is_directory {
                pending.push((Rc::clone(&directory), name.to_owned()));
            }
        }
        next = None;
        while next.is_none()
            && let Some((parent, name)) = pending.pop()
        {
            next = volumes::directory(&parent, &*name)?;
        }
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn counts_all_sibling_directories() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a", "b", "c", "d"] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("file"), vec![7; 1 << 20]).unwrap();
        }
        let Size { bytes, files } = size(File::open(dir.path()).unwrap().into(), &BTreeSet::new()).unwrap();
        assert_eq!((bytes >> 20, files), (4, 8));
    }

    #[test]
    fn counts_only_files_outside_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let volumes = ["/var/lib/db".to_owned(), "/none".to_owned()];
        let upper = store.continue_snapshot("a", &volumes, "kept").unwrap().upper;
        assert_eq!(store.written("a").unwrap(), Some(0));

        let mib = vec![7; 1 << 20];
        fs::create_dir_all(upper.join("var/lib/db/base")).unwrap();
        fs::write(upper.join("var/lib/db/base/table"), &mib).unwrap();
        fs::write(upper.join("var/log"), &mib).unwrap();
        fs::hard_link(upper.join("var/log"), upper.join("var/log.1")).unwrap();
        File::create(upper.join("sparse")).unwrap().set_len(1 << 40).unwrap();
        // The target of a link does not count.
        symlink(dir.path(), upper.join("outside")).unwrap();
        let mut deep = upper.join("deep");
        for _ in 0..600 {
            deep.push("d");
        }
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("last"), &mib).unwrap();

        let written = store.written("a").unwrap().unwrap();
        let directories = 610 * 4_096;
        assert!((2 << 20..(2 << 20) + directories).contains(&written), "{written}");
        assert_eq!(store.written("b").unwrap(), None);
    }
}

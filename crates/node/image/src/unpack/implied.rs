//! Implied directories: those that a layer contains although its archive does not list them.
//!
//! The layer does not define their owner and mode. `inherited` takes them from the layers below, unless the layer also
//! has a whiteout for the directory, which makes it a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, AsRawFd};

use rustix::io::Errno;

use super::tree::{Doing, Failure, Tree};

#[derive(Debug, Default)]
pub(super) struct Implied {
    /// The paths by inode number: a path can lead through links and change its meaning, but an inode cannot.
    paths: BTreeMap<u64, Vec<u8>>,
    /// The number of created directories and the length of their paths, for the limits.
    pub(super) count: u64,
    pub(super) path_bytes: u64,
}

impl Implied {
    /// Records a directory below `root` that was just created.
    pub(super) fn add(&mut self, root: &impl AsFd, dir: &impl AsFd) -> Result<(), Failure> {
        self.count += 1;
        let (root, path) = match (path_of(root), path_of(dir)) {
            (Ok(root), Ok(path)) => (root, path),
            // Containers cannot use this path either.
            (_, Err(Errno::NAMETOOLONG)) => return Ok(()),
            (Err(errno), _) | (_, Err(errno)) => return Err(("find the path of a directory", errno).into()),
        };
        if let Some(path) = path.strip_prefix(root.as_slice()).and_then(|path| path.strip_prefix(b"/")) {
            self.path_bytes += path.len() as u64;
            self.paths.insert(inode(dir)?, path.to_vec());
        }
        Ok(())
    }

    /// Removes a directory that the archive lists later, or that replaces the one of lower layers.
    pub(super) fn remove(&mut self, dir: &impl AsFd) -> Result<(), Failure> {
        if !self.paths.is_empty() {
            self.paths.remove(&inode(dir)?);
        }
        Ok(())
    }
}

impl Tree {
    /// Returns the paths of all implied directories that no later entry replaced.
    pub(super) fn implied_directories(&self) -> Result<BTreeSet<Vec<u8>>, Failure> {
        let mut paths = BTreeSet::new();
        for (expected, path) in &self.implied.paths {
            if let Some(dir) = self.existing_directory(path)?
                && inode(&dir)? == *expected
            {
                paths.insert(path.clone());
            }
        }
        Ok(paths)
    }
}

fn inode(dir: &impl AsFd) -> Result<u64, Failure> {
    Ok(rustix::fs::fstat(dir).doing("look at a directory")?.st_ino)
}

fn path_of(dir: &impl AsFd) -> Result<Vec<u8>, Errno> {
    let link = format!("/proc/self/fd/{}", dir.as_fd().as_raw_fd());
    Ok(rustix::fs::readlink(link, Vec::new())?.into_bytes())
}

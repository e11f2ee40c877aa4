//! Shows that a copy will succeed, before the data that it replaces is deleted.

use std::collections::HashSet;
use std::path::Path;

use super::jobs::{self, Part};
use super::{Copying, in_parallel, receive};
use crate::error::{At, Error};
use crate::source::{Source, Wanted, Writers};
use crate::tree::Tree;

/// The unit in which file systems allocate space.
const PAGE_BYTES: u64 = 4096;

impl Copying {
    /// Checks that the source fits once `replaced` is deleted, and reads all of it. Writes nothing.
    ///
    /// `promised_bytes` of the free space are meant for other copies. Returns the bytes that this one takes of it.
    pub fn rehearse(&self, source: &dyn Source, replaced: &Path, promised_bytes: u64) -> Result<u64, Error> {
        let listing = receive(source, Writers::Stopped)?;
        let jobs = jobs::plan(&listing, &vec![true; listing.len()]);
        let files = jobs.iter().map(|job| job.entry().allocated_bytes.next_multiple_of(PAGE_BYTES));
        let directories = listing.iter().filter(|entry| entry.is_directory()).map(|_| PAGE_BYTES);
        let needed: u64 = files.chain(directories).sum();
        let target = self.target.shown(b"");
        let freed = used_bytes(replaced, &target)? + used_bytes(&target, &target)?;
        self.target.space().require(needed + promised_bytes, freed)?;
        let wanted = |&Part { job, offset, length }: &Part<'_>| {
            let entry = job.entry();
            Wanted { path: entry.path.clone(), version: entry.version, offset, length, hashes: Vec::new() }
        };
        in_parallel(jobs::requests(&jobs), |parts| {
            let request = Vec::from_iter(parts.iter().filter(|part| part.length > 0).map(wanted));
            source.read(&request, &mut |_| Ok(()))
        })?;
        Ok(needed.saturating_sub(freed))
    }
}

/// Returns the space that a directory takes on the file system of `target`.
pub(crate) fn used_bytes(directory: &Path, target: &Path) -> Result<u64, Error> {
    let device = |path: &Path| rustix::fs::stat(path).map(|stat| stat.st_dev).at("look at", path);
    if device(directory)? != device(target)? {
        return Ok(0);
    }
    let mut inodes = HashSet::new();
    let mut bytes = 0;
    Tree::open(directory)?.walk(|_, entry| {
        if inodes.insert(entry.stat.stx_ino) {
            bytes += entry.stat.stx_blocks * 512;
        }
        Ok(())
    })?;
    Ok(bytes)
}

//! Copies a volume in passes while programs write to it, until a final pass without writers makes both equal.
//!
//! A pass lists the source and copies the files that changed since they were last read. Of those, only the blocks that
//! differ are sent. A restarted process has no memory of earlier passes, so its first pass compares the blocks of all
//! files.
//!
//! # Why no change is missed
//!
//! A file counts as unchanged if it has the same inode, size and ctime as when it was last read, and if that ctime was
//! *settled*. Only the second condition makes the first one reliable, because not every write sets the ctime: after the
//! first write to a page of a shared mapping, the page stays writable, and further writes to it are invisible to the
//! kernel until it cleans the page.
//!
//! So before it lists the files, the source notes the time T and calls syncfs(2). That cleans all pages which were
//! written before T, and the next write to one of them faults and sets a new ctime. There are two cases for a write
//! after a file was read:
//!
//! - It sets the ctime. The next pass sees another version.
//! - It goes to a page that became writable after T. Then the ctime was set at that moment, after T. Such a ctime is
//!   not settled, and the next pass reads the file again, whatever its version is.
//!
//! `local` subtracts a margin from T for the granularity of the clocks, and for calls of write(2) in progress. All
//! times are of the file system of the source. The same holds if only the files that are about to be read are flushed,
//! after the listing, as in `LocalVolume::relist`.
//!
//! The final pass needs no syncfs(2), because nothing writes after it. The files that it reads do not count as settled,
//! in case the service continues on the source.
//!
//! # What is equal afterwards
//!
//! Names, types, contents, holes, hard links, owners, modes, modification times, ACLs, file capabilities, and the
//! attributes `user.*` and `trusted.*`. Sockets, inode flags (chattr(1)) and space that is reserved but unwritten are
//! not copied.
//!
//! # Space
//!
//! A pass fails before it copies any content if the changed files do not fit, and whenever a write would use part
//! of the reserve (see `space`). Temporary copies of local files use reflinks where the file system has them, which
//! need neither space nor a comparison.
//!
//! # Costs
//!
//! A pass needs about 300 bytes of memory per entry, and 100 between passes. Files that change again need
//! 33 bytes per block (see `hashes`).

mod hashes;
mod jobs;
mod known;
mod rehearsal;
mod transfer;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use volume_archive::entry::Entry;

use crate::checks::check_entry;
use crate::error::{At, Error};
use crate::local::RECORD;
use crate::source::{Source, Writers};
use crate::store::Temporary;
use crate::target::Target;
use crate::tree::version_of;
use hashes::Hashes;
use known::Known;
pub(crate) use rehearsal::used_bytes;
pub use transfer::{THREADS, in_parallel};

/// The copy of one volume, in progress.
#[derive(Debug)]
pub struct Copying {
    target: Target,
    known: Known,
    /// The hashes of the files that the previous pass compared, if it succeeded.
    hashes: HashMap<Vec<u8>, Hashes>,
    progress: Arc<Progress>,
    /// Whether the copy has to survive a crash of the host.
    is_durable: bool,
    /// Whether files are cloned. The first refusal of the file system ends it.
    tries_reflinks: bool,
}

/// The work of one pass. Repeat passes until one is cheap, then stop the service and run the final one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassReport {
    /// The number of entries in the source: files, directories and all other types.
    pub entries: u64,
    /// Entries that were new, or changed since the last pass.
    pub changed: u64,
    /// The total size of changed files, of which the source reads all blocks.
    pub bytes_compared: u64,
    /// The size of the blocks that differed, and were sent.
    pub bytes_sent: u64,
    pub duration: Duration,
}

/// Counters of the current pass, which other threads can read.
#[derive(Debug, Default)]
pub struct Progress {
    total: AtomicU64,
    compared: AtomicU64,
    sent: AtomicU64,
}

impl Progress {
    /// The total size of the files that changed; 0 until all files are listed.
    pub fn bytes_total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// The part of [`Progress::bytes_total`] that this pass has compared and copied so far.
    pub fn bytes_compared(&self) -> u64 {
        self.compared.load(Ordering::Relaxed)
    }

    pub fn bytes_sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    fn reset(&self) {
        for counter in [&self.total, &self.compared, &self.sent] {
            counter.store(0, Ordering::Relaxed);
        }
    }
}

impl Copying {
    /// Opens an existing directory as the target. Content that is already there is reused, and removed if the source
    /// does not have it. Nothing else may use the directory until the final pass has succeeded.
    pub fn new(target: &Path) -> Result<Copying, Error> {
        Target::open(target).map(Copying::to)
    }

    pub(crate) fn to(target: Target) -> Copying {
        Copying {
            target,
            known: Known::default(),
            hashes: HashMap::new(),
            progress: Arc::default(),
            is_durable: true,
            tries_reflinks: false,
        }
    }

    /// Like [`Copying::new`], for a copy that need not survive a crash. Its passes do not wait for the disk.
    pub fn temporary(target: &Temporary) -> Result<Copying, Error> {
        Ok(Copying { is_durable: false, tries_reflinks: true, ..Copying::new(target.path())? })
    }

    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Copies what changed since the last pass, and makes it durable. All passes need the same source.
    ///
    /// After a pass with [`Writers::Stopped`], the target is equal to the source. After an error, the next pass
    /// continues from what was copied.
    pub fn pass(&mut self, source: &dyn Source, writers: Writers) -> Result<PassReport, Error> {
        let started = Instant::now();
        self.progress.reset();
        let mut hashes = std::mem::take(&mut self.hashes);
        let listing = receive(source, writers)?;
        let changed = self.known.compare(&listing);
        self.arrange(&listing, &changed)?;
        let mut jobs = Vec::new();
        for job in jobs::plan(&listing, &changed) {
            // The record can be on another file system, whose refusal says nothing about the other files.
            if self.tries_reflinks && job.size() > 0 && job.entry().path != RECORD.as_bytes() {
                // Even a failed attempt empties the target's file.
                hashes.remove(&job.entry().path);
                if self.reflink(source, writers, &job)? {
                    continue;
                }
            }
            jobs.push(job);
        }
        // Hashes are reused only for files with one name: a path with hard links may be linked to another file now.
        for job in jobs.iter_mut().filter(|job| job.names.len() == 1) {
            job.hashes = hashes.remove(&job.entry().path).unwrap_or_default();
        }
        self.target.space().expect(self.growth(&jobs)?)?;
        let bytes_compared = jobs.iter().map(jobs::Job::size).sum();
        self.progress.total.store(bytes_compared, Ordering::Relaxed);
        transfer::run(&self.target, source, writers, &jobs, &mut self.known, &self.progress)?;
        let compared = jobs.into_iter().filter(|job| !job.hashes.is_empty());
        self.hashes = compared.map(|job| (job.entry().path.clone(), job.hashes)).collect();
        self.finish_directories(&listing, &changed)?;
        if self.is_durable {
            self.target.sync()?;
        }
        Ok(PassReport {
            entries: listing.len() as u64,
            changed: changed.iter().filter(|changed| **changed).count() as u64,
            bytes_compared,
            bytes_sent: self.progress.bytes_sent(),
            duration: started.elapsed(),
        })
    }

    /// Creates new directories, and removes what the source does not have. This comes first, because it frees space.
    fn arrange(&self, listing: &[Entry], changed: &[bool]) -> Result<(), Error> {
        let directories =
            listing.iter().zip(changed).filter(|(entry, changed)| **changed && entry.is_directory());
        for (directory, _) in directories {
            let is_new = !directory.path.is_empty() && self.target.make_directory(directory)?;
            if !is_new {
                self.target.remove_others(&directory.path, |path, is_directory| {
                    self.known.is_listed(path, is_directory)
                })?;
            }
        }
        Ok(())
    }

    /// Clones a file (ioctl_ficlone(2)); `false` if its blocks have to be copied instead.
    fn reflink(&mut self, source: &dyn Source, writers: Writers, job: &jobs::Job<'_>) -> Result<bool, Error> {
        let entry = job.entry();
        let path = self.target.shown(&entry.path);
        let Some(original) = source.file(&entry.path)? else { return Ok(false) };
        self.target.claim(&job.names)?;
        let copy = self.target.file(&entry.path)?;
        // A clone cannot end in the middle of a block of a longer file.
        copy.set_len(0).at("set the size of", &path)?;
        if rustix::fs::ioctl_ficlone(&copy, &original).is_err() {
            self.tries_reflinks = false;
            return Ok(false);
        }
        self.target.finish(entry)?;
        if version_of(&original).at("look at the original of", &path)? == entry.version {
            job.names.iter().for_each(|name| self.known.finish(name));
        } else if writers == Writers::Stopped {
            return Err(Error::StillChanging { path });
        }
        Ok(true)
    }

    /// Returns the bytes by which the target grows.
    fn growth(&self, jobs: &[jobs::Job<'_>]) -> Result<u64, Error> {
        let (mut wanted, mut present) = (0_u64, 0_u64);
        for file in jobs.iter().filter(|job| job.size() > 0).map(jobs::Job::entry) {
            wanted = wanted.saturating_add(file.allocated_bytes);
            present = present.saturating_add(self.target.allocated_bytes(&file.path)?);
        }
        Ok(wanted.saturating_sub(present))
    }

    /// Sets the attributes of directories after their content, which changes their times.
    fn finish_directories(&mut self, listing: &[Entry], changed: &[bool]) -> Result<(), Error> {
        let directories = listing.iter().zip(changed).filter(|(entry, _)| entry.is_directory());
        for (directory, changed) in directories {
            if *changed || self.target.has_other_time(directory)? {
                self.target.finish(directory)?;
            }
            if *changed {
                self.known.finish(directory);
            }
        }
        Ok(())
    }
}

/// Receives the complete listing. It is checked, because another node sent it.
fn receive(source: &dyn Source, writers: Writers) -> Result<Vec<Entry>, Error> {
    let mut listing = Vec::new();
    source.list(writers, &mut |batch| {
        batch.iter().try_for_each(check_entry)?;
        listing.extend(batch);
        Ok(())
    })?;
    // The listing must begin with the root directory, so that an empty answer cannot delete the target's content.
    match listing.first() {
        Some(root) if root.path.is_empty() => Ok(listing),
        _ => Err(Error::unexpected("a listing must start with the root of the volume", b"")),
    }
}

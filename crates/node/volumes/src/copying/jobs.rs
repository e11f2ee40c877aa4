//! Plans the transfer of changed files: which names belong to one file, and which ranges are requested together.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use volume_archive::blocks::BLOCK_BYTES;
use volume_archive::entry::{Entry, Kind};

use super::hashes::Hashes;

/// The largest number of files in one request. Batching saves a round trip for each small file.
const MAX_PARTS: usize = 256;
/// The largest number of blocks in one request: 64 MiB, or 16 KiB of hashes.
const MAX_BLOCKS: u64 = 512;

/// A file, link, fifo or device to copy.
#[derive(Debug)]
pub(super) struct Job<'a> {
    /// All its names. There are several if it has hard links.
    pub(super) names: Vec<&'a Entry>,
    /// The bytes of the target that can be reused, from the beginning.
    pub(super) reusable: AtomicU64,
    pub(super) hashes: Hashes,
    /// The bytes that are not compared yet.
    left: AtomicU64,
    /// Whether the file changed since it was listed.
    pub(super) is_stale: AtomicBool,
}

/// A byte range of one job's file. Jobs without content have one empty part.
#[derive(Debug)]
pub(super) struct Part<'a> {
    pub(super) job: &'a Job<'a>,
    pub(super) offset: u64,
    pub(super) length: u64,
}

impl<'a> Job<'a> {
    fn new(names: Vec<&'a Entry>) -> Job<'a> {
        let job = Job {
            names,
            reusable: AtomicU64::new(0),
            hashes: Hashes::default(),
            left: AtomicU64::new(0),
            is_stale: AtomicBool::new(false),
        };
        job.left.store(job.size(), Ordering::Relaxed);
        job
    }

    /// Returns the entry of the file's first name. Its other hard links were listed later, and can show a newer
    /// version.
    pub(super) fn entry(&self) -> &'a Entry {
        self.names[0]
    }

    pub(super) fn size(&self) -> u64 {
        if self.entry().kind == Kind::File { self.entry().version.size } else { 0 }
    }

    /// Records that a part is complete, and returns whether it was the last one.
    pub(super) fn complete(&self, length: u64) -> bool {
        self.left.fetch_sub(length, Ordering::AcqRel) == length
    }
}

/// Returns a job for each changed file. All names of a file with hard links are in one job.
pub(super) fn plan<'a>(listing: &'a [Entry], changed: &[bool]) -> Vec<Job<'a>> {
    let mut linked: BTreeMap<u64, (Vec<&Entry>, bool)> = BTreeMap::new();
    let mut jobs = Vec::new();
    for (entry, changed) in listing.iter().zip(changed).filter(|(entry, _)| !entry.is_directory()) {
        if entry.links > 1 {
            let (names, any_changed) = linked.entry(entry.version.inode).or_default();
            names.push(entry);
            *any_changed |= changed;
        } else if *changed {
            jobs.push(Job::new(vec![entry]));
        }
    }
    jobs.extend(linked.into_values().filter(|(_, changed)| *changed).map(|(names, _)| Job::new(names)));
    jobs
}

/// Groups the ranges of all jobs into requests of a limited size.
pub(super) fn requests<'a>(jobs: &'a [Job<'a>]) -> impl Iterator<Item = Vec<Part<'a>>> {
    let (mut next, mut offset) = (0, 0);
    std::iter::from_fn(move || {
        let mut parts = Vec::new();
        let mut blocks = MAX_BLOCKS;
        while let Some(job) = jobs.get(next).filter(|_| parts.len() < MAX_PARTS && blocks > 0) {
            let length = (job.size() - offset).min(blocks * BLOCK_BYTES);
            blocks -= length.div_ceil(BLOCK_BYTES);
            parts.push(Part { job, offset, length });
            offset += length;
            if offset == job.size() {
                (next, offset) = (next + 1, 0);
            }
        }
        Some(parts).filter(|parts| !parts.is_empty())
    })
}

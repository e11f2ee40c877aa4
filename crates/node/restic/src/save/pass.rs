//! Reads the chunks of changed files, and decides for each whether it is uploaded now or staged.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::SeekFrom;
use volumes::{Entry, LocalVolume, Source, Writers, read_block, version_of};

use super::chunk::{Chunk, fingerprints};
use super::packer::Packer;
use super::staging::Staging;
use crate::access::CHUNK_BYTES;
use crate::error::Error;
use crate::node::as_path;

/// The share of the staging room up to which whole chunks are staged before the freeze.
const CHUNKS_PERCENT: u64 = 25;
/// The same for changed blocks. The rest is kept for the freeze.
const BLOCKS_PERCENT: u64 = 50;

pub(super) struct Pass<'a> {
    pub(super) original: &'a LocalVolume,
    pub(super) staging: &'a Staging,
    pub(super) packer: &'a Packer<'a>,
    pub(super) writers: Writers,
    pub(super) findings: Mutex<Findings>,
}

#[derive(Default)]
pub(super) struct Findings {
    /// The files that did not keep their listed versions.
    pub(super) changed: BTreeSet<Vec<u8>>,
    /// The room that the changes of unsettled files would have taken during a freeze.
    pub(super) growth_bytes: u64,
    /// The time that all threads together have spent comparing unsettled files.
    pub(super) comparing: Duration,
}

impl Pass<'_> {
    /// Brings the chunk with this number up to date.
    pub(super) fn update(&self, entry: &Entry, number: usize, chunk: &mut Chunk) -> Result<(), Error> {
        let begun = Instant::now();
        let Some(file) = self.original.file(&entry.path)? else {
            self.findings.lock().changed.insert(entry.path.clone());
            *chunk = Chunk::unread(chunk.cut);
            return Ok(());
        };
        let failed = |error| unreadable(&entry.path, &error);
        let is_hole = is_hole(&file, entry, number);
        let data = if is_hole { Vec::new() } else { read(&file, number).map_err(failed)? };
        if version_of(&file).map_err(failed)? != entry.version {
            self.findings.lock().changed.insert(entry.path.clone());
        }
        if data.is_empty() {
            chunk.set_stored(Vec::new(), if is_hole { CHUNK_BYTES } else { 0 }, Vec::new());
        } else if entry.is_settled && chunk.fingerprints.is_empty() {
            upload(self.packer, &data, chunk)?;
        } else {
            self.compare(&data, chunk, begun)?;
        }
        if self.writers == Writers::Running {
            self.staging.pace()?;
        }
        self.packer.objects.progress.advance(chunk.length as u64);
        Ok(())
    }

    /// Takes content that may change again.
    fn compare(&self, data: &[u8], chunk: &mut Chunk, begun: Instant) -> Result<(), Error> {
        let fingerprints = fingerprints(data);
        self.findings.lock().comparing += begun.elapsed();
        if fingerprints == chunk.fingerprints {
            return Ok(());
        }
        let first = chunk.fingerprints.is_empty().then(|| chunk.cut.blobs(self.packer, data));
        if !first.as_ref().is_some_and(|blobs| blobs.are_stored(self.packer)) {
            let growth = chunk.growth(data, &fingerprints);
            self.findings.lock().growth_bytes += growth;
            let is_staged = match (self.writers, &first) {
                (Writers::Stopped, _) => true,
                // The first pack shows before the freeze whether the destination has room.
                (Writers::Running, Some(_)) => {
                    self.staging.used_percent()? < CHUNKS_PERCENT && self.packer.uploaded_bytes() > 0
                }
                (Writers::Running, None) => growth == 0 || self.staging.used_percent()? < BLOCKS_PERCENT,
            };
            if is_staged {
                return chunk.stage(data, fingerprints, self.staging);
            }
        }
        let blobs = first.unwrap_or_else(|| chunk.cut.blobs(self.packer, data));
        chunk.set_stored(blobs.store(self.packer)?, data.len(), fingerprints);
        Ok(())
    }
}

pub(super) fn upload(packer: &Packer<'_>, data: &[u8], chunk: &mut Chunk) -> Result<(), Error> {
    chunk.set_stored(chunk.cut.blobs(packer, data).store(packer)?, data.len(), Vec::new());
    Ok(())
}

/// Returns as much of a chunk as the file has.
pub(super) fn read(file: &File, number: usize) -> io::Result<Vec<u8>> {
    let offset = (number * CHUNK_BYTES) as u64;
    let mut data = vec![0; CHUNK_BYTES.min(file.metadata()?.len().saturating_sub(offset) as usize)];
    read_block(file, &mut data, offset).map(|()| data)
}

/// Whether a chunk has its full size, and no data.
fn is_hole(file: &File, entry: &Entry, number: usize) -> bool {
    let start = (number * CHUNK_BYTES) as u64;
    let end = start + CHUNK_BYTES as u64;
    end <= entry.version.size
        && match rustix::fs::seek(file, SeekFrom::Data(start)) {
            Ok(data) => data >= end,
            Err(errno) => errno == rustix::io::Errno::NXIO,
        }
}

pub(super) fn unreadable(path: &[u8], error: &io::Error) -> Error {
    Error::Files(format!("cannot read {:?}: {error}", as_path(path)))
}

//! The local place for blocks that are uploaded after the freeze: one sparse file, with a slot for each chunk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use volumes::Space;

use crate::access::CHUNK_BYTES;
use crate::error::Error;

/// A disk with less room is replaced by this much memory, so that a full disk can be backed up.
const MEMORY_BYTES: u64 = 32 << 20;
/// The disk writes this much within a fraction of a second.
const MAX_UNFLUSHED_BYTES: u64 = 8 << 20;

pub(super) struct Staging {
    pub(super) directory: PathBuf,
    file: File,
    /// `None` if the file is in memory.
    disk: Option<Space>,
    slots: AtomicU64,
    used_bytes: AtomicU64,
    written_bytes: AtomicU64,
    flushed_bytes: Mutex<u64>,
}

impl Staging {
    pub(super) fn create(directory: &Path) -> Result<Staging, Error> {
        let space = Space::around(directory)?;
        let disk = (space.room()? > MEMORY_BYTES).then_some(space);
        let file = match disk {
            Some(_) => File::create_new(directory.join("blocks")),
            None => memfd_create("blocks", MemfdFlags::CLOEXEC).map(File::from).map_err(io::Error::from),
        };
        let file = file.map_err(|error| failed(directory, &error))?;
        Ok(Staging {
            directory: directory.to_owned(),
            file,
            disk,
            slots: 0.into(),
            used_bytes: 0.into(),
            written_bytes: 0.into(),
            flushed_bytes: 0.into(),
        })
    }

    /// Returns the offset of an unused slot.
    pub(super) fn new_slot(&self) -> u64 {
        self.slots.fetch_add(1, Relaxed) * CHUNK_BYTES as u64
    }

    fn room(&self) -> Result<u64, Error> {
        let in_memory = MEMORY_BYTES.saturating_sub(self.used_bytes.load(Relaxed));
        Ok(self.disk.as_ref().map_or(Ok(in_memory), Space::room)?)
    }

    /// Returns the share of the available room that is used.
    pub(super) fn used_percent(&self) -> Result<u64, Error> {
        let used = self.used_bytes.load(Relaxed);
        Ok((used * 100).checked_div(used.saturating_add(self.room()?)).unwrap_or(100))
    }

    /// Fails unless this many further bytes fit.
    pub(super) fn require(&self, bytes: u64) -> Result<(), Error> {
        if bytes <= self.room()? {
            return Ok(());
        }
        let needed_mib = (self.used_bytes.load(Relaxed) + bytes).div_ceil(1 << 20);
        let disk = self.directory.parent().unwrap_or(&self.directory);
        Err(Error::NoRoom(format!("no room for {needed_mib} MiB in {}", disk.display())))
    }

    /// Counts bytes that are about to be written to new places. Fails unless they fit.
    pub(super) fn take(&self, bytes: u64) -> Result<(), Error> {
        self.require(bytes)?;
        self.used_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    pub(super) fn write(&self, block: &[u8], offset: u64) -> Result<(), Error> {
        self.written_bytes.fetch_add(block.len() as u64, Relaxed);
        self.file.write_all_at(block, offset).map_err(|error| failed(&self.directory, &error))
    }

    /// Flushes what has been written, if that is much, and then leaves the disk to other programs for as long.
    ///
    /// The blocks need not be durable. But the kernel would flush gigabytes of them at once, and the commits of a database
    /// on this disk would queue up behind them.
    pub(super) fn pace(&self) -> Result<(), Error> {
        // The lock makes all threads of the pass wait.
        let mut flushed = self.flushed_bytes.lock();
        let written = self.written_bytes.load(Relaxed);
        if written - *flushed >= MAX_UNFLUSHED_BYTES {
            let begun = Instant::now();
            self.file.sync_data().map_err(|error| failed(&self.directory, &error))?;
            *flushed = written;
            std::thread::sleep(begun.elapsed());
        }
        Ok(())
    }

    pub(super) fn read(&self, block: &mut [u8], offset: u64) -> Result<(), Error> {
        self.file.read_exact_at(block, offset).map_err(|error| failed(&self.directory, &error))
    }
}

fn failed(directory: &Path, error: &io::Error) -> Error {
    Error::Files(format!("cannot keep changed blocks in {}: {error}", directory.display()))
}

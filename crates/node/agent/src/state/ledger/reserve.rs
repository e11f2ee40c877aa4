//! A file that keeps disk space for the ledger.
//!
//! A replica stops only after a save. Without this space, a volume that has filled the disk could not be deleted.

use std::{
    fs::{File, OpenOptions},
    io,
    path::Path,
};

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

const RESERVE_BYTES: u64 = 8 << 20;
/// The reserve is released in parts, because a replica may take each of them within a moment.
const PART_BYTES: u64 = 512 << 10;
/// The reserve is taken only from a disk with this much free space.
const MIN_FREE_BYTES: u64 = 8 * RESERVE_BYTES;

fn open(ledger: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).write(true).truncate(false).open(ledger.with_extension("reserve"))
}

/// Restores the full size, if the disk has room.
pub(super) fn refill(ledger: &Path) -> io::Result<()> {
    let file = open(ledger)?;
    if file.metadata()?.len() < RESERVE_BYTES {
        let disk = fstatvfs(&file)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) >= MIN_FREE_BYTES {
            fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES)?;
        }
    }
    Ok(())
}

/// Frees one part. Returns `false` if none is left.
pub(super) fn release(ledger: &Path) -> io::Result<bool> {
    let file = open(ledger)?;
    let bytes = file.metadata()?.len();
    file.set_len(bytes.saturating_sub(PART_BYTES))?;
    Ok(bytes > 0)
}

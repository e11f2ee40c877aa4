//! The lease on disk, for the keepers of containers that need it and for the next agent.
//!
//! The file is next to the runtime's state. It has the time of the SIGKILL in eight bytes (see
//! [`runtime::StartRequest::deadline`]), followed by the id of the boot for which this time is valid. Each lease
//! renewal overwrites it in place, because keepers hold it open. It is not synced: after a reboot no container runs,
//! and new ones start under a new lease.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use model::{Millis, Settings, Timestamp};

use crate::state::clock::{BOOT_ID, BootTime, Clock};

const TIME_BYTES: usize = 8;

#[derive(Debug)]
pub(crate) struct LeaseFile {
    file: File,
    clock: Clock,
}

impl LeaseFile {
    /// Opens or creates the file. Also returns the end of the last lease that an earlier agent received since the boot.
    pub(crate) fn open(path: &Path, clock: Clock) -> io::Result<(LeaseFile, Option<Timestamp>)> {
        LeaseFile::open_in(path, clock, std::fs::read_to_string(BOOT_ID)?.trim())
    }

    fn open_in(path: &Path, clock: Clock, boot: &str) -> io::Result<(LeaseFile, Option<Timestamp>)> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let lease = LeaseFile { file, clock };
        let mut stored = vec![0; TIME_BYTES + boot.len()];
        if lease.file.read_exact_at(&mut stored, 0).is_ok() && stored[TIME_BYTES..] == *boot.as_bytes() {
            let mut bytes = [0; TIME_BYTES];
            bytes.copy_from_slice(&stored[..TIME_BYTES]);
            let kill_at = clock.at(BootTime(Millis(u64::from_le_bytes(bytes))));
            let until = Timestamp(kill_at.0.saturating_sub(Settings::LEASE_GRACE.0));
            // Zeros are no lease that has ended at the boot: its extension could still last.
            return Ok((lease, (bytes != [0; TIME_BYTES]).then_some(until)));
        }
        lease.file.write_all_at(&[&[0; TIME_BYTES], boot.as_bytes()].concat(), 0)?;
        Ok((lease, None))
    }

    /// Extends the lease. Must be called before the core learns of the new lease.
    pub(crate) fn renew(&self, until: Timestamp) -> io::Result<()> {
        let BootTime(kill_at) = self.clock.boot_time(until + Settings::LEASE_GRACE);
        self.file.write_all_at(&kill_at.0.to_le_bytes(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_survives_the_agent_but_not_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lease");
        let clock = Clock::open(&dir.path().join("clock"), None).unwrap();
        let (first, stored) = LeaseFile::open_in(&path, clock, "boot-1").unwrap();
        assert_eq!(stored, None);
        let until = clock.now() + Millis::from_secs(15);
        first.renew(until).unwrap();
        let (_, stored) = LeaseFile::open_in(&path, clock, "boot-1").unwrap();
        assert_eq!(stored, Some(until));
        // The file was not replaced, because keepers hold it open.
        assert_eq!(first.file.metadata().unwrap().len(), 8 + 6);
        let (_, stored) = LeaseFile::open_in(&path, clock, "boot-2").unwrap();
        assert_eq!(stored, None);
        let (_, stored) = LeaseFile::open_in(&path, clock, "boot-2").unwrap();
        assert_eq!(stored, None);
    }
}

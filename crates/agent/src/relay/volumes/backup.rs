//! Writes the archive of a copy, with the files of one moment.
//!
//! If a replica uses the copy, passes make a temporary copy while it runs, and its containers are frozen for the last
//! one. The archive then has the files that a crash of all its processes would have left. Other copies are read
//! directly.

use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

use model::{CopyId, VolumeKey};
use runtime::FreezeError;
use volumes::{Compression, Copying, LocalVolume, Temporary, Watched, Writers};

use crate::host::{CopyLock, Host, freezes::MAX_FREEZE};

/// After a pass that takes no longer, another one would not shorten the freeze noticeably.
const SHORT_PASS: Duration = Duration::from_millis(100);
const MAX_PASSES: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "the backup of a running service needs room for a second copy: {shortage}; free space there, move the volume \
         to a larger disk with `wharf volume move`, or stop the service with `wharf scale SERVICE 0 --wait`, after which a \
         backup needs no space"
    )]
    NoRoom { shortage: String },
    #[error(
        "the service changes so much that it would be frozen for about {} s, and the limit is {} s; try again when it \
         writes less, or stop it with `wharf scale SERVICE 0 --wait` first",
        .0.as_secs(),
        MAX_FREEZE.as_secs()
    )]
    TooBusy(Duration),
    #[error("the replica did not stay frozen for the last changes; try again when it runs, or has stopped")]
    Freeze(#[from] FreezeError),
    #[error("a replica has started with the volume while it was read; try again")]
    Started,
    #[error(transparent)]
    Volume(#[from] volumes::Error),
}

pub(crate) struct Backup<'a> {
    pub(crate) host: &'a Host,
    pub(crate) key: &'a VolumeKey,
    pub(crate) id: CopyId,
    pub(crate) is_cancelled: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> Backup<'a> {
    pub(super) fn write(&self, output: impl Write) -> Result<(), Error> {
        let (source, lock) = self.host.lock_for_reading(self.key, self.id)?;
        if !self.host.uses_copy(self.id) {
            return write_unused(&source, &lock, output);
        }
        match self.snapshot(&source) {
            Ok(snapshot) => {
                drop(lock);
                let directory = LocalVolume::open(snapshot.path())?;
                Ok(volumes::write_archive(&directory, Writers::Stopped, Compression::Zstd, output)?)
            }
            Err(Error::Volume(error)) if error.is_out_of_space() => {
                // The full disk may be the reason why the containers do not run.
                let (_, lock) = self.host.lock_for_reading(self.key, self.id)?;
                match self.host.runs_with_copy(self.id) {
                    true => Err(Error::NoRoom { shortage: error.to_string() }),
                    false => write_unused(&source, &lock, output),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Returns a copy with the files of one moment.
    fn snapshot(&self, directory: &LocalVolume) -> Result<Temporary, Error> {
        let snapshot = self.host.create_temporary_copy()?;
        let source = Watched { source: directory, watch: &|_| self.check() };
        let mut copying = Copying::temporary(&snapshot)?;
        let mut last = Duration::MAX;
        for _ in 0..MAX_PASSES {
            let before = std::mem::replace(&mut last, copying.pass(&source, Writers::Running)?.duration);
            if last <= SHORT_PASS || last >= before / 4 * 3 {
                break;
            }
        }
        if last > MAX_FREEZE {
            return Err(Error::TooBusy(last));
        }
        let _no_starts = self.lock_exclusively()?;
        let frozen = self.host.freeze_users(&[self.id])?;
        let begun = Instant::now();
        let watch =
            |_| if begun.elapsed() > MAX_FREEZE { Err(volumes::Error::Cancelled) } else { self.check() };
        let copied = copying.pass(&Watched { source: directory, watch: &watch }, Writers::Stopped);
        // A freeze that has ended early explains the errors of the pass as well.
        frozen.freeze.check()?;
        drop(frozen);
        let frozen_ms = begun.elapsed().as_millis();
        tracing::info!(volume = %self.key, frozen_ms, "a replica was frozen for a backup");
        match copied {
            Ok(_) => Ok(snapshot),
            Err(volumes::Error::Cancelled) if !(self.is_cancelled)() => {
                Err(FreezeError::Expired(MAX_FREEZE).into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Waits for starts of containers, and for the freezes of other backups.
    pub(crate) fn lock_exclusively(&self) -> Result<CopyLock<'a>, volumes::Error> {
        let begun = Instant::now();
        loop {
            match self.host.lock_exclusively(self.key, self.id) {
                Err(volumes::Error::Busy { .. }) if begun.elapsed() < MAX_FREEZE => self.check()?,
                locked => return locked,
            }
        }
    }

    fn check(&self) -> Result<(), volumes::Error> {
        if (self.is_cancelled)() { Err(volumes::Error::Cancelled) } else { Ok(()) }
    }
}

/// Reads a copy without writers. `lock` is older than the knowledge that no container runs with it.
fn write_unused(directory: &LocalVolume, lock: &CopyLock<'_>, output: impl Write) -> Result<(), Error> {
    let output = UntilStart { output, lock };
    match volumes::write_archive(directory, Writers::Stopped, Compression::Zstd, output) {
        Err(_) if lock.has_seen_start() => Err(Error::Started),
        written => Ok(written?),
    }
}

/// An output that fails once a container starts, so that the archive of a copy that may have changed has no end.
struct UntilStart<'a, W> {
    output: W,
    lock: &'a CopyLock<'a>,
}

impl<W: Write> Write for UntilStart<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.lock.has_seen_start() {
            Err(io::Error::other(Error::Started))
        } else {
            self.output.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

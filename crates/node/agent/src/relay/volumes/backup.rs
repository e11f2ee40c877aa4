//! Writes the archive of a copy, with the files of one moment.
//!
//! If a replica uses the copy, passes make a temporary copy while it runs, and its containers are frozen for the last
//! one. The archive then has the files that a crash of all its processes would have left. Copying small files takes
//! several times as long as reading them, so a copy that is not changing is first tried without that. Copies that no
//! replica uses are read directly.

use std::{
    fs::File,
    io::{self, Seek as _, Write},
    time::{Duration, Instant},
};

use model::{CopyId, VolumeKey};
use runtime::FreezeError;
use volumes::{
    Compression, Copying, Destination, LocalVolume, MAX_FREEZE, Space, Temporary, Watched, Writers,
};

use crate::host::{CopyLock, Host, volumes::freezes::Frozen};

/// Limits the work that is lost if a file changes at the end of the try without a temporary copy.
const MAX_TRIED_BYTES: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "the backup of a running service needs room for a second copy: {shortage}; free space there, move the volume \
         to a larger disk with `wharf volume move`, or stop the service with `wharf scale SERVICE 0`, after which a \
         backup needs no space"
    )]
    NoRoom { shortage: String },
    #[error("the replica did not stay frozen for the last changes; try again when it runs, or has stopped")]
    Freeze(#[from] FreezeError),
    #[error("a replica has started with the volume while it was read; try again")]
    Started,
    #[error("cannot send the archive")]
    Send(#[from] io::Error),
    #[error(transparent)]
    Volume(#[from] volumes::Error),
}

pub(super) struct Backup<'a> {
    pub(super) host: &'a Host,
    pub(super) key: &'a VolumeKey,
    pub(super) id: CopyId,
    pub(super) is_cancelled: &'a (dyn Fn() -> bool + Sync),
}

impl Backup<'_> {
    pub(super) fn write(&self, mut output: impl Write) -> Result<(), Error> {
        let (source, lock) = self.host.lock_for_reading(self.key, self.id)?;
        if !self.host.uses_copy(self.id) {
            return write_unused(&source, &lock, output);
        }
        if let Some(mut archive) = self.archive_if_quiet(&source) {
            drop(lock);
            archive.rewind()?;
            io::copy(&mut io::BufReader::with_capacity(volumes::BLOCK_BYTES as usize, archive), &mut output)?;
            return Ok(output.flush()?);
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

    /// Returns a deleted file with the archive. After a failure, the temporary copy succeeds or explains it.
    fn archive_if_quiet(&self, source: &LocalVolume) -> Option<File> {
        let folder = self.host.volumes.create_temporary_copy().ok()?;
        let space = Space::around(folder.path()).ok()?;
        let archive = File::create_new(folder.path().join("archive")).ok()?;
        let allows = |bytes| !(self.is_cancelled)() && space.room().is_ok_and(|room| room >= bytes as u64);
        let (max_bytes, output) =
            (space.room().ok()?.min(MAX_TRIED_BYTES), Guarded { output: &archive, allows });
        volumes::write_archive_if_quiet(source, max_bytes, output).ok()?.then_some(archive)
    }

    /// Returns a copy with the files of one moment.
    fn snapshot(&self, directory: &LocalVolume) -> Result<Temporary, Error> {
        let snapshot = self.host.volumes.create_temporary_copy()?;
        let copying = Copying::temporary(&snapshot)?;
        let copies = &[(self.key.clone(), self.id)];
        volumes::capture(&mut Snapshot { backup: self, copies, directory, copying, frozen: None })?;
        Ok(snapshot)
    }
}

/// A temporary copy as the destination of a capture.
struct Snapshot<'a> {
    backup: &'a Backup<'a>,
    copies: &'a [(VolumeKey, CopyId)],
    directory: &'a LocalVolume,
    copying: Copying,
    frozen: Option<Frozen<'a>>,
}

impl Destination for Snapshot<'_> {
    type Error = Error;

    fn pass(&mut self, writers: Writers) -> Result<Duration, Error> {
        let begun = Instant::now();
        let is_cancelled = self.backup.is_cancelled;
        let watch = |_| {
            let has_expired = writers == Writers::Stopped && begun.elapsed() > MAX_FREEZE;
            if has_expired || is_cancelled() { Err(volumes::Error::Cancelled) } else { Ok(()) }
        };
        Ok(self.copying.pass(&Watched { source: self.directory, watch: &watch }, writers)?.duration)
    }

    fn freeze(&mut self) -> Result<(), Error> {
        self.frozen = Some(self.backup.host.freeze_users::<Error>(self.copies, self.backup.is_cancelled)?);
        Ok(())
    }

    fn thaw(&mut self) -> Result<(), Error> {
        Ok(self.frozen.take().map_or(Ok(()), Frozen::thaw)?)
    }
}

/// Reads a copy without writers. `lock` is older than the knowledge that no container runs with it.
fn write_unused(directory: &LocalVolume, lock: &CopyLock<'_>, output: impl Write) -> Result<(), Error> {
    // The archive of a copy that may have changed gets no end.
    let output = Guarded { output, allows: |_| !lock.has_seen_start() };
    match volumes::write_archive(directory, Writers::Stopped, Compression::Zstd, output) {
        Err(_) if lock.has_seen_start() => Err(Error::Started),
        written => Ok(written?),
    }
}

/// An output that asks before each write, with its size.
struct Guarded<W, F> {
    output: W,
    allows: F,
}

impl<W: Write, F: Fn(usize) -> bool> Write for Guarded<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.allows)(bytes.len()) { self.output.write(bytes) } else { Err(io::Error::other("abandoned")) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

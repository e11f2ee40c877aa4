//! Notices a disk that has failed, by writing a byte to it every few seconds.
//!
//! A full disk has not failed. Nor has a slow one: a write that hangs changes no report, because it may still succeed.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use model::Disk;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

use crate::host::Host;

const PAUSE: Duration = Duration::from_secs(5);

impl Host {
    /// Runs until the agent ends.
    pub(crate) async fn probe_disks(self) {
        loop {
            let probed = self.blocking(|host| {
                let folders = [&host.config.data_dir, &host.config.volumes_dir()];
                folders.map(|folder| failure_of(folder))
            });
            if let Ok(errors) = probed.await {
                let (failed, error) = match errors {
                    [None, None] => (None, None),
                    [error, None] => (Some(Disk::Own), error),
                    [None, error] => (Some(Disk::Volumes), error),
                    [_, error] => (Some(Disk::Both), error),
                };
                let mut symptoms = self.symptoms.lock();
                if let Some(error) = error.filter(|_| symptoms.failed_disk != failed) {
                    tracing::error!(?failed, %error, "a disk has failed");
                }
                (symptoms.failed_disk, symptoms.are_disks_probed) = (failed, true);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

pub(super) fn failure_of(folder: &Path) -> Option<io::Error> {
    write_to(folder).err().filter(is_failure)
}

/// The file has no name, so nothing is left of it.
fn write_to(folder: &Path) -> io::Result<()> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(folder, flags, Mode::RUSR)?);
    file.write_all(&[0])?;
    file.sync_data()
}

/// File systems turn read-only after errors, and report their own damage with `EUCLEAN`.
fn is_failure(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::ROFS | Errno::NODEV | Errno::NXIO | Errno::UCLEAN)
    )
}

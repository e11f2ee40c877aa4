//! Restores into exclusive folders of this host.
//!
//! The files arrive in a new copy while the services run. They go into the folder once the leader names that copy as the
//! current one and the writers have ended. Starts and readers wait for that. The adoption of an earlier copy takes the
//! same way.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use model::{CopyId, CopyKind, IdSource, VolumeKey};
use volumes::{Error, FolderCopy, LocalVolume};

use super::{HostVolumes, copy_locks::Access, copy_name, volume_owners::first_owner};
use crate::host::Host;

/// The time for which a reader waits for the leader's order and for the end of the writers, and its interval.
const PATIENCE: Duration = Duration::from_secs(120);
const INTERVAL: Duration = Duration::from_millis(200);

impl HostVolumes {
    /// Returns a copy of a host folder whose files are not in that folder.
    pub(super) fn unfilled_copy(&self, key: &VolumeKey, id: CopyId) -> Result<Option<FolderCopy>, Error> {
        let copy = FolderCopy(self.store.path(&copy_name(key, id)?));
        Ok((id.is_host_folder() && !copy.is_in_folder()?).then_some(copy))
    }

    /// Returns the complete copies of a volume that stand for a folder.
    pub(super) fn folder_copies(&self, key: &VolumeKey) -> Result<Vec<(CopyId, FolderCopy)>, Error> {
        let complete = self.list_copies()?.into_iter().filter(|copy| !copy.is_partial);
        let own = complete.filter_map(|copy| {
            let (volume, id) = VolumeKey::of_directory(copy.name.as_str())?;
            (volume == *key && id.is_host_folder()).then(|| (id, FolderCopy(self.store.path(&copy.name))))
        });
        Ok(own.collect())
    }
}

impl Host {
    /// Returns the directory that gets the restored files.
    pub(super) fn begin_folder_restore(&self, key: &VolumeKey, new: &FolderCopy) -> Result<PathBuf, Error> {
        let Some((_, present)) = self.volumes.folder_copies(key)?.pop() else {
            return Err(refusal(
                &new.0,
                io::Error::other("no replica has used the folder yet; deploy first"),
            ));
        };
        self.refuse_foreign_writers(&present.folder()?)?;
        new.begin_restore(&present)
    }

    fn refuse_foreign_writers(&self, folder: &Path) -> Result<(), Error> {
        let foreign = self.foreign_mounts().map_err(|source| refusal(folder, source))?;
        let Some(process) = foreign.writer(folder, None) else { return Ok(()) };
        let cause = format!("a container outside of wharf can write to it ({process}); stop that first");
        Err(refusal(folder, io::Error::other(cause)))
    }

    /// Puts the files of a current copy into its folder, unless they are there.
    pub(crate) fn fill_host_folder(&self, key: &VolumeKey, id: CopyId) -> Result<(), Error> {
        let Some(copy) = self.volumes.unfilled_copy(key, id)? else { return Ok(()) };
        let (ids, all): (Vec<_>, Vec<_>) = self.volumes.folder_copies(key)?.into_iter().unzip();
        let _locks = ids
            .iter()
            .map(|id| self.volumes.lock_copy(key, *id, Access::Exclusive))
            .collect::<Result<Vec<_>, _>>()?;
        let path = copy.folder()?;
        let order = self.volumes.orders.borrow().current.get(key).copied();
        let order = order.filter(|order| order.id == id && !self.volumes.inventory.is_outdated(key, *order));
        let Some(order) = order.filter(|_| ids.contains(&id)) else { return Err(Error::Unfilled { path }) };
        let is_nested = |source: PathBuf| source.starts_with(&path) || path.starts_with(&source);
        let writers = self
            .runtime
            .running_with(|source, is_writable| is_writable && source.canonicalize().is_ok_and(is_nested));
        if !writers.is_ok_and(|writers| writers.is_empty()) {
            return Err(Error::InUse { path });
        }
        self.refuse_foreign_writers(&path)?;
        // The cluster does not know this copy, so it stays until a user decides. Each attempt chooses the same id.
        let spare = CopyId::new(CopyKind::HostFolder, IdSource::new(id.0 ^ order.generation.0).next_u64());
        copy.fill_folder(&all, || {
            let created = self.volumes.store.create_with(&copy_name(key, spare)?, |new| {
                FolderCopy(new.to_owned()).link_to(&path)?;
                Ok(first_owner(None, (0, 0)))
            })?;
            self.volumes.provisional.reporter.notify_one();
            Ok(FolderCopy(created))
        })
    }

    /// Opens the folder of a copy, after the end of its restore.
    pub(super) fn open_folder(&self, key: &VolumeKey, id: CopyId) -> Result<LocalVolume, Error> {
        let begun = Instant::now();
        loop {
            match self.fill_host_folder(key, id) {
                Ok(()) => {
                    // An empty mount point must not become the newest backup.
                    let copy = FolderCopy(self.volumes.store.path(&copy_name(key, id)?));
                    copy.check_disk(&copy.folder()?)?;
                    return copy.open();
                }
                // Another thread copies the files, and the attempt has waited for its lock.
                Err(Error::Busy { .. }) => {}
                Err(Error::InUse { .. } | Error::Unfilled { .. }) if begun.elapsed() < PATIENCE => {
                    std::thread::sleep(INTERVAL);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn refusal(path: &Path, source: io::Error) -> Error {
    Error::Io { doing: "restore into", path: path.to_owned(), source }
}

//! The provisional copies of volumes on this host. See [`model::Creation`].

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use error_chain::chain;
use model::{Assignment, CopyId, Mount, ReplicaId, VolumeKey};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use volumes::{CopyName, Error};

use super::{HostVolumes, copy_locks::Access};
use crate::host::Host;

#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Notified when a container starts with a provisional copy.
    pub(crate) started: Notify,
    /// The copies of the replicas that may start again. They keep their owners and modes until then.
    pub(in crate::host) held: Mutex<BTreeMap<ReplicaId, Vec<CopyId>>>,
    /// The start of the last search of each copy that has found no write.
    checked_at: Mutex<BTreeMap<CopyId, SystemTime>>,
    /// Wakes the task that reports the inventory.
    pub(crate) reporter: Arc<Notify>,
    /// That task drops these after its next report.
    pub(crate) waiting: Mutex<Vec<oneshot::Sender<()>>>,
}

impl HostVolumes {
    /// Protects the provisional copies of a replica until it is removed.
    pub(in crate::host) fn hold_provisional(&self, assignment: &Assignment) {
        if assignment.template.mounts().any(Mount::is_unwritten) {
            self.provisional
                .held
                .lock()
                .insert(assignment.replica, assignment.volumes.values().copied().collect());
        }
    }
}

impl Host {
    /// Checks the provisional copies of one replica, or all. Returns their number before that.
    pub(crate) fn check_provisional(&self, of: Option<ReplicaId>) -> Result<usize, Error> {
        let sandbox = of.and_then(|replica| self.sandbox(replica));
        let all = self.volumes.store.provisional()?;
        for name in &all {
            let Some((_, id)) = VolumeKey::of_directory(name.as_str()) else { continue };
            if sandbox.as_ref().is_none_or(|sandbox| sandbox.copies.contains(&id))
                && let Err(error) = self.check_copy(name, id)
            {
                tracing::debug!(copy = %id, error = chain(&error), "cannot look for written files");
            }
        }
        Ok(all.len())
    }

    /// Reports a copy if it was written, and otherwise deletes it if no replica uses it.
    fn check_copy(&self, name: &CopyName, id: CopyId) -> Result<(), Error> {
        let is_unused = || {
            !self.volumes.provisional.held.lock().values().flatten().any(|held| *held == id)
                && !self.uses_copy(id)
        };
        let lock = is_unused().then(|| self.volumes.copy_locks.lock(id, Access::Delete, Duration::ZERO));
        let deletion = lock.flatten().filter(|_| is_unused());
        let began = SystemTime::now();
        // The last search trusts no clock.
        let checked_at =
            self.volumes.provisional.checked_at.lock().remove(&id).filter(|_| deletion.is_none());
        if self.volumes.store.keep_if_written(name, checked_at)? {
            self.volumes.provisional.reporter.notify_one();
        } else if deletion.is_some() {
            self.volumes.store.remove(name)?;
        } else {
            self.volumes.provisional.checked_at.lock().insert(id, began);
        }
        Ok(())
    }
}

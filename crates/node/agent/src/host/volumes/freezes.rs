//! Freezes the containers that use a copy, and tells probes about it.

use std::{collections::HashMap, time::Instant};

use agent_core::ContainerId;
use model::{CopyId, ReplicaId, VolumeKey};
use parking_lot::{Mutex, MutexGuard};
use runtime::{Freeze, FreezeError};
use tokio::{sync::watch, time::timeout};
use volumes::MAX_FREEZE;

use crate::host::{CopyLock, Host, runtime_id};

/// The freezes of each replica that has had one.
#[derive(Debug, Default)]
pub(crate) struct Freezes {
    counts: watch::Sender<HashMap<ReplicaId, Count>>,
    /// Held during a freeze. The backups of two volumes of one container would otherwise thaw it for each other.
    turn: Mutex<()>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    begun: u64,
    ended: u64,
}

/// Counts replicas as frozen until it is dropped.
#[derive(Debug)]
struct Announcement<'a> {
    freezes: &'a Freezes,
    replicas: Vec<ReplicaId>,
}

/// Frozen containers, which thaw when this is dropped.
#[derive(Debug)]
pub(crate) struct Frozen<'a> {
    freeze: Freeze,
    /// Dropped after the freeze.
    _announcement: Announcement<'a>,
    _turn: MutexGuard<'a, ()>,
    _no_starts: Vec<CopyLock<'a>>,
    copies: &'a [(VolumeKey, CopyId)],
    begun: Instant,
}

impl Frozen<'_> {
    /// Lets the containers continue. Fails if they did not stay frozen until now.
    pub(crate) fn thaw(self) -> Result<(), FreezeError> {
        self.freeze.check()?;
        if self.begun.elapsed() > MAX_FREEZE {
            return Err(FreezeError::Expired(MAX_FREEZE));
        }
        if let Some((volume, _)) = self.copies.first() {
            let frozen_ms = self.begun.elapsed().as_millis();
            tracing::info!(%volume, frozen_ms, "a replica was frozen for a backup");
        }
        Ok(())
    }
}

impl Host {
    /// Pauses containers or lets them continue, after the freeze of a backup has ended.
    pub(crate) fn set_paused(&self, containers: &[ContainerId], is_paused: bool) -> Result<(), FreezeError> {
        let _turn = self.volumes.freezes.turn.lock();
        containers
            .iter()
            .filter_map(|id| runtime_id(id).ok())
            .try_for_each(|id| self.runtime.set_paused(&id, is_paused))
    }

    /// Freezes all running containers with these copies, and keeps others from starting. Waits for starts that are under
    /// way, and for other freezes.
    pub(crate) fn freeze_users<'a, E: From<volumes::Error> + From<FreezeError>>(
        &'a self,
        copies: &'a [(VolumeKey, CopyId)],
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Frozen<'a>, E> {
        let deadline = Instant::now() + MAX_FREEZE;
        let lock = |(key, id): &(VolumeKey, CopyId)| loop {
            match self.volumes.lock_exclusively(key, *id) {
                Err(volumes::Error::Busy { .. }) if Instant::now() < deadline && !is_cancelled() => {}
                locked => return locked,
            }
        };
        let no_starts = copies.iter().map(lock).collect::<Result<_, _>>()?;
        let turn = self.volumes.freezes.turn.lock();
        let mut containers = Vec::new();
        for (_, id) in copies {
            containers.extend(self.containers_with(*id).map_err(FreezeError::from)?);
        }
        containers.sort();
        containers.dedup();
        let replicas = containers.iter().filter_map(|id| id.as_str().parse::<ContainerId>().ok());
        let announcement = self.volumes.freezes.announce(replicas.map(|id| id.replica).collect());
        Ok(Frozen {
            freeze: self.runtime.freeze(&containers, MAX_FREEZE)?,
            _announcement: announcement,
            _turn: turn,
            _no_starts: no_starts,
            copies,
            begun: Instant::now(),
        })
    }
}

impl Freezes {
    fn announce(&self, replicas: Vec<ReplicaId>) -> Announcement<'_> {
        self.counts.send_modify(|all| replicas.iter().for_each(|id| all.entry(*id).or_default().begun += 1));
        Announcement { freezes: self, replicas }
    }

    pub(in crate::host) fn forget(&self, replica: ReplicaId) {
        self.counts.send_if_modified(|all| all.remove(&replica).is_some());
    }

    /// Runs a check while the replica is not frozen. Repeats it if it fails and a freeze has begun meanwhile.
    pub(crate) async fn outside<E, F: Future<Output = Result<(), E>>>(
        &self,
        replica: ReplicaId,
        check: impl Fn() -> F,
    ) -> Result<(), E> {
        let count = |all: &HashMap<ReplicaId, Count>| all.get(&replica).copied().unwrap_or_default();
        let mut changes = self.counts.subscribe();
        loop {
            // After the limit, the replica runs again even if the backup hangs.
            let thawed = changes.wait_for(|all| count(all).begun == count(all).ended);
            drop(timeout(MAX_FREEZE, thawed).await);
            let before = count(&changes.borrow());
            let result = check().await;
            let has_begun = count(&changes.borrow()).begun > before.begun;
            if result.is_ok() || !has_begun {
                return result;
            }
        }
    }
}

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        self.freezes.counts.send_modify(|all| {
            for replica in &self.replicas {
                all.entry(*replica).and_modify(|count| count.ended += 1);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_check_is_repeated_only_if_a_freeze_of_its_replica_overlaps_it() {
        let freezes = Freezes::default();
        for (frozen, expected) in [(ReplicaId(1), 2), (ReplicaId(2), 1)] {
            let attempts = Cell::new(0);
            let check = || async {
                attempts.set(attempts.get() + 1);
                if attempts.get() == 1 {
                    drop(freezes.announce(vec![frozen]));
                }
                Err(attempts.get())
            };
            assert_eq!(freezes.outside(ReplicaId(1), check).await, Err(expected));
        }
    }

    #[tokio::test]
    async fn a_check_waits_until_the_replica_thaws() {
        let freezes = Freezes::default();
        let (announcement, is_frozen) = (freezes.announce(vec![ReplicaId(1)]), Cell::new(true));
        let check = || async { if is_frozen.get() { Err(()) } else { Ok(()) } };
        let thaw = async {
            tokio::task::yield_now().await;
            is_frozen.set(false);
            drop(announcement);
        };
        assert_eq!(tokio::join!(freezes.outside(ReplicaId(1), check), thaw).0, Ok(()));
    }
}

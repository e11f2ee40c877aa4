//! Finds the volumes whose databases a revision has not changed, to which an older image may return (`store::newer_data`).

use std::time::{Duration, UNIX_EPOCH};

use error_chain::chain;
use model::{Assignment, CopyId, Name, ReplicaId, VolumeKey};
use parking_lot::Mutex;
use volumes::{Comparison, DatabaseWatch, Databases, Time};

use super::HostVolumes;
use crate::host::Host;

/// The time after the first start for which databases are compared. Most rollouts have ended by then.
const COMPARED_FOR: Duration = Duration::from_secs(15 * 60);

/// The first start of a replica's revision with one of its writable volumes.
#[derive(Debug)]
pub(in crate::host) struct FirstStart {
    key: VolumeKey,
    id: CopyId,
    at: Time,
    /// `None` until a search has succeeded.
    databases: Mutex<Option<Databases>>,
    counts_all_files: bool,
}

/// The reason for a comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A container has started, or the time for comparisons is over.
    Search,
    /// The watch has noticed a write.
    Write,
    Exit,
}

#[derive(Default)]
pub(crate) struct Compared {
    pub(crate) volumes: Vec<(Name, Comparison)>,
    pub(crate) watch: DatabaseWatch,
    /// The time until an unchanged volume has to be compared for the last time.
    pub(crate) left: Option<Duration>,
}

impl HostVolumes {
    /// Records the start of a replica, after all changes that the node itself makes to its volumes. A volume without
    /// such a record counts as changed, so a full disk prevents no start.
    pub(in crate::host) fn first_starts(&self, assignment: &Assignment) -> Vec<FirstStart> {
        let mounts = assignment.template.mounts().filter(|mount| mount.keeps_writes());
        let names = std::collections::BTreeSet::from_iter(mounts.filter_map(|mount| mount.volume()));
        // A first deploy has no other image to return to, and temporary jobs would leave a record each.
        let is_first = assignment.revision.0 == 1 && assignment.initializes;
        let start = |name: &Name| {
            let (key, id) = (assignment.volume_key(name), *assignment.volumes.get(name)?);
            let copy = super::copy_name(&key, id).ok()?;
            let at = self.store.first_start(&copy, assignment.service.name.as_str(), assignment.revision.0);
            let at = at.inspect_err(
                |error| tracing::warn!(volume = %key, error = chain(error), "cannot record a start"),
            );
            let counts_all_files = assignment.guarded_volumes.contains(name);
            Some(FirstStart { key, id, at: at.ok()?, databases: Mutex::default(), counts_all_files })
        };
        names.into_iter().filter(|_| !is_first).filter_map(start).collect()
    }
}

impl Host {
    /// Compares the databases of a replica with their [`FirstStart`]. `None` if there is nothing to compare.
    pub(crate) fn compare_volumes(&self, replica: ReplicaId, occasion: Occasion) -> Option<Compared> {
        let sandbox = self.sandbox(replica)?;
        let mut compared = Compared::default();
        for start in sandbox.first_starts.get().filter(|starts| !starts.is_empty())? {
            let age = (UNIX_EPOCH + Duration::from_secs(start.at.seconds.unsigned_abs())).elapsed();
            let left = age.ok().and_then(|age| COMPARED_FOR.checked_sub(age));
            let watch = (occasion != Occasion::Exit).then_some(&mut compared.watch);
            let comparison =
                self.compare(start, occasion, left.is_some(), watch).unwrap_or(Comparison::Changed);
            if comparison != Comparison::Changed {
                compared.left = compared.left.into_iter().chain(left).min();
            }
            compared.volumes.push((start.key.name.clone(), comparison));
        }
        Some(compared)
    }

    /// Returns `None` if the result is unknown. After the time for comparisons, that is so if there is any database.
    fn compare(
        &self,
        start: &FirstStart,
        occasion: Occasion,
        is_recent: bool,
        watch: Option<&mut DatabaseWatch>,
    ) -> Option<Comparison> {
        let (volume, _lock) = self.lock_for_reading(&start.key, start.id).ok()?;
        let mut known = start.databases.lock();
        // The end of an old replica is on the way to the start of its successor, so it gets no search.
        let searches =
            known.is_none() || occasion == Occasion::Search || occasion == Occasion::Exit && is_recent;
        if start.counts_all_files {
            *known = Some(Databases::of_all_files());
        } else if searches {
            let mut databases = known.clone().unwrap_or_default();
            databases.search(&volume).ok()?;
            *known = Some(databases);
        }
        let databases = known.as_ref().filter(|databases| is_recent || databases.is_empty())?;
        // A database that has changed needs no watch.
        Some(match databases.compare(&volume, start.at, None) {
            result if result == Comparison::Changed || watch.is_none() => result,
            _ => databases.compare(&volume, start.at, watch),
        })
    }
}

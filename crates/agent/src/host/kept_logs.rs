//! Container logs and their retention after the removal of a replica.
//!
//! Each replica has a directory `logs/NAMESPACE/SERVICE/REPLICA` with the log files of its containers, and a file
//! `replica` with its slot and revision. It remains after the removal of the replica, so that the reason of a failure
//! can be read later. [`expired`] decides which logs are deleted.
//!
//! Logs remain on their node. The replicated log would copy them to every server and into every backup.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use error_chain::chain;
use model::{Assignment, Name, ReplicaId, ServiceKey};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{MissedTickBehavior, interval},
};

use super::{Host, HostError, clean::remove_dir, make_dir};
use crate::core::ContainerId;

/// The retention time for logs of a removed replica.
const MAX_AGE: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// The number of removed replicas per service whose logs are kept.
const MAX_REPLICAS_PER_SERVICE: usize = 10;
/// The total size of the logs of all removed replicas on the node.
const MAX_TOTAL_BYTES: u64 = 1 << 30;
/// The interval at which expired logs are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The file in a replica's log directory with its slot and revision.
const LABEL_FILE: &str = "replica";

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The logs of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptLog {
    pub(crate) service: ServiceKey,
    pub(crate) replica: ReplicaId,
    pub(crate) label: ReplicaLabel,
    /// The time at which the replica was removed, or at which its last line was written.
    pub(crate) ended: SystemTime,
    bytes: u64,
}

/// The slot and revision of a replica. Both are 0 for logs of an agent that did not store them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaLabel {
    pub(crate) slot: u32,
    pub(crate) revision: u64,
}

impl Host {
    /// Creates a replica's log directory. It must exist before the start, so that clients can already follow the log.
    pub(super) fn make_log_dir(&self, assignment: &Assignment) -> Result<(), HostError> {
        let dir = self.log_dir(&assignment.service, assignment.replica);
        make_dir(&dir)?;
        let label = ReplicaLabel { slot: assignment.slot.get(), revision: assignment.revision.0 };
        if ReplicaLabel::read(&dir) != label
            && let Err(error) = fs::write(dir.join(LABEL_FILE), label.to_string())
        {
            // The replica does not need this file.
            tracing::warn!(dir = %dir.display(), %error, "cannot write the slot and revision of a log");
        }
        Ok(())
    }

    /// Returns the slot of a current or removed replica, or 0 if it is unknown.
    pub(crate) fn slot_of(&self, service: &ServiceKey, replica: ReplicaId) -> u32 {
        match self.sandbox(replica) {
            Some(sandbox) => sandbox.slot.get(),
            None => ReplicaLabel::read(&self.log_dir(service, replica)).slot,
        }
    }

    /// Returns all logs of a service on this node.
    pub(crate) fn kept_logs(&self, service: &ServiceKey) -> io::Result<Vec<KeptLog>> {
        let dir = self.service_log_dir(service);
        let mut kept = Vec::new();
        for (name, path) in folders(&dir)? {
            if let Ok(replica) = name.parse::<ReplicaId>()
                && let Some(log) = KeptLog::read(service, replica, &path)?
            {
                kept.push(log);
            }
        }
        Ok(kept)
    }

    /// Starts the retention time of a removed replica's logs.
    pub(super) fn end_log(&self, service: &ServiceKey, replica: ReplicaId) {
        let dir = self.log_dir(service, replica);
        match File::open(&dir).and_then(|dir| dir.set_modified(SystemTime::now())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(dir = %dir.display(), %error, "cannot update the time of a log");
            }
            _ => {}
        }
    }

    /// Deletes the expired logs of all services.
    pub(crate) fn remove_old_logs(&self) {
        match self.services_with_logs() {
            Ok(services) => self.remove_old_logs_of(&services),
            Err(error) => tracing::warn!(%error, "cannot list old logs"),
        }
    }

    /// Deletes the expired logs of the given services. The next sweep retries after a failure.
    pub(super) fn remove_old_logs_of(&self, services: &[ServiceKey]) {
        if let Err(error) = self.try_to_remove_old_logs(services) {
            tracing::warn!(error = chain(&*error), "cannot remove old logs");
        }
    }

    fn try_to_remove_old_logs(&self, services: &[ServiceKey]) -> Result<(), BoxError> {
        let mut removed = Vec::new();
        for service in services {
            removed.extend(self.kept_logs(service)?);
        }
        // This must follow the listing of the directories, or a new replica could be mistaken for a removed one. An
        // agent without a ledger knows its replicas only by their containers.
        removed.retain(|log| !self.state().present.contains(&log.replica));
        let candidates: BTreeSet<ReplicaId> = removed.iter().map(|log| log.replica).collect();
        let replica_of = |id: &runtime::ContainerId| Some(id.as_str().parse::<ContainerId>().ok()?.replica);
        let containers =
            self.runtime.list_where(|id| replica_of(id).is_some_and(|of| candidates.contains(&of)))?;
        removed.retain(|log| !containers.iter().any(|found| replica_of(&found.id) == Some(log.replica)));
        for log in expired(removed, self.settled_time.now()) {
            remove_dir(&self.log_dir(&log.service, log.replica))?;
        }
        for service in services {
            self.remove_empty(service)?;
        }
        Ok(())
    }

    fn services_with_logs(&self) -> io::Result<Vec<ServiceKey>> {
        let mut services = Vec::new();
        for (namespace, path) in folders(&self.config.logs_dir())? {
            let Ok(namespace) = namespace.parse::<Name>() else { continue };
            let names = folders(&path)?.into_iter().filter_map(|(name, _)| name.parse::<Name>().ok());
            services.extend(names.map(|name| ServiceKey { namespace: namespace.clone(), name }));
        }
        Ok(services)
    }

    /// Removes the directories of a service and its namespace if they are empty.
    fn remove_empty(&self, service: &ServiceKey) -> io::Result<()> {
        let dir = self.service_log_dir(service);
        for dir in [Some(dir.as_path()), dir.parent()].into_iter().flatten() {
            match fs::remove_dir(dir) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Deletes expired logs now and periodically, until the returned set is dropped.
pub(crate) fn spawn_sweeper(host: Host) -> JoinSet<()> {
    let mut sweeper = JoinSet::new();
    sweeper.spawn(async move {
        let mut due = interval(SWEEP_INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            due.tick().await;
            let host = host.clone();
            if let Err(error) = spawn_blocking(move || host.remove_old_logs()).await {
                tracing::error!(%error, "the removal of old logs panicked");
            }
        }
    });
    sweeper
}

/// Returns the logs of removed replicas that exceed the retention time, the number per service or the total size. The
/// oldest are deleted first. Without `now`, ages are unknown.
fn expired(mut removed: Vec<KeptLog>, now: Option<SystemTime>) -> Vec<KeptLog> {
    removed.sort_by_key(|log| Reverse(log.ended));
    let (mut bytes, mut of_service) = (0, BTreeMap::<ServiceKey, usize>::new());
    removed.retain(|log| {
        let count = of_service.entry(log.service.clone()).or_default();
        *count += 1;
        bytes += log.bytes;
        // A time in the future means that the clock was set back.
        let age = now.and_then(|now| now.duration_since(log.ended).ok()).unwrap_or_default();
        age > MAX_AGE || *count > MAX_REPLICAS_PER_SERVICE || bytes > MAX_TOTAL_BYTES
    });
    removed
}

impl KeptLog {
    /// Returns `None` if the logs were deleted in the meantime.
    fn read(service: &ServiceKey, replica: ReplicaId, dir: &Path) -> io::Result<Option<KeptLog>> {
        let read = || -> io::Result<KeptLog> {
            let (mut ended, mut bytes) = (fs::metadata(dir)?.modified()?, 0);
            for entry in fs::read_dir(dir)? {
                let metadata = entry?.metadata()?;
                ended = ended.max(metadata.modified()?);
                bytes += metadata.len();
            }
            Ok(KeptLog { service: service.clone(), replica, label: ReplicaLabel::read(dir), ended, bytes })
        };
        match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }
}

impl ReplicaLabel {
    fn read(dir: &Path) -> ReplicaLabel {
        let parse = |text: String| {
            let (slot, revision) = text.trim().strip_prefix("slot ")?.split_once(" revision ")?;
            Some(ReplicaLabel { slot: slot.parse().ok()?, revision: revision.parse().ok()? })
        };
        fs::read_to_string(dir.join(LABEL_FILE)).ok().and_then(parse).unwrap_or_default()
    }
}

impl std::fmt::Display for ReplicaLabel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "slot {} revision {}", self.slot, self.revision)
    }
}

/// Returns the names and paths of all subdirectories. Empty if the directory does not exist.
fn folders(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            found.push((name, entry.path()));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(60 * 60);

    fn log(service: &str, replica: u64, hours_ago: u32, mebibytes: u64) -> KeptLog {
        KeptLog {
            service: ServiceKey { namespace: "shop".parse().unwrap(), name: service.parse().unwrap() },
            replica: ReplicaId(replica),
            label: ReplicaLabel::default(),
            ended: SystemTime::UNIX_EPOCH + 1_000 * HOUR - hours_ago * HOUR,
            bytes: mebibytes << 20,
        }
    }

    fn expired_ids(logs: Vec<KeptLog>) -> Vec<u64> {
        let mut ids: Vec<u64> = expired(logs, Some(SystemTime::UNIX_EPOCH + 1_000 * HOUR))
            .into_iter()
            .map(|log| log.replica.0)
            .collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn expires_logs_by_age_number_and_size_oldest_first() {
        assert_eq!(
            expired_ids(vec![log("web", 1, 71, 1), log("web", 2, 73, 1), log("gone", 3, 80, 1)]),
            [2, 3]
        );
        assert_eq!(expired_ids((1..=12).map(|id| log("web", id, id as u32, 1)).collect()), [11, 12]);
        let of_many = (1..=12).map(|id| log(&format!("web-{id}"), id, id as u32, 1)).collect();
        assert_eq!(expired_ids(of_many), [0; 0], "the number is per service");
        assert_eq!(expired_ids(vec![log("a", 1, 1, 600), log("b", 2, 3, 500), log("c", 3, 2, 400)]), [2]);
    }

    #[test]
    fn reads_the_written_slot_and_revision() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ReplicaLabel::read(dir.path()), ReplicaLabel::default(), "logs of older agents have none");
        let label = ReplicaLabel { slot: 3, revision: 12 };
        fs::write(dir.path().join(LABEL_FILE), label.to_string()).unwrap();
        assert_eq!(ReplicaLabel::read(dir.path()), label);
    }
}

//! Container logs and their retention after the removal of a replica.
//!
//! Each replica has a directory `logs/NAMESPACE/SERVICE/REPLICA` with the log files of its containers, and a file
//! `replica` with its slot and revision. It remains after the removal of the replica, so that the reason of a failure
//! can be read later. [`retention`] decides which logs are deleted.
//!
//! Logs remain on their node. The replicated log would copy them to every server and into every backup.

mod label;
mod retention;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use agent_core::ContainerId;
use error_chain::chain;
use model::{Assignment, Name, ReplicaId, ServiceKey};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{Host, HostError, make_dir, remove_dir};

use label::{Kind, ReplicaLabel};
use retention::expired;

/// The interval at which expired logs are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The minimum interval of sweeps after removals. A sweep reads all logs of a service, which can be thousands.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_secs(10);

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

impl Host {
    /// Creates a replica's log directory. It must exist before the start, so that clients can already follow the log.
    pub(super) fn make_log_dir(&self, assignment: &Assignment) -> Result<(), HostError> {
        let dir = self.log_dir(&assignment.service, assignment.replica);
        make_dir(&dir)?;
        let label = ReplicaLabel::of(assignment);
        if ReplicaLabel::read(&dir) != label
            && let Err(error) = label.write(&dir)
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

    /// Starts the retention time of a removed replica's logs, and deletes the expired ones of its service.
    pub(crate) fn end_log(&self, service: &ServiceKey, replica: ReplicaId, has_failed: bool) {
        let dir = self.log_dir(service, replica);
        let label = ReplicaLabel::read(&dir);
        let touch = || File::open(&dir).and_then(|dir| dir.set_modified(SystemTime::now()));
        let ended = match label.kind {
            Kind::Attempt { run, .. } if has_failed => {
                ReplicaLabel { kind: Kind::Attempt { run, has_failed }, ..label }.write(&dir)
            }
            Kind::Replica | Kind::Attempt { .. } => touch(),
            Kind::Attached => remove_dir(&dir).and_then(|()| self.remove_empty(service)),
        };
        if let Some(error) = ended.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(dir = %dir.display(), %error, "cannot mark the end of a log");
        }
        if self.claim_sweep() {
            self.remove_old_logs_of(std::slice::from_ref(service));
        }
    }

    /// Returns whether the end of a replica may cause a sweep now.
    fn claim_sweep(&self) -> bool {
        let last = &mut self.state.lock().last_log_sweep;
        let is_due = last.is_none_or(|last| last.elapsed() >= MIN_SWEEP_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Deletes the expired logs of all services.
    pub(crate) fn remove_old_logs(&self) {
        match self.services_with_logs() {
            Ok(services) => self.remove_old_logs_of(&services),
            Err(error) => tracing::warn!(%error, "cannot list old logs"),
        }
    }

    /// Deletes the expired logs of the given services. The next sweep retries after a failure.
    fn remove_old_logs_of(&self, services: &[ServiceKey]) {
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
        removed.retain(|log| !self.state.lock().present.contains(&log.replica));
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
            if let Err(error) = host.blocking(Host::remove_old_logs).await {
                tracing::error!(%error, "the removal of old logs panicked");
            }
        }
    });
    sweeper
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

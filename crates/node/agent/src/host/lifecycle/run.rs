//! Start, stop and removal of containers.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use agent_core::{ActionError, ContainerId, SIGTERM, Started, StopSignal};
use error_chain::chain;
use model::{Assignment, Name, ReplicaId, Timestamp};
use runtime::{LogTarget, Rootfs, StartError, StartRequest, Status};

use super::{clean::is_of, mount_errors};
use crate::{
    compile::command_line,
    fault::{classify, classify_start, node_error},
    host::{
        CopyLock, Host, Sandbox, Startable, make_dir,
        paths::{granted_folders, host_paths},
        runtime_id,
        volumes::Moment,
    },
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The attempt number of snapshots that hold files between two attempts. Real attempts count from 1.
pub(crate) const KEPT_ATTEMPT: u32 = 0;

/// The size of a log file. Large enough to look back, and small enough that a container cannot fill the disk.
pub(super) const LOG_BYTES: u64 = 10 << 20;

impl Host {
    /// Starts a container.
    pub(crate) fn start(
        &self,
        id: &ContainerId,
        assignment: &Assignment,
        address: Ipv4Addr,
    ) -> Result<Started, ActionError> {
        let sandbox = self.startable(assignment, address)?;
        let _copies = self.prepare_start(assignment, address, &sandbox)?;
        let startable = sandbox.container(&id.container).map_err(ActionError::of_replica)?;
        let spec = self.spec_for_start(&startable.spec, assignment, &id.container)?;
        let rid = runtime_id(id).map_err(|error| classify(&error))?;
        let log_dir = self.log_dir(&assignment.service, id.replica);
        make_dir(&log_dir).map_err(|error| node_error(&error))?;
        let name = rid.as_str();
        let volumes = &startable.image.config.volumes;
        let is_kept = assignment.keeps_files || !volumes.is_empty();
        if is_kept {
            // The files are still part of an earlier attempt if keeping them failed, for example on a full disk.
            self.keep_all_files(|of| (of.replica, &of.container) == (id.replica, &id.container))
                .map_err(|error| node_error(&*error))?;
        }
        // An incomplete start of this attempt may have left a snapshot.
        self.images.remove_snapshot(name).map_err(|error| node_error(&error))?;
        let snapshot = self.images.continue_snapshot(name, volumes, &kept_files(id));
        let snapshot = snapshot.map_err(|error| node_error(&error))?;
        self.images.set_whole(name, assignment.keeps_files).map_err(|error| node_error(&error))?;
        if !volumes.is_empty() {
            self.images.make_volumes(name, &startable.image).map_err(|error| node_error(&error))?;
        }
        let mut lowers = startable.image.layers.clone();
        lowers.push(self.config.skeleton_dir());
        let container = assignment.template.containers().find(|container| container.name == id.container);
        let request = StartRequest {
            id: rid.clone(),
            spec,
            rootfs: Rootfs::Overlay { lowers, upper: snapshot.upper, work: snapshot.work, is_kept },
            log: LogTarget {
                path: log_dir.join(format!("{}.log", id.container)),
                max_bytes: LOG_BYTES,
                max_files: if container.is_some_and(|container| container.discards_logs) {
                    0
                } else {
                    crate::host::kept_logs::LOG_FILES
                },
                is_exact: assignment.attempt.is_some() && id.container == assignment.template.main.name,
            },
            deadline: assignment
                .template
                .lease_extension()
                .map(|extension| runtime::Deadline { file: self.config.lease_path(), delay_ms: extension.0 }),
            init: startable.init,
            open_input: container.is_some_and(|container| container.open_input),
        };
        match self.runtime.start(&request) {
            Ok(started) => Ok(Started {
                pid: u32::try_from(started.pid).unwrap_or_default(),
                at: Some(self.clock.at_wall(Timestamp(started.started_ms))),
            }),
            Err(StartError::Exists(_)) => self.take_over(&rid).map(|pid| Started { pid, at: None }),
            // An attempt is not started again. The monitor reports its exit, if only as an unknown one.
            Err(error) if assignment.attempt.is_some() && error.may_have_run() => {
                tracing::warn!(%id, error = chain(&error), "the result of a start is unknown");
                Ok(Started { pid: 0, at: None })
            }
            Err(mut error) => {
                if let Some((of_image, own)) = container.map(|of| command_line(of, &startable.image.config)) {
                    startable.command_values.hide_program(&mut error, &[of_image, own].concat());
                }
                let explained = container.and_then(|container| mount_errors::explain(&error, container));
                let error = explained.map_or_else(|| classify_start(&error), ActionError::of_replica);
                let removed = self.keep_files(id).and_then(|()| Ok(self.images.remove_snapshot(name)?));
                if let Err(error) = removed {
                    tracing::warn!(%id, error = chain(&*error), "cannot remove the snapshot of a failed start");
                }
                Err(error)
            }
        }
    }

    /// Makes the volumes and mounts of a replica ready for a container. The locks must outlast its start.
    pub(super) fn prepare_start(
        &self,
        assignment: &Assignment,
        address: Ipv4Addr,
        sandbox: &Sandbox,
    ) -> Result<Vec<CopyLock<'_>>, ActionError> {
        let image_of = |name: &_| sandbox.containers.get(name).map(|it| (&it.image, it.ids()));
        let notes = self.create_volumes(assignment, Moment::Start, image_of)?;
        let copies = self.volumes.lock_for_start(assignment).map_err(|error| node_error(&error))?;
        if let Some(restriction) = &assignment.restriction {
            self.restrict(assignment.replica, Some(restriction))?;
            sandbox.check_users(Some(restriction))?;
        }
        self.prepare_mounts(assignment, address, sandbox, notes)?;
        Ok(copies)
    }

    /// Checks and completes the sources of a replica's mounts. Its volumes must be locked.
    fn prepare_mounts(
        &self,
        assignment: &Assignment,
        address: Ipv4Addr,
        sandbox: &Sandbox,
        mut notes: Vec<String>,
    ) -> Result<(), ActionError> {
        // Only once, because a restart must not bring back the files of an outdated revision.
        if sandbox.volume_notes.get().is_none() {
            notes.extend(self.copy_project_files(assignment, sandbox)?);
            sandbox.volume_notes.get_or_init(|| notes);
        }
        self.fill_volume_folders(assignment, sandbox)?;
        self.give_volumes(assignment, sandbox)?;
        self.volumes.await_folder_disks(assignment)?;
        // Repeated before each start, because a symbolic link may have changed.
        granted_folders::check(&assignment.template, assignment.restriction.as_deref())
            .map_err(|error| classify(&error))?;
        self.guard_host_paths(assignment).map_err(|error| classify(&error))?;
        self.guard_exclusive_folders(assignment).map_err(|error| classify(&error))?;
        host_paths::create(assignment, |container| Some(sandbox.containers.get(container)?.ids()))
            .map_err(|error| classify(&error))?;
        self.volumes.create_folder_copies(assignment)?;
        sandbox.first_starts.get_or_init(|| self.volumes.first_starts(assignment));
        // Repeated before each start, because a crash of the host can leave empty files.
        self.write_etc(assignment, address, &sandbox.users).map_err(|error| node_error(&error))?;
        Ok(())
    }

    /// Returns the process id of a container that already exists, because an earlier agent died during its start.
    fn take_over(&self, id: &runtime::ContainerId) -> Result<u32, ActionError> {
        match self.runtime.find(id).map_err(|error| node_error(&error))?.map(|found| found.status) {
            Some(Status::Running { pid }) => Ok(u32::try_from(pid).unwrap_or_default()),
            // The monitor reports the exit.
            Some(Status::Exited(_) | Status::Broken) => Ok(0),
            None => Err(ActionError::of_node("an earlier start of the container is still being undone")),
        }
    }

    /// Returns the id of a container's running attempt.
    pub(crate) fn running(&self, replica: ReplicaId, container: &Name) -> Result<ContainerId, String> {
        let unknown = || format!("replica {replica} is not on this node (any more)");
        let sandbox = self.sandbox(replica).ok_or_else(unknown)?;
        sandbox.container(container)?;
        let all = self.runtime.list_where(|id| is_of(id.as_str(), replica)).map_err(|error| chain(&error))?;
        let running = all.iter().filter(|found| matches!(found.status, Status::Running { .. }));
        let mut ids = running.filter_map(|found| found.id.as_str().parse::<ContainerId>().ok());
        ids.find(|id| id.container == *container && id.attempt != KEPT_ATTEMPT)
            .ok_or_else(|| format!("container {container} of {} is not running now", sandbox.label()))
    }

    /// Starts the graceful stop of a container; see [`runtime::Stop`].
    pub(crate) fn stop(
        &self,
        id: &ContainerId,
        signal: &StopSignal,
        grace: Duration,
        preparation: Duration,
    ) -> Result<runtime::Stop, BoxError> {
        let number = match signal {
            StopSignal::Number(number) => *number,
            StopSignal::OfImage(_) => self.image_signal(id),
        };
        Ok(self.runtime.stop(&runtime_id(id)?, i32::from(number), grace, preparation)?)
    }

    fn image_signal(&self, id: &ContainerId) -> u8 {
        let sandbox = self.sandbox(id.replica);
        let startable = sandbox.as_ref().and_then(|sandbox| sandbox.containers.get(&id.container));
        // A replica of an earlier agent that could not be loaded still has to stop.
        startable.map_or(SIGTERM, |startable| startable.stop_signal)
    }

    pub(crate) fn kill(&self, id: &ContainerId) -> Result<(), runtime::Error> {
        let Ok(rid) = runtime_id(id) else { return Ok(()) };
        match self.runtime.kill(&rid) {
            Err(runtime::Error::Unknown(_)) => Ok(()),
            other => other,
        }
    }

    pub(crate) fn notify(&self, id: &ContainerId, signal: u8) -> Result<(), BoxError> {
        Ok(self.runtime.signal(&runtime_id(id)?, i32::from(signal))?)
    }

    /// Decides whether the next attempt of an ended container gets all its files, or only its volumes.
    pub(crate) fn choose_files(&self, id: &ContainerId, keeps_all: bool) -> Result<(), BoxError> {
        let name = id.to_string();
        // A container that has started without `keeps_files` has ignored syncs. Only its exit record shows that the
        // host has not crashed meanwhile.
        let is_damaged = keeps_all
            && self.images.is_volatile(&name)?
            && !self
                .runtime
                .find(&runtime_id(id)?)?
                .is_some_and(|found| matches!(found.status, Status::Exited(_)));
        Ok(self.images.set_whole(&name, keeps_all && !is_damaged)?)
    }

    /// Moves the files that outlive an ended container aside for its next attempt. Must happen before the next start,
    /// and before this attempt is discarded.
    pub(crate) fn keep_files(&self, id: &ContainerId) -> Result<(), BoxError> {
        let name = id.to_string();
        if !self.images.has_files_to_keep(&name)? {
            return Ok(());
        }
        let found = self.runtime.find(&runtime_id(id)?)?;
        if found.is_some_and(|found| matches!(found.status, Status::Running { .. })) {
            return Err("it still runs".into());
        }
        Ok(self.images.keep_files(&name, &kept_files(id))?)
    }

    /// Moves the files of all attempts of the selected containers aside.
    pub(super) fn keep_all_files(&self, is_meant: impl Fn(&ContainerId) -> bool) -> Result<(), BoxError> {
        let attempts =
            self.images.snapshots()?.into_iter().filter_map(|name| name.parse::<ContainerId>().ok());
        attempts
            .filter(|of| is_meant(of) && of.attempt != KEPT_ATTEMPT)
            .try_for_each(|of| self.keep_files(&of))
    }

    /// Removes an ended attempt, except its log and the files that were moved aside.
    pub(crate) fn discard(&self, id: &ContainerId) -> Result<(), BoxError> {
        let rid = runtime_id(id)?;
        self.runtime.delete(&rid)?;
        self.images.remove_snapshot(rid.as_str())?;
        Ok(())
    }
}

impl Startable {
    /// Returns the user and the group of the container.
    pub(in crate::host) fn ids(&self) -> (u32, u32) {
        self.spec.process().as_ref().map_or((0, 0), |process| (process.user().uid(), process.user().gid()))
    }

    fn unmounted_volumes(&self) -> impl Iterator<Item = &str> {
        let mounts = self.spec.mounts().iter().flatten();
        let is_mounted = move |volume: &str| {
            mounts.clone().any(|mount| Path::new(volume).starts_with(mount.destination()))
        };
        self.image.config.volumes.iter().map(String::as_str).filter(move |volume| !is_mounted(volume))
    }
}

/// Returns the name of the snapshot that holds a container's files between two attempts.
pub(super) fn kept_files(id: &ContainerId) -> String {
    ContainerId { attempt: KEPT_ATTEMPT, ..id.clone() }.to_string()
}

impl Sandbox {
    /// Returns notes for users about a replica that runs normally.
    pub(in crate::host) fn note(&self) -> Option<String> {
        let mut volumes: Vec<&str> =
            self.containers.values().flat_map(|startable| startable.unmounted_volumes()).collect();
        volumes.sort_unstable();
        let volumes = (!volumes.is_empty()).then(|| {
            let paths = volumes.join(" and ");
            format!(
                "the data in {paths} is lost with this replica: its image declares a volume, but the manifest \
                 mounts nothing there"
            )
        });
        let own = self.volume_notes.get().into_iter().flatten().chain(&self.notes).cloned();
        let notes = self.users.note().into_iter().chain(volumes).chain(own);
        let notes: Vec<String> = notes.collect();
        Some(notes.join("; ")).filter(|notes| !notes.is_empty())
    }

    /// Returns the command line of the main container with these arguments, or with its own if there are none.
    pub(crate) fn with_entrypoint(&self, args: Vec<String>) -> Vec<String> {
        let mut main = self.template.main.clone();
        let Some(startable) = self.containers.get(&main.name) else { return args };
        main.args = Some(args).filter(|args| !args.is_empty()).or(main.args);
        let (of_image, own) = command_line(&main, &startable.image.config);
        [of_image, own].concat()
    }

    /// Returns the name of the replica for users, such as `web.2`.
    pub(crate) fn label(&self) -> String {
        format!("{}.{}", self.service, self.slot)
    }

    /// Returns a container. The error lists the containers that exist.
    pub(crate) fn container(&self, name: &Name) -> Result<&Startable, String> {
        self.containers.get(name).map(Box::as_ref).ok_or_else(|| {
            let mut known: Vec<&str> = self.containers.keys().map(Name::as_str).collect();
            known.sort_unstable();
            format!("{} has no container {name}, only {}", self.label(), known.join(", "))
        })
    }
}

/// Whether a snapshot holds files for the next attempt.
pub(super) fn has_kept_files(snapshot: &str) -> bool {
    snapshot.parse::<ContainerId>().is_ok_and(|id| id.attempt == KEPT_ATTEMPT)
}

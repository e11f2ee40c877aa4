//! Operations on existing containers, including those of earlier callers: find, watch, stop and delete.
//!
//! Each operation reads the run directory and queries the kernel; nothing is cached. A container whose run directory
//! was deleted is still found by its cgroups. It counts as [`Status::Broken`], and [`Runtime::exit_record`] kills its
//! remaining processes, so that none runs beside a successor of the container.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::{Error, ExitWatch, Runtime};
use crate::cgroup::{Groups, LimitMeter, Statistics, Usage, UsageMeter};
use crate::frame::{self, Request};
use crate::id::ContainerId;
use crate::launcher::Context;
use crate::nfs;
use crate::process_id::has_ended;
use crate::record::{ExitRecord, State};
use crate::stop::{Stop, Target};
use crate::sys;

/// A container, according to its run directory and the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub id: ContainerId,
    pub status: Status,
    pub created_ms: u64,
    pub log: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Running {
        pid: i32,
    },
    Exited(ExitRecord),
    /// The first process has ended or was never started, and there is no exit record. The remains can be deleted.
    Broken,
}

impl Runtime {
    /// Returns every container in the state directory, including those of earlier callers.
    pub fn list(&self) -> Result<Vec<Container>, Error> {
        self.list_where(|_| true)
    }

    /// Returns the containers with the selected ids. The states of the others are not read.
    pub fn list_where(&self, is_meant: impl Fn(&ContainerId) -> bool) -> Result<Vec<Container>, Error> {
        let mut found = Vec::new();
        let entries = match fs::read_dir(&self.inner.context.state_dir) {
            // The directory was removed; running containers are still found by their cgroups.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other.map_err(|source| self.state_error(source))?),
        };
        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(|source| self.state_error(source))?;
            // Other files in the directory are ignored.
            let Ok(id) = entry.file_name().to_string_lossy().parse::<ContainerId>() else { continue };
            if is_meant(&id) {
                found.extend(self.find(&id)?);
            }
        }
        let Context { layout, cgroup_parent, .. } = &*self.inner.context;
        for id in layout.containers(cgroup_parent).map_err(|source| self.state_error(source))? {
            if is_meant(&id) && !self.run_dir(&id).is_dir() {
                found.extend(self.find(&id)?);
            }
        }
        found.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(found)
    }

    /// Returns a container; `None` if it does not exist.
    pub fn find(&self, id: &ContainerId) -> Result<Option<Container>, Error> {
        // If the state directory was emptied, only the cgroups show that a container exists.
        if !self.run_dir(id).is_dir() && !self.groups_by_name(id).exist() {
            return Ok(None);
        }
        let Some(state) = self.state(id)? else {
            let log = PathBuf::new();
            return Ok(Some(Container { id: id.clone(), status: Status::Broken, created_ms: 0, log }));
        };
        Ok(Some(Container {
            id: id.clone(),
            status: self.status(id, &state)?,
            created_ms: state.created_ms,
            log: state.log,
        }))
    }

    fn status(&self, id: &ContainerId, state: &State) -> Result<Status, Error> {
        // The keeper is checked first: it may write the record and end between the two checks, but not in the other
        // order.
        let keeper = self.keeper(id, state)?;
        if let Some(record) = self.record(id, state)? {
            return Ok(Status::Exited(record));
        }
        match (keeper, &state.first) {
            (None, _) => Ok(Status::Broken),
            // The container is being started.
            (Some(_), None) => Ok(Status::Running { pid: 0 }),
            (Some(_), Some(first)) if self.first(id, state)?.is_some() => {
                Ok(Status::Running { pid: first.pid })
            }
            (Some(keeper), Some(_)) => {
                await_record(&keeper).map_err(|source| Error::of(id, source))?;
                Ok(self.record(id, state)?.map_or(Status::Broken, Status::Exited))
            }
        }
    }

    fn record(&self, id: &ContainerId, state: &State) -> Result<Option<ExitRecord>, Error> {
        ExitRecord::read(&self.run_dir(id), state.created_ms).map_err(|source| Error::of(id, source))
    }

    /// Returns a descriptor that becomes readable when the container has ended and its record is complete.
    pub fn watch(&self, id: &ContainerId) -> Result<ExitWatch, Error> {
        let state = self.known(id)?;
        match self.keeper(id, &state)? {
            Some(keeper) => Ok(ExitWatch::of(keeper)),
            None => ExitWatch::of_ended().map_err(|source| Error::of(id, source)),
        }
    }

    /// Returns how the container ended; `None` while it runs. If the keeper died without a record, the ending is
    /// unknown, and the remaining processes of the container are killed.
    pub fn exit_record(&self, id: &ContainerId) -> Result<Option<ExitRecord>, Error> {
        let Some(state) = self.state(id)? else {
            if !self.groups_by_name(id).exist() {
                return Err(Error::Unknown(id.clone()));
            }
            self.kill(id)?;
            // The start time is lost as well.
            return Ok(Some(ExitRecord::unknown(sys::unix_ms())));
        };
        match self.status(id, &state)? {
            Status::Running { .. } => Ok(None),
            Status::Exited(record) => Ok(Some(record)),
            Status::Broken => {
                self.kill(id)?;
                if let Some(keeper) = self.keeper(id, &state)? {
                    // The keeper hangs. It is killed, so that it cannot write about a container that no longer exists.
                    sys::send_signal(keeper.as_fd(), libc::SIGKILL)
                        .map_err(|source| Error::of(id, source))?;
                }
                Ok(Some(ExitRecord::unknown(state.created_ms)))
            }
        }
    }

    /// Sends a signal to the application; init, if present, forwards it.
    pub fn signal(&self, id: &ContainerId, signal: i32) -> Result<(), Error> {
        check_signal(id, signal)?;
        let state = self.known(id)?;
        let not_running = || Error::NotRunning(id.clone());
        let first = self.first(id, &state)?.ok_or_else(not_running)?;
        let sent = sys::send_signal(first.as_fd(), signal).map_err(|source| Error::of(id, source))?;
        if sent { Ok(()) } else { Err(not_running()) }
    }

    /// Starts a graceful stop with this signal, which is sent by the first [`Stop::look`]. The caller kills the
    /// container after `grace`. A repeated stop continues the first one, so that no process gets the signal twice.
    ///
    /// For the time of `preparation`, a shell's commands get no signal. If the stop reports that
    /// ([`crate::StopEffect::Withheld`]), the caller adds this time to the grace period.
    pub fn stop(
        &self,
        id: &ContainerId,
        signal: i32,
        grace: Duration,
        preparation: Duration,
    ) -> Result<Stop, Error> {
        check_signal(id, signal)?;
        let State { first, groups, init_waits, boot, .. } = self.known(id)?;
        let first = first.filter(|_| boot == self.inner.context.boot);
        let first = first.ok_or_else(|| Error::NotRunning(id.clone()))?;
        let target = Target { grace, preparation, run_dir: self.run_dir(id), groups, first, init_waits };
        let stop = Stop::begin(target, signal).map_err(|source| Error::of(id, source))?;
        stop.ok_or_else(|| Error::NotRunning(id.clone()))
    }

    /// Kills all processes of the container; succeeds if there are none. Processes that wait for an NFS server that is
    /// gone lose their unwritten data.
    pub fn kill(&self, id: &ContainerId) -> Result<(), Error> {
        let Some(state) = self.state(id)? else {
            let groups = self.groups_by_name(id);
            return match groups.exist() {
                true => groups.kill_everywhere().map_err(|source| Error::of(id, source)),
                false => Err(Error::Unknown(id.clone())),
            };
        };
        if let Some(first) = self.first(id, &state)? {
            // The kernel kills all processes of a PID namespace with its first one.
            match rustix::process::pidfd_send_signal(first, Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(error) => return Err(Error::of(id, error.into())),
            }
        }
        // After a reboot, the cgroups may belong to other containers, and there is nothing to kill.
        if state.boot != self.inner.context.boot {
            return Ok(());
        }
        // Processes that the v1 freezer holds end only when they are thawed.
        state.groups.kill().and_then(|()| state.groups.thaw()).map_err(|source| Error::of(id, source))?;
        let pids = state.groups.processes().map_err(|source| Error::of(id, source))?;
        if pids.iter().any(|pid| nfs::release::has_mounts(*pid)) {
            // Without a launcher, the processes wait for the server, or for the next kill.
            let _released = self
                .send(Request::Release(pids), Vec::new(), &[])
                .map(|reply| frame::receive_reply(reply.as_fd()));
        }
        Ok(())
    }

    /// Deletes the remains of an ended container, except its log. Succeeds if the container does not exist.
    pub fn delete(&self, id: &ContainerId) -> Result<(), Error> {
        let run_dir = self.run_dir(id);
        if let Some(state) = self.state(id)? {
            if matches!(self.status(id, &state)?, Status::Running { .. }) {
                return Err(Error::Running(id.clone()));
            }
            self.kill(id)?;
            state.groups.remove().map_err(|source| Error::of(id, source))?;
        } else {
            let groups = self.groups_by_name(id);
            groups
                .kill_everywhere()
                .and_then(|()| groups.remove())
                .map_err(|source| Error::of(id, source))?;
        }
        match fs::remove_dir_all(&run_dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::of(id, error)),
            _ => Ok(()),
        }
    }

    /// Returns the current resource usage of the container.
    pub fn usage(&self, id: &ContainerId) -> Result<Usage, Error> {
        Ok(self.known(id)?.groups.usage())
    }

    /// Returns a meter that reads the processor time and the memory with fewer system calls than [`Runtime::usage`].
    pub fn usage_meter(&self, id: &ContainerId) -> Result<UsageMeter, Error> {
        Ok(self.known(id)?.groups.usage_meter())
    }

    /// Returns all statistics of the container.
    pub fn statistics(&self, id: &ContainerId) -> Result<Statistics, Error> {
        Ok(self.known(id)?.groups.statistics())
    }

    /// Returns the counters of how often the container reached its limits.
    pub fn limit_meter(&self, id: &ContainerId) -> Result<LimitMeter, Error> {
        Ok(self.known(id)?.groups.limit_meter())
    }

    /// Returns the pid of the first process in the host's PID namespace; `None` if the container does not run.
    pub fn pid(&self, id: &ContainerId) -> Result<Option<i32>, Error> {
        let state = self.known(id)?;
        Ok(self.first(id, &state)?.and(state.first).map(|first| first.pid))
    }

    /// Returns the pids of all processes of the container, in the host's PID namespace.
    pub fn processes(&self, id: &ContainerId) -> Result<Vec<i32>, Error> {
        self.known(id)?.groups.processes().map_err(|source| Error::of(id, source))
    }

    pub(super) fn run_dir(&self, id: &ContainerId) -> PathBuf {
        self.inner.context.state_dir.join(id.as_str())
    }

    /// Returns every cgroup that the container can have, for a container whose state is lost.
    fn groups_by_name(&self, id: &ContainerId) -> Groups {
        Groups::by_name(&self.inner.context.layout, &self.inner.context.cgroup_parent, id)
    }

    fn state(&self, id: &ContainerId) -> Result<Option<State>, Error> {
        State::read(&self.run_dir(id)).map_err(|source| Error::of(id, source))
    }

    pub(super) fn known(&self, id: &ContainerId) -> Result<State, Error> {
        self.state(id)?.ok_or_else(|| Error::Unknown(id.clone()))
    }

    fn first(&self, id: &ContainerId, state: &State) -> Result<Option<OwnedFd>, Error> {
        state.first(&self.inner.context.boot).map_err(|source| Error::of(id, source))
    }

    fn keeper(&self, id: &ContainerId, state: &State) -> Result<Option<OwnedFd>, Error> {
        state.keeper(&self.inner.context.boot).map_err(|source| Error::of(id, source))
    }

    fn state_error(&self, source: io::Error) -> Error {
        Error::StateDir { path: self.inner.context.state_dir.clone(), source }
    }
}

/// Waits for the keeper of an ended container. Writing the record takes milliseconds, unless the disk hangs.
fn await_record(keeper: &OwnedFd) -> io::Result<()> {
    const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
    let deadline = Instant::now() + RECORD_TIMEOUT;
    while !has_ended(keeper)? {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        sys::wait_readable(keeper.as_fd(), left.as_millis() as u64 + 1)?;
    }
    Ok(())
}

/// Checks the signal number. Real-time signals have no names, and the C libraries reserve the first two. Source:
/// signal(7).
fn check_signal(id: &ContainerId, signal: i32) -> Result<(), Error> {
    match Signal::from_named_raw(signal).is_some() || (34..=64).contains(&signal) {
        true => Ok(()),
        false => Err(Error::Signal { id: id.clone(), signal }),
    }
}

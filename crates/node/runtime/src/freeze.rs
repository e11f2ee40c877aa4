//! Freezes containers for a moment: their processes do not run, and their connections stay open.
//!
//! A process of its own (`keeper/freezer.rs`) freezes and thaws the groups, so that a freeze ends even if the caller
//! dies or hangs. It does not depend on the keepers, which may be those of an earlier version. Stops and kills thaw a
//! container as well. So a freeze can end at any time, and callers ask [`Freeze::check`] whether it has lasted.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::cgroup::Freezer;
use crate::id::ContainerId;
use crate::launcher::Context;
use crate::runtime::{Error, StartError};
use crate::{frame, sys};

/// The interval of checks whether all processes have stopped. The v1 freezer sends no event for that.
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// The longest wait for the freezer process to thaw the groups and to end.
const THAW_TIMEOUT_MS: u64 = 1_000;

/// Frozen containers. Dropping this thaws them.
#[derive(Debug)]
pub struct Freeze {
    groups: Vec<(ContainerId, Freezer)>,
    /// The containers that were frozen before, and are not thawed.
    paused: Vec<(ContainerId, Freezer)>,
    /// The socket of the freezer process; `None` without containers.
    process: Option<OwnedFd>,
    limit: Duration,
    begun: Instant,
}

#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    #[error(
        "container {0} has no freezer of its own; if an earlier version of wharf started it, restart its service \
         once, and otherwise mount cgroup2 or the v1 controller `freezer`"
    )]
    Unsupported(ContainerId),
    #[error("container {0} is being stopped")]
    Stopping(ContainerId),
    #[error("container {0} was stopped or thawed meanwhile")]
    Thawed(ContainerId),
    #[error("the containers were thawed at the limit of {} s", .0.as_secs())]
    Expired(Duration),
    #[error("cannot start the process that freezes containers")]
    Process(#[from] StartError),
    #[error(transparent)]
    Container(#[from] Error),
}

/// The request for a freezer process. Its descriptors are the control files.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FreezePlan {
    pub(crate) limit_ms: u64,
    /// See [`Freezer::texts`]. All containers of a host have the same version of cgroups.
    pub(crate) texts: [String; 2],
}

impl Freeze {
    /// Waits until the freezer process behind this socket has stopped all processes of the groups.
    pub(crate) fn begin(
        groups: Vec<(ContainerId, Freezer)>,
        paused: Vec<(ContainerId, Freezer)>,
        process: Option<OwnedFd>,
        limit: Duration,
    ) -> Result<Freeze, FreezeError> {
        let freeze = Freeze { groups, paused, process, limit, begun: Instant::now() };
        if let Some(process) = &freeze.process {
            let (answer, _) = frame::receive(process.as_fd(), 2).map_err(StartError::Io)?;
            if answer != b"1" {
                return Err(StartError::Lost.into());
            }
        }
        for (id, freezer) in freeze.groups.iter().chain(&freeze.paused) {
            while !freezer.is_complete().map_err(|source| Error::of(id, source))? {
                freeze.check()?;
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(freeze)
    }

    /// Fails unless all containers have been frozen until now.
    pub fn check(&self) -> Result<(), FreezeError> {
        let thawed = self
            .groups
            .iter()
            .chain(&self.paused)
            .find(|(_, freezer)| !freezer.is_requested().unwrap_or(false));
        match thawed {
            _ if self.begun.elapsed() >= self.limit => Err(FreezeError::Expired(self.limit)),
            Some((id, _)) => Err(FreezeError::Thawed(id.clone())),
            None => Ok(()),
        }
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        // The freezer process may have been killed. If it is alive, it is the fallback for these writes.
        for (_, freezer) in &self.groups {
            let [_, thawed] = freezer.texts();
            let _thawed = std::fs::write(freezer.control_file(), thawed);
        }
        // Wait for the freezer process: it thaws the groups when it ends, which must not undo the next freeze.
        if let Some(process) = &self.process {
            let _closed = rustix::net::shutdown(process, rustix::net::Shutdown::Write);
            let _ended = sys::wait_readable(process.as_fd(), THAW_TIMEOUT_MS);
        }
    }
}

/// In a fork of the launcher: executes the freezer. The caller notices a failure by the missing answer.
pub(crate) fn run(context: &Context, plan: &FreezePlan, files: &[OwnedFd], caller: &OwnedFd) -> ! {
    let number = |fd: &OwnedFd| fd.as_raw_fd().to_string();
    let first = ["wharf-freezer".to_owned(), number(caller), plan.limit_ms.to_string()];
    let texts = first.into_iter().chain(plan.texts.clone()).chain(files.iter().map(number));
    let argv: Result<Vec<CString>, _> = texts.map(CString::new).collect();
    let inherit = |fd: &OwnedFd| rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty());
    if let (Ok(argv), Ok(())) = (argv, files.iter().chain([caller]).try_for_each(inherit)) {
        let _failed: io::Error = sys::execute(context.program.as_fd(), &argv, &[]);
    }
    sys::exit_now(1)
}

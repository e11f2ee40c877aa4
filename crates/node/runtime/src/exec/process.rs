//! Watches a process that was added to a container, and ends it with its descendants.
//!
//! If the container's PID 1 is its application, the process is a reaper (`keeper/reaper.rs`) with the command as its
//! child. The reaper is never killed: it ends by itself after all others, so that PID 1 adopts none of them.

use std::os::fd::{AsFd, OwnedFd};

use rustix::event::{PollFd, PollFlags};
use rustix::process::WaitOptions;

use crate::cgroup::ChildGroup;
use crate::sys::{self, Cloned};

/// The signal at which a reaper kills its command. Also defined in `keeper/reaper.rs`.
pub(crate) const KILL_COMMAND: i32 = 63;

/// The longest wait for killed processes before the exit status is reported. They may be waiting for a device.
const END_WAIT_MS: u64 = 10_000;

pub(super) struct Added {
    pub(super) child: Cloned,
    /// The pipe through which a reaper reports the end of its command. `None` if `child` is the command itself.
    pub(super) report: Option<OwnedFd>,
    pub(super) group: Option<ChildGroup>,
}

impl Added {
    /// Returns the signal to `child` that kills the command.
    pub(super) fn kill_signal(&self) -> i32 {
        if self.report.is_some() { KILL_COMMAND } else { libc::SIGKILL }
    }

    /// Waits for the command, and returns its raw wait status. Kills it with all its descendants as soon as one of the
    /// `lifelines` is readable: the caller is gone, or the container has ended.
    pub(super) fn await_command(&self, lifelines: &[&OwnedFd]) -> i32 {
        let ended = self.report.as_ref().unwrap_or(&self.child.pidfd);
        let mut wait =
            Vec::from_iter([ended].iter().chain(lifelines).map(|fd| PollFd::new(*fd, PollFlags::IN)));
        while rustix::event::poll(&mut wait, None) == Err(rustix::io::Errno::INTR) {}
        if wait[0].revents().is_empty() {
            self.kill();
        }
        let Some(report) = &self.report else { return self.reap() };
        let mut message = [0; 8];
        match (rustix::io::read(report, &mut message), message) {
            // See `Ending::encode` in `keeper/exit.rs`.
            (Ok(8), [1, _, _, _, code, ..]) => libc::W_EXITCODE(code.into(), 0),
            (Ok(8), [2, _, _, _, signal, ..]) => signal.into(),
            // The reaper was killed with the container.
            _ => libc::SIGKILL,
        }
    }

    /// Kills the command and all its descendants, and waits until they have ended.
    pub(super) fn kill(&self) {
        // The processes may have ended already.
        let _dead = sys::send_signal(self.child.pidfd.as_fd(), self.kill_signal());
        let Some(group) = &self.group else { return };
        if self.report.is_none() {
            let _left = group.end();
        } else if group.kill_except(self.child.pid.as_raw_nonzero().get()).is_ok() {
            let _has_ended = sys::wait_readable(self.child.pidfd.as_fd(), END_WAIT_MS);
        }
    }

    /// Waits until a reaper has ended, and removes the group. One that still has processes is removed with the container.
    pub(super) fn remove(self) {
        self.reap();
        let _left = self.group.map(|group| group.remove_if_empty());
    }

    /// Waits for the end of `child`, and returns its raw wait status. It is 0 the second time.
    fn reap(&self) -> i32 {
        let ended = rustix::process::waitpid(Some(self.child.pid), WaitOptions::empty());
        ended.ok().flatten().map_or(0, |(_, status)| status.as_raw())
    }
}

//! Identifies processes of this host unambiguously: a later process with the same pid is distinguished, and so is one
//! that has ended and was not reaped yet.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::process::{Pid, PidfdFlags};
use serde::{Deserialize, Serialize};

use crate::sys;

/// A process, identified by its pid and its start time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub(crate) pid: i32,
    /// The start time in clock ticks since boot, field 22 of /proc/pid/stat.
    pub(crate) start: u64,
}

impl ProcessId {
    pub(crate) fn of(pid: i32) -> io::Result<ProcessId> {
        Ok(ProcessId { pid, start: Stat::read(pid)?.start })
    }

    /// The time since the process started.
    pub(crate) fn age_ms(&self) -> u64 {
        /// The length of a clock tick in /proc, independent of the kernel's own ticks. Source: time(7).
        const TICK_MS: u64 = 10;
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let now_ms = now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000;
        now_ms.saturating_sub(self.start * TICK_MS)
    }

    /// Opens a pidfd; `None` if the process has ended, even if it is still a zombie or its pid was reused.
    pub(crate) fn open(&self) -> io::Result<Option<OwnedFd>> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(None) };
        let pidfd = match rustix::process::pidfd_open(pid, PidfdFlags::empty()) {
            Ok(pidfd) => pidfd,
            Err(rustix::io::Errno::SRCH | rustix::io::Errno::INVAL) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // Compared after opening, because the process behind the descriptor can no longer change.
        match Stat::read(self.pid) {
            Ok(stat) if stat.start == self.start && !has_ended(&pidfd)? => Ok(Some(pidfd)),
            Ok(_) => Ok(None),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Whether all threads of the process have ended. The state in /proc is that of the first thread, which may end before
/// the others.
pub(crate) fn has_ended(pidfd: &OwnedFd) -> io::Result<bool> {
    sys::wait_readable(pidfd.as_fd(), 0)
}

/// Whether an error of reading below /proc/pid means that the process no longer exists.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH)
}

/// The fields of /proc/pid/stat that this crate uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    /// Whether the process has ended and was not reaped yet. A process is no zombie if only its first thread has ended.
    pub(crate) is_zombie: bool,
    pub(crate) parent: i32,
    /// The process group.
    pub(crate) group: i32,
    pub(crate) start: u64,
}

impl Stat {
    pub(crate) fn read(pid: i32) -> io::Result<Stat> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        Stat::parse(&text).ok_or_else(|| io::Error::other(format!("/proc/{pid}/stat has an unknown form")))
    }

    fn parse(text: &str) -> Option<Stat> {
        // The name in parentheses may contain any character, so the fields are counted from the last parenthesis.
        // Source: proc_pid_stat(5).
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let threads: u64 = fields.get(17)?.parse().ok()?;
        Some(Stat {
            is_zombie: matches!(*fields.first()?, "Z" | "X") && threads <= 1,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            start: fields.get(19)?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_later_process_with_the_same_number_is_another() -> io::Result<()> {
        let own = ProcessId::of(std::process::id() as i32)?;
        assert!(own.open()?.is_some());
        assert!(own.age_ms() < 600_000, "tests end sooner");
        let earlier = ProcessId { pid: own.pid, start: own.start - 1 };
        assert!(earlier.open()?.is_none());
        Ok(())
    }

    #[test]
    fn a_zombie_has_ended() -> io::Result<()> {
        let mut child = Command::new("sleep").arg("1000").spawn()?;
        let id = ProcessId::of(child.id() as i32)?;
        let alive = id.open()?.ok_or(io::ErrorKind::NotFound)?;
        child.kill()?;
        assert!(sys::wait_readable(alive.as_fd(), 10_000)?, "it ends");
        // The process was not reaped, so its pid and start time still exist.
        assert_eq!(ProcessId::of(id.pid)?, id);
        assert!(Stat::read(id.pid)?.is_zombie);
        assert!(id.open()?.is_none());
        child.wait()?;
        assert!(id.open()?.is_none());
        Ok(())
    }

    #[test]
    fn a_name_with_parentheses_hides_no_field() {
        let text = |state: &str, threads| {
            format!("7 (a) b) {state} 5 7 7 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 1234 0 0")
        };
        for (state, threads, is_zombie) in [("R", 1, false), ("Z", 1, true), ("Z", 2, false)] {
            let expected = Stat { is_zombie, parent: 5, group: 7, start: 1234 };
            assert_eq!(Stat::parse(&text(state, threads)), Some(expected), "{state} with {threads} threads");
        }
        assert_eq!(Stat::parse("7 (a) R 5"), None);
    }
}

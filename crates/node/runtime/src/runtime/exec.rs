//! The handle of a process that was added to a running container.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::termios::Winsize;

use crate::frame::{self, Reply};
use crate::request::TerminalSize;
use crate::sys;

/// A running process. Dropping the handle kills it, unless [`crate::Runtime::exec_independent`] has started it.
#[derive(Debug)]
pub struct Exec {
    /// The pid of the process or its reaper, in the host's PID namespace.
    pub pid: i32,
    /// The terminal's master, if a terminal was requested.
    pub tty: Option<OwnedFd>,
    signals: ExecSignals,
    reply: OwnedFd,
    status: Option<ExecStatus>,
}

/// Sends signals to the process, also while another task waits for its exit.
#[derive(Clone, Debug)]
pub struct ExecSignals {
    process: Arc<OwnedFd>,
    kill_signal: i32,
}

impl ExecSignals {
    /// Succeeds if the process has ended.
    pub fn send(&self, signal: i32) -> io::Result<()> {
        let signal = if signal == libc::SIGKILL { self.kill_signal } else { signal };
        sys::send_signal(self.process.as_fd(), signal).map(drop)
    }
}

/// The exit status of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecStatus {
    Code(i32),
    Signal(i32),
}

impl Exec {
    /// Creates the handle from the descriptors that the launcher sends: the pidfd, then the terminal.
    pub(super) fn new(pid: i32, kill_signal: i32, reply: OwnedFd, fds: Vec<OwnedFd>) -> Option<Exec> {
        let mut fds = fds.into_iter();
        let signals = ExecSignals { process: Arc::new(fds.next()?), kill_signal };
        Some(Exec { pid, tty: fds.next(), signals, reply, status: None })
    }

    /// Waits for the exit status. Does not block once the handle is readable.
    pub fn status(&mut self) -> io::Result<ExecStatus> {
        if let Some(status) = self.status {
            return Ok(status);
        }
        let status = match frame::receive_reply(self.reply.as_fd())? {
            Some((Reply::ExecEnded { status }, _)) => decode(status),
            // The fork that waits for the process died, which also killed the process.
            Some(_) | None => ExecStatus::Signal(libc::SIGKILL),
        };
        self.status = Some(status);
        Ok(status)
    }

    pub fn signals(&self) -> ExecSignals {
        self.signals.clone()
    }

    /// Sets the size of the terminal; does nothing without a terminal.
    pub fn resize(&self, size: TerminalSize) -> io::Result<()> {
        let Some(tty) = &self.tty else { return Ok(()) };
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        Ok(rustix::termios::tcsetwinsize(tty, size)?)
    }
}

/// The descriptor is readable when the process has ended.
impl AsFd for Exec {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reply.as_fd()
    }
}

/// Decodes a raw wait status, which is never that of a stopped process. Source: wait(2).
fn decode(raw: i32) -> ExecStatus {
    if libc::WIFSIGNALED(raw) {
        ExecStatus::Signal(libc::WTERMSIG(raw))
    } else {
        ExecStatus::Code(libc::WEXITSTATUS(raw))
    }
}

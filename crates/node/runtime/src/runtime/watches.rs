//! Descriptors to wait for: the end of a container, and the end of the launcher.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use crate::sys;

/// A descriptor that is readable (poll, epoll) when the container has ended.
#[derive(Debug)]
pub struct ExitWatch {
    ended: OwnedFd,
}

impl ExitWatch {
    pub(super) fn of(ended: OwnedFd) -> ExitWatch {
        ExitWatch { ended }
    }

    /// Returns a watch that is already readable.
    pub(super) fn of_ended() -> io::Result<ExitWatch> {
        let (read, write) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
        drop(write);
        Ok(ExitWatch { ended: read })
    }

    /// Waits at most `timeout_ms`, and returns whether the container has ended.
    pub fn wait(&self, timeout_ms: u64) -> io::Result<bool> {
        sys::wait_readable(self.ended.as_fd(), timeout_ms)
    }
}

/// A descriptor that is readable (poll, epoll) when the launcher has ended.
#[derive(Debug)]
pub struct LauncherWatch {
    /// The launcher never sends data here, so the socket is readable only when the other side is closed.
    socket: OwnedFd,
}

impl LauncherWatch {
    pub(super) fn of(socket: OwnedFd) -> LauncherWatch {
        LauncherWatch { socket }
    }

    /// Waits at most `timeout_ms`, and returns whether the launcher has ended.
    pub fn wait(&self, timeout_ms: u64) -> io::Result<bool> {
        sys::wait_readable(self.socket.as_fd(), timeout_ms)
    }
}

impl AsFd for LauncherWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsFd for ExitWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.ended.as_fd()
    }
}

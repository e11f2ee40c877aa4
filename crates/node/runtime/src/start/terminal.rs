//! Opens a terminal in the container's own devpts, so that it has a name inside (`tty` works) and none outside.
//!
//! The master of an exec goes to the caller. That of a container goes to its keeper, which copies the output to the log
//! and never writes, so the input never ends.

use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};

use rustix::fs::{FileType, Gid, Mode, OFlags, Uid};
use rustix::termios::Winsize;

use super::{process::Entry, sync};
use crate::failure::{At, Failure, Step};
use crate::plan::ProcessPlan;
use crate::sys;

/// Source: linux/magic.h.
const DEVPTS_MAGIC: u64 = 0x1cd1;

/// The size of a terminal whose output goes to the log.
pub(super) const LOG_ROWS: u16 = 24;
pub(super) const LOG_COLUMNS: u16 = 80;

/// Creates a terminal, and sends its master through the channel. It becomes the controlling terminal of this session,
/// unless a reaper follows, whose command starts its own.
pub(crate) fn open(
    channel: &OwnedFd,
    rows: u16,
    columns: u16,
    process: &ProcessPlan,
    entry: &Entry,
) -> Result<[OwnedFd; 3], Failure> {
    let subject = "/dev/pts/ptmx";
    let master = open_master().at(Step::Terminal, subject)?;
    let slave = open_slave(&master).at(Step::Terminal, subject)?;
    let prepare = || -> io::Result<()> {
        let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        rustix::termios::tcsetwinsize(&master, size)?;
        // The user may open its terminal by name, as `tmux` and `gpg` do.
        unless_read_only(rustix::fs::fchown(&slave, Some(Uid::from_raw(process.uid)), None::<Gid>))?;
        if !matches!(entry, Entry::Reaper { .. }) {
            rustix::process::ioctl_tiocsctty(&slave)?;
        }
        Ok(())
    };
    prepare().at(Step::Terminal, subject)?;
    sync::hand_over_terminal(channel, &master)?;
    let again = || slave.try_clone().at(Step::Terminal, subject);
    Ok([again()?, again()?, slave.try_clone().at(Step::Terminal, subject)?])
}

/// Prepares the terminal of a container for its keeper. Returns a slave side, which the keeper holds: otherwise it
/// would see the end of the output when the program closes its streams, and the program would get SIGHUP.
pub(super) fn prepare_for_log(master: &OwnedFd, process: &ProcessPlan) -> Result<OwnedFd, Failure> {
    let prepare = || -> io::Result<OwnedFd> {
        rustix::fs::fcntl_setfl(master, OFlags::NONBLOCK)?;
        let slave = open_slave(master)?;
        // Entrypoints change to another user, which may open /dev/stdout again.
        if process.may_change_user() {
            unless_read_only(rustix::fs::fchmod(&slave, Mode::from_raw_mode(0o666)))?;
        }
        Ok(slave)
    };
    prepare().at(Step::Terminal, "of the container")
}

/// Skips a change of a terminal in a container that mounts the host's `/dev` read-only.
fn unless_read_only(change: rustix::io::Result<()>) -> rustix::io::Result<()> {
    change.or_else(|error| if error == rustix::io::Errno::ROFS { Ok(()) } else { Err(error) })
}

/// Opens the terminal multiplexer. The image could contain any file at this path, so the opened file is checked
/// (CVE-2025-52565).
fn open_master() -> io::Result<OwnedFd> {
    let root = rustix::fs::open("/", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let found = sys::open_in_root(root.as_fd(), "/dev/pts/ptmx", OFlags::PATH | OFlags::NOFOLLOW)?;
    let stat = rustix::fs::fstat(&found)?;
    let is_device = FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice;
    let is_ptmx = is_device && stat.st_rdev == rustix::fs::makedev(5, 2);
    if !is_ptmx || rustix::fs::fstatfs(&found)?.f_type as u64 != DEVPTS_MAGIC {
        return Err(io::Error::other("is not the multiplexer of a devpts filesystem"));
    }
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let master = sys::open_in_root(root.as_fd(), "/dev/pts/ptmx", flags)?;
    let opened = rustix::fs::fstat(&master)?;
    if (opened.st_dev, opened.st_ino) != (stat.st_dev, stat.st_ino) {
        return Err(io::Error::other("was exchanged while it was opened"));
    }
    Ok(master)
}

/// Opens the slave side through the master's descriptor instead of a path.
fn open_slave(master: &OwnedFd) -> io::Result<OwnedFd> {
    rustix::pty::unlockpt(master)?;
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: the request takes open flags as a number and returns a new descriptor.
    let slave =
        sys::check(libc::c_long::from(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags) }))?;
    // SAFETY: the kernel returned a new descriptor that nobody else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(slave as i32) })
}

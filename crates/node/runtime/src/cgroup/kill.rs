//! Kills all processes in a container's cgroups.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, PidfdFlags, Signal};

use super::Groups;
use crate::features::features;

impl Groups {
    /// Kills every process, atomically if there is a cgroup2 group.
    pub(crate) fn kill(&self) -> io::Result<()> {
        self.main().map_or(Ok(()), if self.unified.is_some() { kill_group } else { kill_each })
    }

    /// Kills every process in all the groups, for containers whose state file is lost.
    pub(crate) fn kill_everywhere(&self) -> io::Result<()> {
        self.kill()?;
        self.v1.values().try_for_each(|path| kill_each(path))?;
        self.thaw()
    }
}

/// Kills every process of a cgroup2 group and its descendants.
pub(super) fn kill_group(path: &Path) -> io::Result<()> {
    if features().cgroup_kill {
        // An attempt to create the file would fail with another error.
        let file = fs::File::options().write(true).open(path.join("cgroup.kill"));
        match file.and_then(|mut file| io::Write::write_all(&mut file, b"1")) {
            // Linux before 5.14 has no such file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => return other,
        }
    }
    kill_each(path)
}

/// Returns the groups below a group, each before its parent.
pub(super) fn inner(group: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(group) {
        Err(error) if is_gone(&error) => return Ok(Vec::new()),
        other => other?,
    };
    let mut groups = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            groups.extend(inner(&entry.path())?);
            groups.push(entry.path());
        }
    }
    Ok(groups)
}

/// Returns every process of a group and of those below it. A removed group has no processes.
pub(super) fn members(group: &Path) -> io::Result<BTreeSet<i32>> {
    let mut members = BTreeSet::new();
    for path in inner(group)?.iter().map(PathBuf::as_path).chain([group]) {
        match fs::read_to_string(path.join("cgroup.procs")) {
            // The processes of a threaded group are listed in its parent.
            Err(error) if is_gone(&error) || error.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
            other => members.extend(other?.lines().filter_map(|line| line.parse::<i32>().ok())),
        }
    }
    Ok(members)
}

pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
}

/// Kills the processes of a group one by one, until it has no new processes.
pub(super) fn kill_each(group: &Path) -> io::Result<()> {
    kill_each_except(group, None)
}

pub(super) fn kill_each_except(group: &Path, spared: Option<i32>) -> io::Result<()> {
    let open = |pid: &i32| {
        let pidfd = rustix::process::pidfd_open(Pid::from_raw(*pid)?, PidfdFlags::empty()).ok()?;
        Some((*pid, pidfd))
    };
    let mut signalled = BTreeSet::from_iter(spared);
    loop {
        let fresh: Vec<_> = members(group)?.difference(&signalled).filter_map(open).collect();
        // A pid that is in the group after its pidfd was opened belongs to the opened process, even if the number was
        // reused before.
        let members = members(group)?;
        let fresh: Vec<_> = fresh.into_iter().filter(|(pid, _)| members.contains(pid)).collect();
        if fresh.is_empty() {
            return Ok(());
        }
        for (pid, pidfd) in fresh {
            signalled.insert(pid);
            // The process may have ended by itself.
            let _dead = rustix::process::pidfd_send_signal(&pidfd, Signal::KILL);
        }
    }
}

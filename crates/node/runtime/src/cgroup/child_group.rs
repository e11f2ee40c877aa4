//! A child cgroup for a process that is added to a container, so that all its descendants can be killed with it, even
//! after their parents have ended.
//!
//! The group sets no limits; its processes count for the container. On cgroup2 the process is cloned into the group.
//! Without cgroup2, the group belongs to a v1 controller that always counts hierarchically, unlike `memory`.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags};

use super::{Groups, Version, kill, make, open_dir, remove};
use crate::failure::{At, Failure, Step};

#[derive(Debug)]
pub(crate) struct ChildGroup {
    path: PathBuf,
    version: Version,
}

impl Groups {
    /// Creates the child cgroup; `None` if the container has no group that can contain another.
    pub(crate) fn add(&self, name: &str) -> Result<Option<ChildGroup>, Failure> {
        let v1 = ["pids", "cpuacct"].into_iter().find_map(|controller| self.v1.get(controller));
        let (group, version) = match (&self.unified, v1) {
            (Some(unified), _) => (unified, Version::V2),
            (None, Some(v1)) => (v1, Version::V1),
            (None, None) => return Ok(None),
        };
        let path = group.join(name);
        make(&path)?;
        Ok(Some(ChildGroup { path, version }))
    }
}

impl ChildGroup {
    /// The cgroup2 directory to clone into; `None` on v1.
    pub(crate) fn unified_dir(&self) -> Result<Option<OwnedFd>, Failure> {
        match self.version {
            Version::V1 => Ok(None),
            Version::V2 => open_dir(&self.path).map(Some).at(Step::Cgroup, self.path.display()),
        }
    }

    /// The `tasks` file for entering the group; `None` on cgroup2.
    pub(crate) fn tasks_file(&self) -> Result<Option<OwnedFd>, Failure> {
        let tasks = self.path.join("tasks");
        let open = || rustix::fs::open(&tasks, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
        match self.version {
            Version::V1 => open().map(Some).at(Step::Cgroup, tasks.display()),
            Version::V2 => Ok(None),
        }
    }

    fn kill(&self) -> io::Result<()> {
        match self.version {
            Version::V1 => kill::kill_each(&self.path),
            Version::V2 => kill::kill_group(&self.path),
        }
    }

    /// Kills all processes but one.
    pub(crate) fn kill_except(&self, spared: i32) -> io::Result<()> {
        kill::kill_each_except(&self.path, Some(spared))
    }

    /// Removes the group. Fails if it has processes.
    pub(crate) fn remove_if_empty(&self) -> io::Result<()> {
        fs::remove_dir(&self.path)
    }

    /// Kills the remaining processes in the group, and removes it.
    pub(crate) fn end(&self) -> io::Result<()> {
        match fs::remove_dir(&self.path) {
            // The group was removed with the container.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                self.kill()?;
                remove(&self.path)
            }
            other => other,
        }
    }
}

//! Freezes and thaws a container, through its cgroup2 group or, without cgroup2, through the v1 freezer controller.
//!
//! Both include child groups, and processes that enter a frozen group. Source: cgroup-v2.rst and freezer-subsystem.rst
//! of the kernel's documentation.

use std::fs;
use std::io;
use std::path::PathBuf;

use super::{Groups, Version};

#[derive(Debug)]
pub(crate) struct Freezer {
    group: PathBuf,
    version: Version,
}

impl Groups {
    /// Returns the freezer; `None` if the container has no group of its own with one.
    pub(crate) fn freezer(&self) -> Option<Freezer> {
        let unified = self.unified.clone().map(|group| Freezer { group, version: Version::V2 });
        unified.or_else(|| Some(Freezer { group: self.v1.get("freezer")?.clone(), version: Version::V1 }))
    }

    /// Lets the processes run again if they are frozen.
    pub(crate) fn thaw(&self) -> io::Result<()> {
        let Some(freezer) = self.freezer() else { return Ok(()) };
        let [_, thawed] = freezer.texts();
        let thaw =
            || if freezer.is_requested()? { fs::write(freezer.control_file(), thawed) } else { Ok(()) };
        match thaw() {
            Err(error) if super::kill::is_gone(&error) => Ok(()),
            other => other,
        }
    }
}

impl Freezer {
    pub(crate) fn control_file(&self) -> PathBuf {
        self.group.join(match self.version {
            Version::V1 => "freezer.state",
            Version::V2 => "cgroup.freeze",
        })
    }

    /// Returns the two values to write to the control file: the first freezes the group, the second thaws it.
    pub(crate) fn texts(&self) -> [&'static str; 2] {
        match self.version {
            Version::V1 => ["FROZEN", "THAWED"],
            Version::V2 => ["1", "0"],
        }
    }

    /// Whether the group is frozen or freezing.
    pub(crate) fn is_requested(&self) -> io::Result<bool> {
        let [_, thawed] = self.texts();
        Ok(fs::read_to_string(self.control_file())?.trim() != thawed)
    }

    /// Whether all processes have stopped. Those in a system call such as fsync(2) finish it first.
    pub(crate) fn is_complete(&self) -> io::Result<bool> {
        let (file, line) = match self.version {
            Version::V1 => (self.control_file(), "FROZEN"),
            Version::V2 => (self.group.join("cgroup.events"), "frozen 1"),
        };
        Ok(fs::read_to_string(file)?.lines().any(|found| found == line))
    }
}

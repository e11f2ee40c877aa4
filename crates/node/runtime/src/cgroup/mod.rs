//! Control groups: v1, v2, and both at once (hybrid).
//!
//! A container gets its own group only in hierarchies where it has a limit, a share of processor time, or statistics,
//! because creating and removing each directory takes time. In the other v1 hierarchies, all containers share one group
//! without limits, so that every controller of the host can be shown inside a container (`visible.rs`) without exposing
//! the host's own groups.
//!
//! `layout.rs` finds the hierarchies of the host. `v1.rs` and `v2.rs` write the files of each controller below given
//! paths, so that tests can use temporary directories. `usage.rs`, `limit_counts.rs` and `statistics.rs` read values,
//! `kill.rs` kills all processes, `freezer.rs` freezes them, and `child_group.rs` creates groups for single processes.
//!
//! Entering a group is the expensive part. On v1, the container's first process writes `0` to `tasks` itself; on v2, it
//! is cloned into its group. Writing a pid to `cgroup.procs` would wait for an RCU grace period, 10 ms on an idle host.

mod layout;

mod v1;
mod v2;

mod child_group;
mod devices;
mod freezer;
mod kill;
mod limit_counts;
mod statistics;
mod usage;
mod visible;

pub(crate) use child_group::ChildGroup;
pub(crate) use freezer::Freezer;
pub(crate) use layout::Layout;
pub use limit_counts::{LimitCounts, LimitMeter};
pub use statistics::{Pressure, Statistics};
pub use usage::{Usage, UsageMeter};
pub(crate) use visible::VisibleHierarchy;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::failure::{At, Failure, Step};
use crate::id::ContainerId;
use crate::plan::{DeviceRule, Limits};

/// The groups of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Groups {
    /// The group in the cgroup2 tree, with or without controllers.
    pub(crate) unified: Option<PathBuf>,
    /// The v1 groups by controller; removed with the container.
    pub(crate) v1: BTreeMap<String, PathBuf>,
    /// The v1 devices group that is shared by all containers with only the standard devices.
    pub(crate) shared_devices: Option<PathBuf>,
    /// The shared groups of the other v1 controllers. They also contain other containers, so they are never killed or
    /// removed.
    #[serde(default)]
    pub(crate) shared: BTreeMap<String, PathBuf>,
    /// Whether memory is accounted in the cgroup2 group.
    pub(crate) memory_in_unified: bool,
}

/// The version of a cgroup directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    V1,
    V2,
}

impl Groups {
    /// Returns the groups for a container with these limits, or the limit that cannot be enforced on this host. Changes
    /// nothing.
    pub(crate) fn plan(
        layout: &Layout,
        parent: &str,
        id: &ContainerId,
        limits: &Limits,
    ) -> Result<Groups, Failure> {
        layout.can_hold(limits)?;
        let wanted = |controller: &str| match controller {
            _ if limits.is_delegated => true,
            // Also without a limit, for usage and OOM kills.
            "memory" | "pids" => true,
            // The scheduler divides time between groups. In a shared group, all containers together would get the share
            // of one.
            "cpu" => true,
            // Programs read their own processor time here, and this runtime uses it without cgroup2.
            "cpuacct" => true,
            "devices" => !limits.devices.is_empty(),
            // Every cgroup2 group has a freezer.
            "freezer" => layout.unified.is_none(),
            _ => false,
        };
        let path = |mount: &PathBuf| mount.join(parent).join(id.as_str());
        // Controllers that are mounted together have common groups.
        let with = |mount: &PathBuf| layout.v1.iter().any(|(name, other)| other == mount && wanted(name));
        let (own, others): (Vec<_>, Vec<_>) = layout.v1.iter().partition(|(_, mount)| with(mount));
        let v1 = own.into_iter().map(|(name, mount)| (name.clone(), path(mount))).collect();
        let in_shared =
            |(name, mount): (&String, &PathBuf)| (name.clone(), mount.join(parent).join(v1::SHARED));
        let mut shared: BTreeMap<String, PathBuf> = others.into_iter().map(in_shared).collect();
        Ok(Groups {
            unified: layout.unified.as_ref().map(path),
            shared_devices: shared.remove("devices"),
            shared,
            v1,
            memory_in_unified: layout.in_unified("memory"),
        })
    }

    /// Returns every group that a container of this name can have.
    pub(crate) fn by_name(layout: &Layout, parent: &str, id: &ContainerId) -> Groups {
        let path = |mount: &PathBuf| mount.join(parent).join(id.as_str());
        Groups {
            unified: layout.unified.as_ref().map(path),
            v1: layout.v1.iter().map(|(name, mount)| (name.clone(), path(mount))).collect(),
            shared_devices: None,
            shared: BTreeMap::new(),
            memory_in_unified: layout.in_unified("memory"),
        }
    }

    pub(crate) fn exist(&self) -> bool {
        self.v1.values().chain(&self.unified).any(|path| path.is_dir())
    }

    /// Creates the groups and sets the limits.
    pub(crate) fn create(&self, limits: &Limits) -> Result<(), Failure> {
        for (controller, path) in &self.v1 {
            make(path)?;
            v1::write_limits(controller, path, limits)?;
        }
        if let Some(path) = &self.unified {
            make(path)?;
            v2::write_limits(path, limits, |controller| !self.v1.contains_key(controller))?;
            if self.shared_devices.is_none() && !self.v1.contains_key("devices") {
                let rules: Vec<DeviceRule> =
                    DeviceRule::STANDARD.into_iter().chain(limits.devices.clone()).collect();
                devices::attach(path, &rules)
                    .at(Step::Cgroup, format_args!("device rules of {}", path.display()))?;
            }
        }
        Ok(())
    }

    /// Opens the `tasks` files by which a process enters the v1 groups.
    pub(crate) fn tasks_files(&self) -> Result<Vec<OwnedFd>, Failure> {
        let mut paths: Vec<&PathBuf> =
            self.v1.values().chain(self.shared.values()).chain(&self.shared_devices).collect();
        paths.sort();
        paths.dedup();
        let open = |path: &&PathBuf| {
            let tasks = path.join("tasks");
            rustix::fs::open(&tasks, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())
                .at(Step::Cgroup, tasks.display())
        };
        paths.iter().map(open).collect()
    }

    /// Opens the cgroup2 group to clone into.
    pub(crate) fn unified_dir(&self) -> Result<Option<OwnedFd>, Failure> {
        self.unified.as_deref().map(|path| open_dir(path).at(Step::Cgroup, path.display())).transpose()
    }

    /// Returns the group that accounts memory, if there is one.
    pub(crate) fn memory(&self) -> Option<(&Path, Version)> {
        match (self.v1.get("memory"), &self.unified) {
            (Some(path), _) => Some((path, Version::V1)),
            (None, Some(path)) if self.memory_in_unified => Some((path, Version::V2)),
            (None, _) => None,
        }
    }

    /// Removes the groups.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.v1.values().chain(&self.unified).try_for_each(|path| remove(path))
    }

    /// Returns the group by which the processes of the container are listed and killed.
    pub(crate) fn main(&self) -> Option<&Path> {
        self.unified.iter().chain(self.v1.values()).next().map(PathBuf::as_path)
    }

    /// Returns every process in the container's own groups.
    pub(crate) fn processes(&self) -> io::Result<Vec<i32>> {
        let Some(group) = self.main() else { return Ok(Vec::new()) };
        Ok(kill::members(group)?.into_iter().collect())
    }
}

/// Removes a group and its children. Killed processes may take a moment to leave it.
fn remove(path: &Path) -> io::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match fs::remove_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) && Instant::now() < deadline => {
                // Children were left by a privileged container, or by an exec whose launcher was killed. A child that is
                // still in use is removed by the next attempt.
                let _in_use = kill::inner(path)?.iter().try_for_each(fs::remove_dir);
                thread::sleep(Duration::from_millis(2));
            }
            Err(error) => {
                let reason = format!("remove cgroup {}: {error}", path.display());
                return Err(io::Error::new(error.kind(), reason));
            }
            Ok(()) => return Ok(()),
        }
    }
}

pub(crate) fn open_dir(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
}

/// Creates a group, unless it exists.
fn make(path: &Path) -> Result<(), Failure> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other.at(Step::Cgroup, path.display()),
    }
}

/// Writes one control file.
fn write(dir: &Path, file: &str, value: impl Display) -> Result<(), Failure> {
    let path = dir.join(file);
    fs::write(&path, value.to_string()).at(Step::Cgroup, format_args!("{} = {value}", path.display()))
}

/// Writes a swap limit if the kernel supports it. Without swap accounting the file does not exist, and cgroupfs refuses
/// to create it.
fn write_if_there(dir: &Path, file: &str, value: impl Display) -> Result<(), Failure> {
    match write(dir, file, value) {
        Err(Failure { errno: Some(libc::ENOENT | libc::EACCES | libc::EPERM), .. }) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_accounted_with_and_without_limits() -> Result<(), Box<dyn std::error::Error>> {
        let layout = Layout::of_mounts(layout::tests::HYBRID);
        let id: ContainerId = "web.1".parse()?;
        for memory_bytes in [None, Some(1 << 20)] {
            let groups = Groups::plan(&layout, "wharf", &id, &Limits { memory_bytes, ..Limits::default() })?;
            assert_eq!(groups.v1.keys().collect::<Vec<_>>(), ["cpu", "cpuacct", "memory"]);
            assert_eq!(groups.shared.keys().collect::<Vec<_>>(), ["name=systemd"]);
            assert_eq!(groups.unified.as_deref(), Some(Path::new("/c/unified/wharf/web.1")));
            assert_eq!(groups.memory(), Some((Path::new("/c/memory/wharf/web.1"), Version::V1)));
        }
        Ok(())
    }

    #[test]
    fn a_limit_that_cannot_hold_is_refused() -> Result<(), crate::InvalidId> {
        let id: ContainerId = "web.1".parse()?;
        let check = |mounts: &str, limits: &Limits| {
            Groups::plan(&Layout::of_mounts(mounts), "wharf", &id, limits)
                .map(drop)
                .map_err(|error| error.to_string())
        };
        let lacks = |what: &str| {
            Err(format!(
                "cgroup {what}: this host has no such controller, so the limit would not be enforced; see `wharf doctor`"
            ))
        };
        let pids = Limits { pids: Some(5), ..Limits::default() };
        assert_eq!(check(layout::tests::HYBRID, &pids), lacks("pids"));
        assert_eq!(check("cgroup2 /c cgroup2 rw 0 0\n", &pids), lacks("pids"));
        let memory = "cgroup /c/memory cgroup rw,memory 0 0\n";
        assert_eq!(check(memory, &Limits::default()), lacks("devices"));
        Ok(())
    }
}

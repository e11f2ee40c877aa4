//! The cgroup hierarchies of this host, and the parent groups of all containers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{make, v1, v2};
use crate::failure::{Failure, Step};
use crate::id::ContainerId;
use crate::plan::Limits;

/// The mount points of this host's cgroup hierarchies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The cgroup2 tree; on hybrid hosts it usually has no useful controllers.
    pub(crate) unified: Option<PathBuf>,
    /// The controllers of the cgroup2 tree.
    pub(crate) unified_controllers: Vec<String>,
    /// The v1 controllers and their mount points; controllers that are mounted together share one. A named hierarchy,
    /// such as systemd's, is stored as a controller `name=systemd`.
    pub(crate) v1: BTreeMap<String, PathBuf>,
}

/// The controllers that this runtime uses for limits and statistics.
const USED: [&str; 5] = ["memory", "pids", "cpu", "cpuacct", "devices"];

/// Other controllers that programs in containers look for. Source: linux/cgroup_subsys.h.
const SHOWN: [&str; 10] =
    ["blkio", "cpuset", "dmem", "freezer", "hugetlb", "misc", "net_cls", "net_prio", "perf_event", "rdma"];

impl Layout {
    pub(crate) fn detect() -> io::Result<Layout> {
        let mut layout = Layout::of_mounts(&fs::read_to_string("/proc/self/mounts")?);
        if let Some(unified) = &layout.unified {
            let controllers = fs::read_to_string(unified.join("cgroup.controllers"))?;
            layout.unified_controllers = controllers.split_whitespace().map(str::to_owned).collect();
        }
        if layout.unified.is_none() && layout.v1.is_empty() {
            return Err(io::Error::other("no cgroup hierarchy is mounted; mount cgroup2 on /sys/fs/cgroup"));
        }
        Ok(layout)
    }

    /// Parses the format of /proc/self/mounts: source, target, type, options, two numbers.
    pub(super) fn of_mounts(mounts: &str) -> Layout {
        let mut layout = Layout::default();
        for line in mounts.lines() {
            let fields: Vec<&str> = line.split(' ').collect();
            let [_, target, kind, options, ..] = fields.as_slice() else { continue };
            match *kind {
                // The first one belongs to the host; others may belong to a container on it.
                "cgroup2" if layout.unified.is_none() => layout.unified = Some(PathBuf::from(target)),
                "cgroup" => {
                    // No group can be created in a read-only hierarchy. One that is only shown in containers can be
                    // omitted.
                    let writable = !options.split(',').any(|option| option == "ro");
                    let visible = |option: &str| SHOWN.contains(&option) || option.starts_with("name=");
                    let known = |option: &&str| USED.contains(option) || (writable && visible(option));
                    for controller in options.split(',').filter(known) {
                        layout.v1.entry(controller.to_owned()).or_insert_with(|| PathBuf::from(target));
                    }
                }
                _ => {}
            }
        }
        layout
    }

    pub(super) fn in_unified(&self, controller: &str) -> bool {
        !self.v1.contains_key(controller) && self.unified_controllers.iter().any(|known| known == controller)
    }

    pub(crate) fn has(&self, controller: &str) -> bool {
        self.v1.contains_key(controller) || self.in_unified(controller)
    }

    /// Refuses a limit if its controller is not available, because the limit would not be enforced.
    pub(super) fn can_hold(&self, limits: &Limits) -> Result<(), Failure> {
        let asked = [
            ("memory", limits.memory_bytes.is_some()),
            ("pids", limits.pids.is_some()),
            ("cpu", limits.cpu_quota_us.is_some() || limits.cpu_shares.is_some()),
            // Device access is restricted for every container, which cgroup2 always supports.
            ("devices", self.unified.is_none()),
        ];

        match asked.iter().find(|(name, asked)| *asked && !self.has(name)) {
            None => Ok(()),
            Some((name, _)) => Err(Failure::new(
                Step::Cgroup,
                name,
                "this host has no such controller, so the limit would not be enforced; see `wharf doctor`",
            )),
        }
    }

    /// Creates the parent groups and the shared ones, and enables the controllers for children of the cgroup2 parent.
    pub(crate) fn prepare(&self, parent: &str) -> Result<(), Failure> {
        for (controller, mount) in &self.v1 {
            let parent = mount.join(parent);
            let shared = parent.join(v1::SHARED);
            make(&parent)?;
            v1::prepare(controller, &parent)?;
            make(&shared)?;
            v1::prepare(controller, &shared)?;
        }
        if let Some(devices) = self.v1.get("devices") {
            v1::prepare_standard_devices(&devices.join(parent).join(v1::SHARED))?;
        }
        if let Some(unified) = &self.unified {
            v2::prepare(unified, parent, |controller| self.in_unified(controller))?;
        }
        Ok(())
    }

    /// Moves a process into the group of launchers and keepers. A supervisor then does not treat them as part of the
    /// agent's unit: its limits do not include them, and stopping it does not kill them. Only the cgroup2 tree has this
    /// group.
    pub(crate) fn enter_keepers(&self, parent: &str, process: rustix::process::Pid) -> io::Result<()> {
        let Some(unified) = &self.unified else { return Ok(()) };
        fs::write(unified.join(parent).join(v2::KEEPERS).join("cgroup.procs"), process.to_string())
    }

    /// Whether the groups of `prepare` exist; other programs may have removed them while they were empty.
    pub(crate) fn is_prepared(&self, parent: &str) -> bool {
        let shared = self.v1.values().map(|mount| mount.join(parent).join(v1::SHARED));
        shared.chain(self.unified.iter().map(|mount| mount.join(parent))).all(|group| group.is_dir())
    }

    /// Returns all containers that have a cgroup, even if their state is lost.
    pub(crate) fn containers(&self, parent: &str) -> io::Result<BTreeSet<ContainerId>> {
        let mut found = BTreeSet::new();
        for mount in self.v1.values().chain(&self.unified) {
            let entries = match fs::read_dir(mount.join(parent)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            for entry in entries {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    found.extend(entry.file_name().to_string_lossy().parse::<ContainerId>());
                }
            }
        }
        Ok(found)
    }

    /// Removes the empty parent groups; a group that still has containers is kept.
    pub(crate) fn remove_parents(&self, parent: &str) -> io::Result<()> {
        for mount in self.v1.values() {
            remove(&mount.join(parent).join(v1::SHARED))?;
        }
        if let Some(unified) = &self.unified
            && self.containers(parent)?.is_empty()
        {
            // The last keepers end shortly after their containers.
            super::remove(&unified.join(parent).join(v2::KEEPERS))?;
        }
        for mount in self.v1.values().chain(&self.unified) {
            remove(&mount.join(parent))?;
        }
        Ok(())
    }
}

/// Removes a group; succeeds if it does not exist or is still in use.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir(path) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::EBUSY) =>
        {
            Ok(())
        }
        other => other,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cgroup) const HYBRID: &str = "cgroup /c/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0\ncgroup /c/memory cgroup rw,memory 0 0\n\
                          cgroup /c/systemd cgroup rw,name=systemd 0 0\ncgroup2 /c/unified cgroup2 rw 0 0\n\
                          cgroup2 /other cgroup2 rw 0 0\n";

    #[test]
    fn a_hybrid_host_is_read_from_its_mounts() {
        let layout = Layout::of_mounts(HYBRID);
        assert_eq!(layout.unified.as_deref(), Some(Path::new("/c/unified")));
        let v1: Vec<(&str, &Path)> =
            layout.v1.iter().map(|(name, path)| (name.as_str(), path.as_path())).collect();
        let both = Path::new("/c/cpu,cpuacct");
        let (memory, systemd) = (Path::new("/c/memory"), Path::new("/c/systemd"));
        assert_eq!(v1, [("cpu", both), ("cpuacct", both), ("memory", memory), ("name=systemd", systemd)]);
    }

    #[test]
    fn leaves_out_read_only_hierarchies_without_limits() {
        let mounts = "cgroup /c/cpuset cgroup ro,cpuset 0 0\ncgroup /c/freezer cgroup rw,freezer 0 0\n";
        let layout = Layout::of_mounts(mounts);
        assert_eq!(layout.v1.keys().collect::<Vec<_>>(), ["freezer"]);
    }
}

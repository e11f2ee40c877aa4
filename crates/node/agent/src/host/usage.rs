//! The resource usage of the whole host.
//!
//! The modules below have its capacity, its disks, and the history for charts.

mod disk_failure;
mod disk_use;
pub(crate) mod history;
pub(super) mod node;

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use agent_core::ContainerId;
use model::{Bytes, FolderDisk, MilliCpu, Name, NodeHealth, Resources, Symptoms, Usage, VolumeKey};
use runtime::Runtime;
use rustix::fs::StatVfsMountFlags;

use self::{
    disk_use::{lacks_inodes, lacks_space},
    history::History,
};
use super::{Host, Sandbox};
use crate::config::Config;

/// Values are rounded down to these steps, so that an idle host reports constant values.
const CPU_STEP: u64 = 10;
const MEMORY_STEP: u64 = 1 << 20;
const DISK_STEP: u64 = 64 << 20;

/// The shortest pause between two measurements of the volumes, and the most sizes in a heartbeat.
const VOLUME_PAUSE: Duration = Duration::from_secs(30);
const MAX_MEASURED_VOLUMES: usize = 1_000;

/// The limits that this host can enforce, and the history of its usage.
pub(crate) struct HostUsage {
    abilities: runtime::Abilities,
    pub(crate) history: History,
}

impl HostUsage {
    pub(super) fn new(config: &Config) -> HostUsage {
        let history = History::new(config.history_dir());
        HostUsage { abilities: runtime::abilities(&config.images_dir()), history }
    }
}

/// Measures the processor usage between two calls.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    last: Option<CpuTimes>,
}

/// Processor time since the boot, in the kernel's unit. Source: proc_stat(5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CpuTimes {
    all: u64,
    idle: u64,
}

impl Meter {
    /// Returns `None` at the first call, and if the kernel does not provide the values.
    pub(crate) fn measure(&mut self, images: &Path) -> Option<Usage> {
        let now = times(&fs::read_to_string("/proc/stat").ok()?)?;
        let last = self.last.replace(now)?;
        let processors = std::thread::available_parallelism().ok()?.get() as u64;
        let memory = used_memory(&fs::read_to_string("/proc/meminfo").ok()?)?;
        Some(Usage {
            cpu: used_cpu(last, now, processors)?,
            memory,
            free_disk: free_disk(images),
            obstacle: None,
            health: NodeHealth::default(),
        })
    }
}

/// Returns the space that containers can use, which excludes the reserve for root.
pub(super) fn free_disk(path: &Path) -> Option<Bytes> {
    let found = rustix::fs::statvfs(path).ok()?;
    // File systems turn read-only after errors of their disk.
    let blocks = if found.f_flag.contains(StatVfsMountFlags::RDONLY) { 0 } else { found.f_bavail };
    Some(Bytes(blocks * found.f_frsize / DISK_STEP * DISK_STEP))
}

/// Tests the disk of a host folder like those of wharf. `None` if it works and has room.
pub(super) fn folder_disk(folder: &Path) -> Option<FolderDisk> {
    if disk_failure::failure_of(folder).is_some() {
        return Some(FolderDisk { has_failed: true, ..FolderDisk::default() });
    }
    let disk = rustix::fs::statvfs(folder).ok()?;
    // A small disk always has little room.
    let is_low =
        |free: &Bytes| lacks_space(&disk) || *free < Usage::LOW_DISK && disk.f_bavail < disk.f_blocks / 10;
    let (free, free_inodes) =
        (free_disk(folder).filter(is_low), lacks_inodes(&disk).then_some(disk.f_favail));
    (free.is_some() || free_inodes.is_some()).then(|| FolderDisk {
        free,
        free_inodes,
        ..FolderDisk::default()
    })
}

impl Sandbox {
    /// Returns the limits of one of the containers.
    pub(crate) fn resources(&self, container: &Name) -> Option<&Resources> {
        self.template.containers().find(|spec| spec.name == *container).map(|spec| &spec.resources)
    }
}

/// Whether a directory has less than a twentieth of its size limit left. With a project quota, statvfs(2) returns that
/// limit as the size of the file system, which has `disk_blocks` otherwise.
fn is_near_limit(directory: &Path, disk_blocks: u64) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|it| it.f_blocks < disk_blocks && it.f_bavail < it.f_blocks / 20)
}

impl Host {
    /// Returns the facts about the disks, and the latest results of other measurements.
    pub(crate) fn health(&self) -> NodeHealth {
        let volumes = self.config.volumes_dir();
        let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
        let has_own_disk = device(&volumes) != device(&self.config.images_dir());
        let (disk_blocks, free_blocks) =
            rustix::fs::statvfs(&volumes).map_or((0, 0), |it| (it.f_blocks, it.f_bavail));
        // A small disk always has little room, which the leader would take for a problem.
        let is_filling = free_blocks < disk_blocks / 10;
        let copies = fs::read_dir(&volumes).into_iter().flatten().flatten();
        let full = copies.filter(|copy| is_near_limit(&copy.path(), disk_blocks));
        let full = full.filter_map(|copy| Some(VolumeKey::of_directory(copy.file_name().to_str()?)?.1));
        let disks = [&volumes, &self.config.images_dir()].map(|path| rustix::fs::statvfs(path).ok());
        let measured = self.symptoms.lock().clone();
        let symptoms = Symptoms {
            is_disk_filling: disks.iter().flatten().any(lacks_space),
            is_volume_disk_filling: disks[0].iter().any(|disk| lacks_space(disk) || lacks_inodes(disk)),
            free_inodes: disks
                .iter()
                .flatten()
                .filter(|disk| lacks_inodes(disk))
                .map(|disk| disk.f_favail)
                .min(),
            disk_use: measured.disk_use.filter(|_| self.is_disk_low()),
            ..measured
        };
        NodeHealth {
            free_volume_disk: free_disk(&volumes).filter(|_| has_own_disk && is_filling),
            full_volumes: full.take(NodeHealth::MAX_FULL_VOLUMES).collect(),
            overdue_certificate: None,
            symptoms,
        }
    }

    /// Has the next heartbeat add an event to the timeline. The text continues the name of the node.
    pub(crate) fn note_change(&self, change: String) {
        let changes = &mut self.symptoms.lock().changes;
        if !changes.contains(&change) {
            changes.push(change);
        }
    }

    /// Measures the copies of volumes until the agent ends. That takes at most half a percent of the time.
    pub(crate) async fn measure_volumes(self) {
        loop {
            let began = Instant::now();
            let sizes = self.blocking(|host| {
                let copies = fs::read_dir(host.config.volumes_dir()).into_iter().flatten().flatten();
                let size = |copy: fs::DirEntry| {
                    Some((
                        VolumeKey::of_directory(copy.file_name().to_str()?)?.1,
                        Bytes(image::disk_usage(&copy.path()).ok()?.bytes),
                    ))
                };
                copies.filter_map(size).take(MAX_MEASURED_VOLUMES).collect()
            });
            let sizes = sizes.await.unwrap_or_default();
            self.symptoms.lock().volume_sizes = sizes;
            tokio::time::sleep(VOLUME_PAUSE.max(began.elapsed() * 200)).await;
        }
    }

    /// Measures each existing container. Skips containers that end in the meantime.
    pub(crate) fn measure_containers<T>(
        &self,
        measure: impl Fn(&Runtime, &runtime::ContainerId) -> Result<T, runtime::Error>,
    ) -> Result<Vec<(ContainerId, T)>, runtime::Error> {
        let measured = self.runtime.list()?.into_iter().filter_map(|container| {
            let id = container.id.as_str().parse().ok()?;
            Some((id, measure(&self.runtime, &container.id).ok()?))
        });
        Ok(measured.collect())
    }
}

fn used_cpu(last: CpuTimes, now: CpuTimes, processors: u64) -> Option<MilliCpu> {
    let all = now.all.checked_sub(last.all).filter(|all| *all > 0)?;
    let busy = all.saturating_sub(now.idle.saturating_sub(last.idle));
    Some(MilliCpu(busy * processors * 1_000 / all / CPU_STEP * CPU_STEP))
}

fn times(stat: &str) -> Option<CpuTimes> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    // The time of virtual machines is already included in the first two fields.
    let fields: Vec<u64> = line.split_whitespace().take(8).map_while(|field| field.parse().ok()).collect();
    let [_, _, _, idle, io_wait, ..] = fields[..] else { return None };
    Some(CpuTimes { all: fields.iter().sum(), idle: idle + io_wait })
}

/// Returns the memory that other programs could not get without swapping.
fn used_memory(meminfo: &str) -> Option<Bytes> {
    let field = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse().ok()
    };
    let kib = field("MemTotal")?.saturating_sub(field("MemAvailable")?);
    Some(Bytes((kib << 10) / MEMORY_STEP * MEMORY_STEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_processor_usage_between_two_measurements() {
        let first = times("cpu  100 0 50 800 50 0 0 0 7 7\ncpu0 1 2 3 4\n").unwrap();
        assert_eq!(first, CpuTimes { all: 1_000, idle: 850 });
        let second = times("cpu  150 0 50 950 50 0 0 0 9 9\n").unwrap();
        assert_eq!(used_cpu(first, second, 4), Some(MilliCpu(1_000)), "a quarter of four");
        assert_eq!(used_cpu(second, second, 4), None);
        assert_eq!(times("intr 1"), None);
    }

    #[test]
    fn used_memory_excludes_available_memory() {
        let text = "MemTotal: 4096 kB\nMemFree: 1 kB\nMemAvailable:    1024 kB\n";
        assert_eq!(used_memory(text), Some(Bytes(3 << 20)));
        assert_eq!(used_memory("MemTotal: 4096 kB\n"), None);
    }
}

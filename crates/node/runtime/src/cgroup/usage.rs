//! The current resource usage of a container.

use std::fs;
use std::path::PathBuf;

use super::Groups;

/// Current resource usage. `None` means that the cgroups do not count this value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub memory_bytes: Option<u64>,
    /// Processor time since the container started.
    pub cpu_ns: Option<u64>,
    pub pids: Option<u64>,
}

/// The files with the processor time and the memory of a container, for repeated reads.
#[derive(Debug)]
pub struct UsageMeter {
    memory: Option<PathBuf>,
    cpu_v1: Option<PathBuf>,
    cpu_v2: Option<PathBuf>,
}

impl Groups {
    pub(crate) fn usage(&self) -> Usage {
        let meter = self.usage_meter();
        let pids = self.v1.get("pids").or(self.unified.as_ref()).map(|group| group.join("pids.current"));
        Usage { memory_bytes: meter.memory_bytes(), cpu_ns: meter.cpu_ns(), pids: pids.and_then(number) }
    }

    pub(crate) fn usage_meter(&self) -> UsageMeter {
        let unified = |file: &str| self.unified.as_ref().map(|path| path.join(file));
        let v1 = |controller: &str, file: &str| self.v1.get(controller).map(|path| path.join(file));
        UsageMeter {
            memory: v1("memory", "memory.usage_in_bytes").or_else(|| unified("memory.current")),
            cpu_v1: v1("cpuacct", "cpuacct.usage"),
            cpu_v2: unified("cpu.stat"),
        }
    }
}

impl UsageMeter {
    /// Returns [`Usage::memory_bytes`].
    pub fn memory_bytes(&self) -> Option<u64> {
        number(self.memory.clone()?)
    }

    /// Returns [`Usage::cpu_ns`].
    pub fn cpu_ns(&self) -> Option<u64> {
        let of_v2 = || keyed(&fs::read_to_string(self.cpu_v2.as_ref()?).ok()?, "usage_usec");
        self.cpu_v1.clone().and_then(number).or_else(|| of_v2().map(|micros| micros * 1000))
    }
}

/// Reads a file that contains a single number.
pub(super) fn number(path: PathBuf) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns the number after `key` in lines of `key value`.
pub(super) fn keyed(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
    value.trim().parse().ok()
}

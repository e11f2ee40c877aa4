//! Counts how often a container reached its limits.

use std::fs;
use std::path::{Path, PathBuf};

use super::usage::keyed;
use super::{Groups, Version};

/// Counts since the container started. A limit that the kernel does not count stays 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitCounts {
    /// The number of processes killed because memory was exhausted.
    pub oom_kills: u64,
    /// The number of forks that failed because of the pids limit.
    pub refused_processes: u64,
    /// The number of scheduler periods in which the container wanted to run.
    pub periods: u64,
    /// The number of those periods in which it had used up its quota.
    pub throttled_periods: u64,
}

/// The files with the counters, for repeated reads.
#[derive(Debug)]
pub struct LimitMeter {
    memory: Option<PathBuf>,
    pids: Option<PathBuf>,
    cpu: Option<PathBuf>,
}

impl Groups {
    pub(crate) fn limit_meter(&self) -> LimitMeter {
        let in_either = |controller: &str, file: &str| {
            let group = self.v1.get(controller).or(self.unified.as_ref());
            group.map(|group| group.join(file))
        };
        let memory = |(group, version): (&Path, Version)| match version {
            Version::V1 => group.join("memory.oom_control"),
            Version::V2 => group.join("memory.events"),
        };
        LimitMeter {
            memory: self.memory().map(memory),
            pids: in_either("pids", "pids.events"),
            cpu: in_either("cpu", "cpu.stat"),
        }
    }
}

impl LimitMeter {
    pub fn look(&self) -> LimitCounts {
        let text = |file: &Option<PathBuf>| {
            file.as_ref().and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default()
        };
        let (memory, pids, cpu) = (text(&self.memory), text(&self.pids), text(&self.cpu));
        let count = |text: &str, key: &str| keyed(text, key).unwrap_or(0);
        LimitCounts {
            oom_kills: count(&memory, "oom_kill"),
            refused_processes: count(&pids, "max"),
            periods: count(&cpu, "nr_periods"),
            throttled_periods: count(&cpu, "nr_throttled"),
        }
    }
}

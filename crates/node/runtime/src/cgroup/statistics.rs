//! All statistics of a container's cgroups, for monitoring.

use std::{fs, path::PathBuf, time::Duration};

use super::{
    Groups, LimitCounts, Usage, Version,
    usage::{keyed, number},
};

/// Values since the container started. `None` means that the cgroups do not count this value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub usage: Usage,
    pub limits: LimitCounts,
    /// The time in which it was throttled because it had used up its quota.
    pub throttled: Option<Duration>,
    /// The part of its memory that the kernel can reclaim.
    pub reclaimable_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    pub read_bytes: Option<u64>,
    pub written_bytes: Option<u64>,
    pub pressure: Pressure,
}

/// The time in which at least one process of the container waited for each resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    pub cpu: Option<Duration>,
    pub memory: Option<Duration>,
    pub io: Option<Duration>,
}

impl Groups {
    pub(crate) fn statistics(&self) -> Statistics {
        let text = |group: Option<&PathBuf>, file: &str| fs::read_to_string(group?.join(file)).ok();
        let unified = self.unified.as_ref();
        let throttled = match self.v1.get("cpu") {
            Some(group) => text(Some(group), "cpu.stat")
                .and_then(|text| keyed(&text, "throttled_time"))
                .map(Duration::from_nanos),
            None => text(unified, "cpu.stat")
                .and_then(|text| keyed(&text, "throttled_usec"))
                .map(Duration::from_micros),
        };
        let (reclaimable_bytes, memory_limit_bytes) = match self.memory() {
            None => (None, None),
            Some((group, version)) => {
                let (key, limit) = match version {
                    Version::V1 => ("total_inactive_file", "memory.limit_in_bytes"),
                    Version::V2 => ("inactive_file", "memory.max"),
                };
                let stat = fs::read_to_string(group.join("memory.stat")).ok();
                // Without a limit, v1 reports the largest number of whole pages.
                let limit = number(group.join(limit)).filter(|limit| *limit < i64::MAX as u64 / 2);
                (stat.and_then(|stat| keyed(&stat, key)), limit)
            }
        };
        let io = text(unified, "io.stat");
        let io = |key: &str| io.as_deref().map(|text| sum(text, key));
        let waited = |file: &str| stalled(&text(unified, file)?);
        Statistics {
            usage: self.usage(),
            limits: self.limit_meter().look(),
            throttled,
            reclaimable_bytes,
            memory_limit_bytes,
            read_bytes: io("rbytes="),
            written_bytes: io("wbytes="),
            pressure: Pressure {
                cpu: waited("cpu.pressure"),
                memory: waited("memory.pressure"),
                io: waited("io.pressure"),
            },
        }
    }
}

/// Sums a value over all devices: `8:0 rbytes=90112 wbytes=0 rios=5 ...`.
fn sum(text: &str, key: &str) -> u64 {
    text.split_whitespace().filter_map(|word| word.strip_prefix(key)?.parse::<u64>().ok()).sum()
}

/// Parses `some avg10=0.00 avg60=0.00 avg300=0.00 total=1234`, in microseconds.
fn stalled(text: &str) -> Option<Duration> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    let total = line.split(' ').find_map(|word| word.strip_prefix("total="))?;
    total.parse().ok().map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a folder");
        for (name, text) in files {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        dir
    }

    #[test]
    fn a_group_of_version_2_counts_everything() {
        let dir = with(&[
            ("cpu.stat", "usage_usec 2000\nnr_periods 10\nnr_throttled 4\nthrottled_usec 1500\n"),
            ("memory.current", "4096\n"),
            ("memory.max", "max\n"),
            ("memory.stat", "anon 1\ninactive_file 1024\n"),
            ("memory.events", "oom 2\noom_kill 1\n"),
            ("io.stat", "8:0 rbytes=10 wbytes=1 rios=5\n8:16 rbytes=20 wbytes=2 rios=5\n"),
            ("cpu.pressure", "some avg10=0.00 avg60=0.00 avg300=0.00 total=7\nfull avg10=0.00 total=3\n"),
        ]);
        let groups =
            Groups { unified: Some(dir.path().to_owned()), memory_in_unified: true, ..Groups::default() };
        let found = groups.statistics();
        assert_eq!(found.usage.cpu_ns, Some(2_000_000));
        assert_eq!(found.throttled, Some(Duration::from_micros(1500)));
        assert_eq!((found.limits.periods, found.limits.throttled_periods), (10, 4));
        assert_eq!((found.usage.memory_bytes, found.reclaimable_bytes), (Some(4096), Some(1024)));
        assert_eq!(found.memory_limit_bytes, None, "there is no limit");
        assert_eq!(found.limits.oom_kills, 1);
        assert_eq!((found.read_bytes, found.written_bytes), (Some(30), Some(3)));
        assert_eq!(found.pressure.cpu, Some(Duration::from_micros(7)));
        assert_eq!(found.pressure.io, None);
    }

    #[test]
    fn groups_of_version_1_count_in_other_units() {
        let dir = with(&[
            ("cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 1500\n"),
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory.stat", "inactive_file 1\ntotal_inactive_file 1024\n"),
        ]);
        let v1 = ["cpu", "memory"].map(|controller| (controller.to_owned(), dir.path().to_owned()));
        let found = Groups { v1: v1.into(), ..Groups::default() }.statistics();
        assert_eq!(found.throttled, Some(Duration::from_nanos(1500)));
        assert_eq!((found.reclaimable_bytes, found.memory_limit_bytes), (Some(1024), None));
        assert_eq!(found.read_bytes, None);
        fs::write(dir.path().join("memory.limit_in_bytes"), "1048576").expect("a file");
        let v1 = [("memory".to_owned(), dir.path().to_owned())];
        let found = Groups { v1: v1.into(), ..Groups::default() }.statistics();
        assert_eq!(found.memory_limit_bytes, Some(1 << 20));
    }
}

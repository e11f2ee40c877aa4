//! The control files of cgroup2.

use std::path::Path;

use super::{make, write, write_if_there};
use crate::failure::Failure;
use crate::plan::Limits;

/// The group of launchers and keepers. Container ids cannot contain capitals.
pub(super) const KEEPERS: &str = "Keepers";

/// Creates the parent group and enables the controllers for its children.
pub(super) fn prepare(root: &Path, parent: &str, has: impl Fn(&str) -> bool) -> Result<(), Failure> {
    let dir = root.join(parent);
    make(&dir)?;
    make(&dir.join(KEEPERS))?;
    for controller in ["cpu", "io", "memory", "pids"].into_iter().filter(|name| has(name)) {
        write(root, "cgroup.subtree_control", format_args!("+{controller}"))?;
        write(&dir, "cgroup.subtree_control", format_args!("+{controller}"))?;
    }
    Ok(())
}

/// Writes the limits whose controller is in the cgroup2 tree, according to `ours`, and not in a v1 hierarchy.
pub(super) fn write_limits(dir: &Path, limits: &Limits, ours: impl Fn(&str) -> bool) -> Result<(), Failure> {
    if let Some(bytes) = limits.memory_bytes.filter(|_| ours("memory")) {
        write(dir, "memory.max", bytes)?;
        if let Some(both) = limits.memory_and_swap_bytes {
            write_if_there(dir, "memory.swap.max", both.saturating_sub(bytes))?;
        }
    }
    if let Some(count) = limits.pids.filter(|_| ours("pids")) {
        write(dir, "pids.max", count)?;
    }
    if ours("cpu") {
        if let Some(quota) = limits.cpu_quota_us {
            write(dir, "cpu.max", format_args!("{quota} {}", limits.cpu_period_us))?;
        }
        if let Some(shares) = limits.cpu_shares {
            write(dir, "cpu.weight", weight(shares))?;
        }
    }
    Ok(())
}

/// Converts v1 shares (2 to 262144) to a v2 weight (1 to 10000), as runc and crun do since 2025.
///
/// The curve passes through both ends and the defaults: 1024 shares are a weight of 100, which is also the default
/// weight of a group.
fn weight(shares: u64) -> u64 {
    let doublings = (shares.clamp(2, 262_144) as f64).log2();
    let exponent = doublings * (doublings + 125.0) / 612.0 - 7.0 / 34.0;
    (10_f64.powf(exponent).ceil() as u64).clamp(1, 10_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_become_files() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let limits = Limits {
            memory_bytes: Some(64 << 20),
            memory_and_swap_bytes: Some(96 << 20),
            cpu_quota_us: Some(50_000),
            cpu_period_us: 100_000,
            cpu_shares: Some(1024),
            pids: Some(20),
            ..Limits::default()
        };
        write_limits(dir.path(), &limits, |controller| controller != "pids")?;
        let read = |file: &str| std::fs::read_to_string(dir.path().join(file));
        assert_eq!(read("memory.max")?, "67108864");
        assert_eq!(read("memory.swap.max")?, "33554432");
        assert_eq!(read("cpu.max")?, "50000 100000");
        assert_eq!(read("cpu.weight")?, "100");
        assert!(read("pids.max").is_err(), "pids belongs to a v1 hierarchy here");
        Ok(())
    }

    #[test]
    fn shares_keep_their_meaning_as_weights() {
        let cases =
            [(0, 1), (2, 1), (102, 17), (512, 59), (1024, 100), (2048, 174), (4096, 303), (262_144, 10_000)];
        for (shares, expected) in cases {
            assert_eq!(weight(shares), expected, "{shares} shares");
        }
        assert!((2..=262_144).is_sorted_by_key(weight));
    }
}

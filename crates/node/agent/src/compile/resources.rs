//! The limits of a container's cgroup, and its rank for the kernel's OOM killer.

use model::Resources;
use oci_spec::{
    OciSpecError,
    runtime::{self as oci, LinuxCpuBuilder, LinuxMemoryBuilder, LinuxPidsBuilder, LinuxResourcesBuilder},
};

/// The period of the CPU quota, equal to the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

/// The kernel counts a process with this score as if it used another half of the node's memory. Source:
/// proc_pid_oom_score_adj(5).
const OOM_SCORE_ABOVE_RESERVATION: i32 = 500;

/// Containers that can use more memory than was reserved for them can exhaust the node. The kernel then kills their
/// processes before other containers and before the daemons, also where no service manager protects those.
pub(super) fn oom_score(resources: &Resources) -> Option<i32> {
    let can_exceed = resources.memory.is_none_or(|limit| limit > resources.reserved_memory());
    can_exceed.then_some(OOM_SCORE_ABOVE_RESERVATION)
}

pub(super) fn resources(resources: &Resources) -> Result<oci::LinuxResources, OciSpecError> {
    let mut limits = LinuxResourcesBuilder::default();
    if let Some(memory) = resources.memory {
        let memory = i64::try_from(memory.0).unwrap_or(i64::MAX);
        // An equal limit for memory and for memory plus swap disables swap.
        limits = limits.memory(LinuxMemoryBuilder::default().limit(memory).swap(memory).build()?);
    }
    if let Some(pids) = resources.pids {
        limits = limits.pids(LinuxPidsBuilder::default().limit(i64::from(pids)).build()?);
    }
    let Some(cpu) = resources.cpu else { return limits.build() };
    let quota = i64::try_from(cpu.0.saturating_mul(CPU_PERIOD_US / 1_000)).unwrap_or(i64::MAX);
    // One core equals 1024 shares. The kernel accepts values from 2 to 262144.
    let shares = cpu.0.saturating_mul(1_024).div_euclid(1_000).clamp(2, 262_144);
    // The kernel refuses a quota below one millisecond.
    let cpu =
        LinuxCpuBuilder::default().quota(quota.max(1_000)).period(CPU_PERIOD_US).shares(shares).build()?;
    limits.cpu(cpu).build()
}

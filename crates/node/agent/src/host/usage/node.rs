//! The resources and properties of this host that the node reports.

use std::fs;

use model::{Bytes, HostFacts, HostFeature, MilliCpu, NodeId, NodeInfo, Subnet};

use crate::{config::Config, host::HostError};

pub(crate) fn node_info(config: &Config, id: NodeId, subnet: Option<Subnet>) -> Result<NodeInfo, HostError> {
    const MEMINFO: &str = "/proc/meminfo";
    let failed = |source| HostError::Read { path: MEMINFO, source };
    let cores = std::thread::available_parallelism().map_err(failed)?.get() as u64;
    let memory = total_memory(&fs::read_to_string(MEMINFO).map_err(failed)?);
    let memory = memory.ok_or_else(|| failed(std::io::Error::other("it has no line MemTotal")))?;
    Ok(NodeInfo {
        id,
        name: config.name.clone(),
        labels: config.labels.clone(),
        cpu: MilliCpu((cores * 1_000).saturating_sub(config.reserved_cpu.0)),
        memory: Bytes(memory.0.saturating_sub(config.reserved_memory.0)),
        address: crate::host::networking::addresses::main_address(config),
        facts: HostFacts::default(),
        subnet,
        agent_version: config.version.clone(),
        platform: image::host_platform(),
    })
}

impl crate::host::Host {
    /// Returns the facts except the certificate.
    pub(crate) fn facts(&self) -> HostFacts {
        let runtime::Abilities { containers, memory_limits, cpu_limits, process_limits } =
            self.usage.abilities;
        let features = [
            (HostFeature::Containers, containers),
            (HostFeature::MemoryLimits, memory_limits),
            (HostFeature::CpuLimits, cpu_limits),
            (HostFeature::ProcessLimits, process_limits),
            (HostFeature::UserNamespaces, !self.users.lacks_support()),
        ];
        let lacking = features.into_iter().filter(|(_, has)| !has).map(|(feature, _)| feature).collect();
        HostFacts {
            other_addresses: self.networking.addresses.borrow().others.clone(),
            certificate_end: None,
            lacking,
        }
    }
}

/// Parses the total memory, which the file states in KiB. Source: proc_meminfo(5).
fn total_memory(meminfo: &str) -> Option<Bytes> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(Bytes(kib << 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_total_memory_in_kib() {
        assert_eq!(total_memory("MemTotal:       16 kB\nMemFree: 3 kB\n"), Some(Bytes(16 << 10)));
        assert_eq!(total_memory("nothing"), None);
    }
}

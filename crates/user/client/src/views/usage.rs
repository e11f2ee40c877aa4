//! Views of the CPU and memory usage of nodes and replicas.

use model::{Bytes, MilliCpu, NodeReadiness};
use proto::v1;
use serde::Serialize;

use super::{Metadata, replica};
use crate::{
    display,
    status::{NodeView, ReplicaView, ServiceView},
};

/// The usage is `None` if it was not measured. The limits of a node are its capacity.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub metadata: Metadata,
    pub cpu_millicores: Option<u64>,
    pub cpu_limit_millicores: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// 0 without a limit.
    pub memory_limit_bytes: u64,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    #[serde(flatten)]
    pub usage: Usage,
    pub free_disk_bytes: Option<u64>,
    pub replicas: u32,
}

pub fn node_usage(found: &NodeView) -> NodeUsage {
    // The last report of an unreachable node is outdated.
    let used = found.used.as_ref().filter(|_| found.readiness == NodeReadiness::Ready);
    let usage = Usage {
        metadata: Metadata::without_namespace(found.name()),
        cpu_millicores: used.map(|used| used.cpu.0),
        cpu_limit_millicores: Some(found.node.info.cpu.0),
        memory_bytes: used.map(|used| used.memory.0),
        memory_limit_bytes: found.node.info.memory.0,
    };
    NodeUsage {
        usage,
        free_disk_bytes: used.and_then(|used| Some(used.free_disk?.0)),
        replicas: found.replicas,
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaUsage {
    #[serde(skip)]
    pub slot_name: String,
    #[serde(flatten)]
    pub usage: Usage,
    pub id: String,
    pub processes: Option<u64>,
    pub node: Option<String>,
}

pub fn replica_usage(of: &ServiceView, found: &ReplicaView, used: Option<&v1::ReplicaUse>) -> ReplicaUsage {
    let super::Replica { metadata, id, node, .. } = replica(found);
    let (cpu_limit, memory_limit) = limits(of, found).unwrap_or_default();
    let usage = Usage {
        metadata,
        cpu_millicores: used.map(|used| used.cpu_millicores),
        cpu_limit_millicores: cpu_limit.map(|limit| limit.0),
        memory_bytes: used.map(|used| used.memory_bytes),
        memory_limit_bytes: memory_limit.map_or(0, |limit| limit.0),
    };
    let slot_name = display::replica_label(&found.replica);
    ReplicaUsage { slot_name, usage, id, processes: used.map(|used| used.processes), node }
}

/// Returns the CPU and memory limits of all containers of a replica together. There is no limit if a container has
/// none. Returns `None` if the revision of the replica is no longer stored.
fn limits(service: &ServiceView, found: &ReplicaView) -> Option<(Option<MilliCpu>, Option<Bytes>)> {
    let template = &service.revision(found.replica.revision)?.template;
    let resources = || [&template.main].into_iter().chain(&template.sidecars).map(|spec| &spec.resources);
    let cpu = resources().map(|resources| resources.cpu.map(|cpu| cpu.0)).sum::<Option<u64>>();
    let memory = resources().map(|resources| resources.memory.map(|memory| memory.0)).sum::<Option<u64>>();
    Some((cpu.map(MilliCpu), memory.map(Bytes)))
}

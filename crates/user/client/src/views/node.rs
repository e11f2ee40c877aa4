//! Views of nodes and their images.

use std::collections::BTreeMap;

use model::{Bytes, MilliCpu, Scheduling, Timestamp};
use proto::v1;
use serde::Serialize;

use super::{Metadata, Time};
use crate::{display, status::NodeView};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub metadata: Metadata,
    pub id: String,
    pub name: String,
    pub state: String,
    pub conditions: Vec<Condition>,
    pub address: String,
    pub subnet: Option<String>,
    pub encrypts: bool,
    pub labels: BTreeMap<String, String>,
    pub agent_version: String,
    pub platform: String,
    pub capacity: Resources,
    pub allocated: Resources,
    pub used: Option<Resources>,
    pub replicas: u32,
    pub registered_at: Time,
}

/// Quantities as manifests write them.
#[derive(Clone, Debug, Serialize)]
pub struct Resources {
    pub cpu: String,
    pub memory: String,
}

pub fn node(found: &NodeView) -> Node {
    let info = &found.node.info;
    let resources =
        |cpu: MilliCpu, memory: Bytes| Resources { cpu: cpu.to_string(), memory: memory.to_string() };
    Node {
        metadata: Metadata::without_namespace(found.name()),
        id: info.id.to_string(),
        name: info.name.to_string(),
        state: display::node_state(found),
        conditions: conditions(found),
        address: info.address.to_string(),
        subnet: found.node.subnet.map(|subnet| subnet.to_string()),
        encrypts: found.encrypts,
        labels: found.labels.clone(),
        agent_version: info.agent_version.clone(),
        platform: info.platform.to_string(),
        capacity: resources(info.cpu, info.memory),
        allocated: resources(found.allocated_cpu, found.allocated_memory),
        used: found.used.as_ref().map(|used| resources(used.cpu, used.memory)),
        replicas: found.replicas,
        registered_at: Time(found.node.registered_at),
    }
}

/// The readiness, the scheduling state or a problem of a node, with its reason.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Condition {
    State { r#type: &'static str, since: Option<Time>, reason: Option<String> },
    Drain { r#type: &'static str, since: Time, reason: Option<String>, deadline: Option<Time> },
    Problem { r#type: &'static str, reason: String },
}

fn conditions(found: &NodeView) -> Vec<Condition> {
    let (since, reason) = (found.since.map(Time), found.reason.clone());
    let readiness = Condition::State { r#type: found.readiness.as_str(), since, reason };
    let r#type = display::scheduling(found).unwrap_or_default();
    let scheduling = match found.node.scheduling.clone() {
        Scheduling::Open => None,
        Scheduling::Cordoned { since, reason } => {
            Some(Condition::State { r#type, since: Some(Time(since)), reason })
        }
        Scheduling::Draining { since, deadline, reason, .. } => {
            Some(Condition::Drain { r#type, since: Time(since), reason, deadline: deadline.map(Time) })
        }
    };
    let problem = |r#type, reason| Condition::Problem { r#type, reason };
    let isolated = found.isolated.clone().map(|reason| problem("isolated", reason));
    let low_disk = display::low_disk(found).map(|warning| problem("low-disk", warning));
    [Some(readiness), scheduling, isolated, low_disk].into_iter().flatten().collect()
}

/// An image on one node.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    pub metadata: Metadata,
    pub reference: String,
    pub digest: String,
    pub node: String,
    pub size_bytes: u64,
    pub created_at: Option<Time>,
    pub used_by: Vec<String>,
    pub kept_for: Vec<String>,
}

pub fn image(image: &v1::Image) -> Image {
    let v1::Image { reference, digest, node_name: node, size_bytes, used_by, kept_for, .. } = image.clone();
    let metadata = Metadata::without_namespace(&reference);
    let created_at = (image.created_at_unix_ms > 0).then_some(Time(Timestamp(image.created_at_unix_ms)));
    Image { metadata, reference, digest, node, size_bytes, created_at, used_by, kept_for }
}

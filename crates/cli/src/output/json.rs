//! The objects that `-o json` and `-o yaml` print.
//!
//! Services, configs and secrets are their manifests with an additional `status`. Every object has `metadata` with its
//! name and namespace. Times are RFC 3339 in UTC. Durations and sizes have their unit in the name of the field.
//! `deploy/commands.md` documents the fields.

use manifest::{DeclaredNamespace, DeclaredValues, Form};
use model::{
    ContainerObserved, Name, Namespace, Revision, RolloutPhase, Scheduling, Service, Timestamp, ValueSet,
    ValueSetKind,
};
use proto::{v1, values_from_wire};
use serde_json::{Value as Json, json};

use super::{clock::utc, display, failed::Failed, policy};
use crate::{
    cluster_status::{EventView, NodeView, ReplicaView, ServiceView},
    namespaces::NamespaceView,
};

fn time(at: Option<Timestamp>) -> Option<String> {
    at.map(utc)
}

/// The name and namespace of an object that has no manifest.
pub(super) fn metadata(name: impl ToString, namespace: &Name) -> Json {
    json!({ "name": name.to_string(), "namespace": namespace.to_string() })
}

pub fn service(found: &ServiceView) -> Json {
    let service = &found.service;
    let mut json = manifest::to_json(service, Form::Short);
    json["status"] = json!({
        "generation": service.generation.0,
        "version": service.version.0,
        "revision": service.revision.0,
        "rollout": rollout(service),
        "failed": Failed::of(found).map(|failed| failed.json()),
        "ready": found.ready,
        "available": found.available,
        "upToDate": found.up_to_date,
        "waitingOn": found.waiting_on.iter().map(|waiting| waiting.text.clone()).collect::<Vec<_>>(),
        "createdAt": utc(service.created_at),
        "address": service.virtual_address,
        "ipv6Address": service.virtual_ipv6_address(),
        "callers": policy::callers(found),
        "replicas": found.replicas.iter().map(replica).collect::<Vec<_>>(),
    });
    json
}

fn rollout(service: &Service) -> Json {
    json!({
        "phase": display::rollout(service),
        "from": service.rollout.from.map(|revision| revision.0),
        "to": service.rollout.to.0,
        "startedAt": utc(service.rollout.started_at),
        "reason": failure(&service.rollout.phase),
    })
}

/// The answer of `rollout status`. It has the fields of a service's `status` that concern its rollout.
pub fn rollout_status(found: &ServiceView) -> Json {
    let service = &found.service;
    json!({
        "metadata": metadata(&service.key.name, &service.key.namespace),
        "rollout": rollout(service),
        "replicas": service.spec.replicas,
        "ready": found.ready,
        "available": found.available,
        "upToDate": found.up_to_date,
        "waitingOn": found.waiting_on.iter().map(|waiting| waiting.text.clone()).collect::<Vec<_>>(),
    })
}

fn failure(phase: &RolloutPhase) -> Option<&str> {
    match phase {
        RolloutPhase::Progressing | RolloutPhase::Completed { .. } => None,
        RolloutPhase::RollingBack { reason, .. }
        | RolloutPhase::RolledBack { reason, .. }
        | RolloutPhase::Paused { reason, .. } => Some(reason),
    }
}

/// A config with its values if the server has sent them, or a secret with the sizes of its values.
pub fn value_set(set: &ValueSet, found: &v1::ValueSetStatus) -> Json {
    let ValueSet { key, labels, annotations, .. } = set;
    let values = values_from_wire(found.values.clone());
    let values = (key.kind == ValueSetKind::Config).then_some(&values);
    let mut json = manifest::values_to_json(DeclaredValues { key, labels, annotations, values });
    json["status"] = json!({
        "version": set.version.0,
        "createdAt": utc(set.created_at),
        "changedAt": utc(set.changed_at),
        "sizes": found.sizes,
        "usedBy": found.users.iter().map(display::service_name).collect::<Vec<_>>(),
    });
    json
}

/// Returns the manifest, which contains only the name if the namespace was not declared.
pub fn namespace_manifest(found: &NamespaceView) -> Json {
    match &found.declared {
        Some(Namespace { name, labels, annotations, allow_from, .. }) => {
            let allow_from = allow_from.as_deref();
            let declared = DeclaredNamespace { name, labels, annotations, allow_from };
            manifest::namespace_to_json(declared, Form::Short)
        }
        None => json!({ "apiVersion": "wharf/v1", "kind": "Namespace", "metadata": { "name": found.name } }),
    }
}

/// A namespace as its manifest, with its services in `status`.
pub fn namespace(found: &NamespaceView) -> Json {
    let declared = found.declared.as_ref();
    let mut json = namespace_manifest(found);
    json["status"] = json!({
        "declared": declared.is_some(),
        "version": declared.map(|declared| declared.version.0),
        "createdAt": declared.map(|declared| utc(declared.created_at)),
        "changedAt": declared.map(|declared| utc(declared.changed_at)),
        "services": found.services,
        "withoutRules": found.without_rules.iter().map(display::service_name).collect::<Vec<_>>(),
    });
    json
}

pub fn replica(found: &ReplicaView) -> Json {
    let ReplicaView { replica, observed, node } = found;
    let seen = observed.as_ref();
    let timeline = seen.map(|seen| seen.timeline).unwrap_or_default();
    json!({
        "metadata": metadata(format_args!("{}.{}", replica.service.name, replica.slot), &replica.service.namespace),
        "id": replica.id.to_string(),
        "service": replica.service.to_string(),
        "slot": replica.slot.get(),
        "revision": replica.revision.0,
        "node": node,
        "desired": replica.desired.as_str(),
        "state": display::state(replica, seen),
        "ready": seen.is_some_and(|seen| seen.ready_since.is_some()),
        "address": seen.and_then(|seen| seen.address).map(|address| address.to_string()),
        "ipv6Address": seen.and_then(|seen| seen.ipv6.as_ref()).map(|ipv6| ipv6.address.to_string()),
        "restarts": seen.map_or(0, display::restarts),
        "message": seen.and_then(|seen| seen.message.clone()),
        "stopReason": replica.stop_reason.as_ref().map(|reason| reason.to_string()),
        "timeline": {
            "created": utc(replica.created_at),
            "placed": time(replica.placed_at),
            "received": time(timeline.received),
            "imageReady": time(timeline.image_ready),
            "started": time(timeline.started),
            "ready": time(timeline.ready),
        },
        "containers": seen.iter().flat_map(|seen| &seen.containers).map(container).collect::<Vec<_>>(),
    })
}

fn container(container: &ContainerObserved) -> Json {
    json!({
        "name": container.name.to_string(),
        "state": display::container_state(&container.state),
        "pid": container.pid(),
        "restarts": container.restarts,
        "lastExit": container.last_exit.as_ref().map(|exit| json!({
            "cause": exit.cause.to_string(),
            "at": utc(exit.at),
            "ranForMs": exit.ran_for.0,
        })),
        "limitsReached": {
            "memory": container.limits.memory,
            "pids": container.limits.pids,
            "cpu": container.limits.cpu,
        },
        "writtenBytes": container.written.map(|written| written.0),
    })
}

pub fn node(found: &NodeView) -> Json {
    let info = &found.node.info;
    json!({
        "metadata": { "name": info.name.to_string() },
        "id": info.id.to_string(),
        "name": info.name.to_string(),
        "state": display::node_state(found),
        "conditions": conditions(found),
        "address": info.address.to_string(),
        "subnet": found.node.subnet.map(|subnet| subnet.to_string()),
        "encrypts": found.encrypts,
        "labels": found.labels,
        "agentVersion": info.agent_version,
        "capacity": { "cpu": info.cpu.to_string(), "memory": info.memory.to_string() },
        "allocated": {
            "cpu": found.allocated_cpu.to_string(),
            "memory": found.allocated_memory.to_string(),
        },
        "used": found.used.as_ref().map(|used| {
            json!({ "cpu": used.cpu.to_string(), "memory": used.memory.to_string() })
        }),
        "replicas": found.replicas,
        "registeredAt": utc(found.node.registered_at),
    })
}

/// The readiness, scheduling state and problems of a node, each with its reason.
fn conditions(found: &NodeView) -> Vec<Json> {
    let readiness = json!({
        "type": found.readiness.as_str(),
        "since": time(found.since),
        "reason": found.reason,
    });
    let scheduling = match &found.node.scheduling {
        Scheduling::Open => None,
        Scheduling::Cordoned { since, reason } => {
            Some(json!({ "type": "cordoned", "since": utc(*since), "reason": reason }))
        }
        Scheduling::Draining { since, deadline, reason } => Some(json!({
            "type": if found.replicas == 0 { "drained" } else { "draining" },
            "since": utc(*since),
            "reason": reason,
            "deadline": time(*deadline),
        })),
    };
    let isolated = found.isolated.as_ref().map(|reason| json!({ "type": "isolated", "reason": reason }));
    let low_disk = found.used.as_ref().filter(|used| used.is_disk_low()).and_then(|used| used.free_disk);
    let low_disk = low_disk.map(|free| json!({ "type": "low-disk", "reason": display::low_disk(free) }));
    [Some(readiness), scheduling, isolated, low_disk].into_iter().flatten().collect()
}

pub fn revision(of: &ServiceView, revision: &Revision) -> Json {
    let (status, reason) = display::revision_status(&revision.status);
    let key = &of.service.key;
    json!({
        "metadata": metadata(format_args!("{}@{}", key.name, revision.number), &key.namespace),
        "service": key.to_string(),
        "revision": revision.number.0,
        "current": revision.number == of.service.revision,
        "hash": revision.hash.to_string(),
        "status": status,
        "reason": reason,
        "createdAt": utc(revision.created_at),
        "image": revision.template.main.image.reference,
        "digest": revision.template.main.image.digest.as_ref().map(|digest| digest.to_string()),
    })
}

pub fn event(event: &EventView) -> Json {
    json!({
        "metadata": event.service.as_ref().map(|service| metadata(&service.name, &service.namespace)),
        "at": utc(event.at),
        "service": event.service.as_ref().map(|service| service.to_string()),
        "what": event.what,
    })
}

pub fn image(image: &v1::Image) -> Json {
    let created = Some(Timestamp(image.created_at_unix_ms)).filter(|at| at.0 > 0);
    json!({
        "metadata": { "name": image.reference },
        "reference": image.reference,
        "digest": image.digest,
        "node": image.node_name,
        "sizeBytes": image.size_bytes,
        "createdAt": time(created),
        "usedBy": image.used_by,
        "keptFor": image.kept_for,
    })
}

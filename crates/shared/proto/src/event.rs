//! Conversions of events, and of the reasons why a replica cannot be scheduled.

use model::{
    BoundVolume, Bytes, Event, EventKind, MilliCpu, NodeId, ReplicaId, RevisionNumber, Timestamp, Unplaceable,
};

use crate::{
    error::Within,
    table::{self, Oneof},
    v1::{self, event as wire, event::Kind},
};

table::conversions! {
    Event as v1::Event {
        at as at_unix_ms: newtype(Timestamp),
        service: optional,
        kind: with(|kind| kind.to_wire(), |wire| EventKind::from_wire(wire, "").within("kind")?),
    }
}

impl v1::status_request::EventFilter {
    /// Whether an event passes. Its kind is `None` if only a newer version knows it.
    pub fn includes(&self, at: Timestamp, kind: Option<&EventKind>) -> bool {
        let period = self.since_unix_ms.unwrap_or(0)..self.until_unix_ms.unwrap_or(u64::MAX);
        period.contains(&at.0) && (!self.timeline || kind.is_none_or(EventKind::is_in_timeline))
    }
}

table::oneofs! {
    EventKind as Kind {
        Applied { change: same, slot: optional(slot) } => Applied(wire::Applied),
        Deleted => Deleted(wire::Deleted),
        RolloutStarted {
            from: optional_newtype(RevisionNumber),
            to: newtype(RevisionNumber),
        } => RolloutStarted(wire::RolloutStarted),
        RolloutCompleted { to: newtype(RevisionNumber) } => RolloutCompleted(wire::RolloutCompleted),
        RollbackStarted {
            from: newtype(RevisionNumber),
            back_to: newtype(RevisionNumber),
            reason: same,
        } => RollbackStarted(wire::RollbackStarted),
        RollbackCompleted { back_to: newtype(RevisionNumber) } => RollbackCompleted(wire::RollbackCompleted),
        RolloutPaused { to: newtype(RevisionNumber), reason: same } => RolloutPaused(wire::RolloutPaused),
        ReplicaPlaced {
            replica: newtype(ReplicaId),
            slot: slot,
            node: newtype(NodeId),
        } => ReplicaPlaced(wire::ReplicaPlaced),
        ReplicaUnplaceable { slot: slot, reason: required } => ReplicaUnplaceable(wire::ReplicaUnplaceable),
        ReplicaStopping {
            replica: newtype(ReplicaId),
            slot: slot,
            reason: same,
        } => ReplicaStopping(wire::ReplicaStopping),
        ReplicaFailed {
            replica: newtype(ReplicaId),
            slot: slot,
            reason: same,
        } => ReplicaFailed(wire::ReplicaFailed),
        ContainerExited {
            replica: newtype(ReplicaId),
            slot: slot,
            container: parsed,
            exit: required,
            restarts: same,
            stop: optional,
        } => ContainerExited(wire::ContainerExited),
        NodeRegistered { node: newtype(NodeId), name: parsed } => NodeRegistered(wire::NodeRegistered),
        NodeChanged { node: newtype(NodeId), name: parsed, change: same } => NodeChanged(wire::NodeChanged),
        SettingsChanged { change: same } => SettingsChanged(wire::SettingsChanged),
        Problem {
            id: same,
            severity: optional(value(v1::Severity)),
            title: same,
            detail: same,
        } => Problem(wire::Problem),
        ReplicaWarning { slot: slot, text: same } => ReplicaWarning(wire::ReplicaWarning),
        Repaired { slot: slot, reason: same } => Repaired(wire::Repaired),
    }
}

table::conversions! {
    Unplaceable as v1::Unplaceable {
        nodes: same,
        not_ready: same,
        too_little_cpu: same,
        too_little_memory: same,
        wants_cpu as wants_cpu_millicores: newtype(MilliCpu),
        wants_memory as wants_memory_bytes: newtype(Bytes),
        most_free_cpu as most_free_cpu_millicores: newtype(MilliCpu),
        most_free_memory as most_free_memory_bytes: newtype(Bytes),
        cordoned: same,
        lacking: same,
        too_old: same,
        no_image: same,
        no_address: same,
        volume_conflict: same,
        refused: same,
        excluded: same,
        other_platform: same,
        volumes: list,
    }

    BoundVolume as v1::BoundVolume {
        volume: same,
        node: same,
    }
}

//! Conversions of events, and of the reasons why a replica cannot be scheduled.

use model::{
    BoundVolume, Bytes, Event, EventKind, MilliCpu, NodeId, ReplicaId, RevisionNumber, Timestamp, Unplaceable,
};

use crate::{
    error::{DecodeError, Within},
    field, table,
    v1::{self, event as wire, event::Kind},
};

table::conversions! {
    Event as v1::Event {
        at as at_unix_ms: newtype(Timestamp),
        service: optional,
        kind: with(
            |kind| Some(kind.into()),
            |wire| EventKind::try_from(field::kind(wire, "kind")?).within("kind")?,
        ),
    }
}

impl From<&EventKind> for Kind {
    fn from(kind: &EventKind) -> Kind {
        match kind {
            EventKind::Applied { change, slot } => {
                Kind::Applied(wire::Applied { change: change.clone(), slot: slot.map(|slot| slot.get()) })
            }
            EventKind::Deleted => Kind::Deleted(wire::Deleted {}),
            EventKind::RolloutStarted { from, to } => {
                Kind::RolloutStarted(wire::RolloutStarted { from: from.map(|from| from.0), to: to.0 })
            }
            EventKind::RolloutCompleted { to } => Kind::RolloutCompleted(wire::RolloutCompleted { to: to.0 }),
            EventKind::RollbackStarted { from, back_to, reason } => {
                Kind::RollbackStarted(wire::RollbackStarted {
                    from: from.0,
                    back_to: back_to.0,
                    reason: reason.clone(),
                })
            }
            EventKind::RollbackCompleted { back_to } => {
                Kind::RollbackCompleted(wire::RollbackCompleted { back_to: back_to.0 })
            }
            EventKind::RolloutPaused { to, reason } => {
                Kind::RolloutPaused(wire::RolloutPaused { to: to.0, reason: reason.clone() })
            }
            EventKind::ReplicaPlaced { replica, slot, node } => Kind::ReplicaPlaced(wire::ReplicaPlaced {
                replica: replica.0,
                slot: slot.get(),
                node: node.0,
            }),
            EventKind::ReplicaUnplaceable { slot, reason } => {
                Kind::ReplicaUnplaceable(wire::ReplicaUnplaceable {
                    slot: slot.get(),
                    reason: Some(reason.into()),
                })
            }
            EventKind::ReplicaStopping { replica, slot, reason } => {
                Kind::ReplicaStopping(wire::ReplicaStopping {
                    replica: replica.0,
                    slot: slot.get(),
                    reason: reason.clone(),
                })
            }
            EventKind::ReplicaFailed { replica, slot, reason } => Kind::ReplicaFailed(wire::ReplicaFailed {
                replica: replica.0,
                slot: slot.get(),
                reason: reason.clone(),
            }),
            EventKind::ContainerExited { replica, slot, container, exit, restarts, stop } => {
                Kind::ContainerExited(wire::ContainerExited {
                    replica: replica.0,
                    slot: slot.get(),
                    container: container.to_string(),
                    exit: Some(exit.into()),
                    restarts: *restarts,
                    stop: stop.map(Into::into),
                })
            }
            EventKind::NodeRegistered { node, name } => {
                Kind::NodeRegistered(wire::NodeRegistered { node: node.0, name: name.to_string() })
            }
            EventKind::NodeChanged { node, name, change } => Kind::NodeChanged(wire::NodeChanged {
                node: node.0,
                name: name.to_string(),
                change: change.clone(),
            }),
            EventKind::SettingsChanged { change } => {
                Kind::SettingsChanged(wire::SettingsChanged { change: change.clone() })
            }
        }
    }
}

impl TryFrom<Kind> for EventKind {
    type Error = DecodeError;
    fn try_from(kind: Kind) -> Result<EventKind, DecodeError> {
        Ok(match kind {
            Kind::Applied(kind) => {
                EventKind::Applied { change: kind.change, slot: kind.slot.map(field::slot).transpose()? }
            }
            Kind::Deleted(_) => EventKind::Deleted,
            Kind::RolloutStarted(kind) => {
                EventKind::RolloutStarted { from: kind.from.map(RevisionNumber), to: RevisionNumber(kind.to) }
            }
            Kind::RolloutCompleted(kind) => EventKind::RolloutCompleted { to: RevisionNumber(kind.to) },
            Kind::RollbackStarted(kind) => EventKind::RollbackStarted {
                from: RevisionNumber(kind.from),
                back_to: RevisionNumber(kind.back_to),
                reason: kind.reason,
            },
            Kind::RollbackCompleted(kind) => {
                EventKind::RollbackCompleted { back_to: RevisionNumber(kind.back_to) }
            }
            Kind::RolloutPaused(kind) => {
                EventKind::RolloutPaused { to: RevisionNumber(kind.to), reason: kind.reason }
            }
            Kind::ReplicaPlaced(kind) => EventKind::ReplicaPlaced {
                replica: ReplicaId(kind.replica),
                slot: field::slot(kind.slot)?,
                node: NodeId(kind.node),
            },
            Kind::ReplicaUnplaceable(kind) => EventKind::ReplicaUnplaceable {
                slot: field::slot(kind.slot)?,
                reason: field::required(kind.reason, "reason")?,
            },
            Kind::ReplicaStopping(kind) => EventKind::ReplicaStopping {
                replica: ReplicaId(kind.replica),
                slot: field::slot(kind.slot)?,
                reason: kind.reason,
            },
            Kind::ReplicaFailed(kind) => EventKind::ReplicaFailed {
                replica: ReplicaId(kind.replica),
                slot: field::slot(kind.slot)?,
                reason: kind.reason,
            },
            Kind::ContainerExited(kind) => EventKind::ContainerExited {
                replica: ReplicaId(kind.replica),
                slot: field::slot(kind.slot)?,
                container: field::parsed(&kind.container, "container")?,
                exit: field::required(kind.exit, "exit")?,
                restarts: kind.restarts,
                stop: kind.stop.map(Into::into),
            },
            Kind::NodeRegistered(kind) => EventKind::NodeRegistered {
                node: NodeId(kind.node),
                name: field::parsed(&kind.name, "name")?,
            },
            Kind::NodeChanged(kind) => EventKind::NodeChanged {
                node: NodeId(kind.node),
                name: field::parsed(&kind.name, "name")?,
                change: kind.change,
            },
            Kind::SettingsChanged(kind) => EventKind::SettingsChanged { change: kind.change },
        })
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

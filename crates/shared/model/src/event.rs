//! Events: the history of services and nodes that `wharf describe` and `wharf events` show.

use std::fmt;

use crate::{
    Exit, Name, NodeId, ReplicaId, RevisionNumber, ServiceKey, Severity, Slot, Stop, Timestamp, Unplaceable,
    waiting::roughly,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: Timestamp,
    pub service: Option<ServiceKey>,
    pub kind: EventKind,
}

impl Event {
    /// Converts all times from one clock to another.
    pub fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        self.at = to(self.at);
        if let EventKind::ContainerExited { exit, .. } = &mut self.kind {
            exit.at = to(exit.at);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A change by a user ("created", "scaled from 2 to 3"), or the start, end or omission of a run.
    Applied {
        change: String,
        /// The slot that the event is about, if there is one.
        slot: Option<Slot>,
    },
    Deleted,
    RolloutStarted {
        from: Option<RevisionNumber>,
        to: RevisionNumber,
    },
    RolloutCompleted {
        to: RevisionNumber,
    },
    RollbackStarted {
        from: RevisionNumber,
        back_to: RevisionNumber,
        reason: String,
    },
    RollbackCompleted {
        back_to: RevisionNumber,
    },
    RolloutPaused {
        to: RevisionNumber,
        reason: String,
    },
    ReplicaPlaced {
        replica: ReplicaId,
        slot: Slot,
        node: NodeId,
    },
    ReplicaUnplaceable {
        slot: Slot,
        reason: Unplaceable,
    },
    ReplicaStopping {
        replica: ReplicaId,
        slot: Slot,
        reason: String,
    },
    ReplicaFailed {
        replica: ReplicaId,
        slot: Slot,
        reason: String,
    },
    /// A container has reached a resource limit or lost data, or a hook has failed.
    ReplicaWarning {
        slot: Slot,
        /// It names the slot.
        text: String,
    },
    ContainerExited {
        replica: ReplicaId,
        slot: Slot,
        container: Name,
        exit: Exit,
        restarts: u32,
        /// `None` if the container ended without having been stopped.
        stop: Option<Stop>,
    },
    NodeRegistered {
        node: NodeId,
        name: Name,
    },
    /// A change of a node's status, such as "cordoned".
    NodeChanged {
        node: NodeId,
        name: Name,
        change: String,
    },
    /// A user changed a setting of the cluster.
    SettingsChanged {
        change: String,
    },
    /// A problem has begun, become critical, or ended.
    Problem {
        /// See [`crate::Problem::id`].
        id: String,
        /// `None` for its end.
        severity: Option<Severity>,
        /// The subject and the kind, in words.
        title: String,
        /// The reason, or for the end, the duration.
        detail: String,
    },
    /// The leader has restarted or replaced a replica that stayed unhealthy.
    Repaired {
        slot: Slot,
        reason: String,
    },
}

impl EventKind {
    /// Whether the event is part of the timeline, which is kept much longer than the steps of replicas and runs.
    pub fn is_in_timeline(&self) -> bool {
        match self {
            EventKind::Deleted
            | EventKind::RolloutStarted { .. }
            | EventKind::RolloutCompleted { .. }
            | EventKind::RollbackStarted { .. }
            | EventKind::RollbackCompleted { .. }
            | EventKind::RolloutPaused { .. }
            | EventKind::NodeRegistered { .. }
            | EventKind::NodeChanged { .. }
            | EventKind::SettingsChanged { .. }
            | EventKind::Problem { .. }
            | EventKind::Repaired { .. } => true,
            EventKind::Applied { .. }
            | EventKind::ReplicaPlaced { .. }
            | EventKind::ReplicaUnplaceable { .. }
            | EventKind::ReplicaStopping { .. }
            | EventKind::ReplicaFailed { .. }
            | EventKind::ReplicaWarning { .. }
            | EventKind::ContainerExited { .. } => false,
        }
    }

    /// Returns the slot that the event is about.
    pub fn slot(&self) -> Option<Slot> {
        match self {
            EventKind::Applied { slot, .. } => *slot,
            EventKind::ReplicaPlaced { slot, .. }
            | EventKind::ReplicaUnplaceable { slot, .. }
            | EventKind::ReplicaStopping { slot, .. }
            | EventKind::ReplicaFailed { slot, .. }
            | EventKind::ReplicaWarning { slot, .. }
            | EventKind::Repaired { slot, .. }
            | EventKind::ContainerExited { slot, .. } => Some(*slot),
            _ => None,
        }
    }

    /// Returns one sentence, without the service and the time.
    pub fn describe(&self, node_name: impl Fn(NodeId) -> String) -> String {
        match self {
            EventKind::Applied { change, .. } => change.clone(),
            EventKind::ReplicaWarning { text, .. } => text.clone(),
            EventKind::Deleted => "deleted".to_owned(),
            EventKind::RolloutStarted { from: None, to } => format!("rollout to revision {to} started"),
            EventKind::RolloutStarted { from: Some(from), to } => {
                format!("rollout from revision {from} to revision {to} started")
            }
            EventKind::RolloutCompleted { to } => format!("rollout to revision {to} completed"),
            EventKind::RollbackStarted { from, back_to, reason } => {
                format!("revision {from} failed, going back to revision {back_to}: {reason}")
            }
            EventKind::RollbackCompleted { back_to } => format!("gone back to revision {back_to}"),
            EventKind::RolloutPaused { to, reason } => format!("rollout to revision {to} paused: {reason}"),
            EventKind::ReplicaPlaced { replica, slot, node } => {
                format!("slot {slot}: replica {replica} placed on node {}", node_name(*node))
            }
            EventKind::ReplicaUnplaceable { slot, reason } => {
                format!("slot {slot}: no node can take it: {reason}")
            }
            EventKind::ReplicaStopping { replica, slot, reason } => {
                format!("slot {slot}: replica {replica} stops: {reason}")
            }
            EventKind::ReplicaFailed { replica, slot, reason } => {
                format!("slot {slot}: replica {replica} failed: {reason}")
            }
            EventKind::ContainerExited { replica, slot, container, exit, restarts: _, stop: Some(stop) } => {
                let (took, cause) = (roughly(stop.took), &exit.cause);
                let end = match stop.killed {
                    false => "stopped within",
                    true => "did not stop within its grace period, killed after",
                };
                format!("slot {slot}: container {container} of replica {replica} {end} {took}: {cause}")
            }
            EventKind::ContainerExited { replica, slot, container, exit, restarts, stop: None } => {
                let (ran, cause) = (roughly(exit.ran_for), &exit.cause);
                let text = format!(
                    "slot {slot}: container {container} of replica {replica} ended after {ran}: {cause}"
                );
                if *restarts > 0 { format!("{text} (restarted {restarts} times before)") } else { text }
            }
            EventKind::NodeRegistered { node, name } => format!("node {name} ({node}) registered"),
            EventKind::NodeChanged { node, name, change } => format!("node {name} ({node}) {change}"),
            EventKind::SettingsChanged { change } => format!("cluster: {change}"),
            EventKind::Problem { severity, title, detail, .. } => {
                format!("{}: {title}: {detail}", severity.map_or("resolved", Severity::as_str))
            }
            EventKind::Repaired { slot, reason } => format!("slot {slot}: restarted by wharf: {reason}"),
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|node| node.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExitCause, Millis};

    #[test]
    fn distinguishes_stopped_containers_from_failed_ones() {
        let told = |cause, restarts, stop| {
            let exit = Exit { cause, at: Timestamp(0), ran_for: Millis(3_000) };
            let (slot, container) = (Slot::new(2).unwrap(), Name::new("main").unwrap());
            EventKind::ContainerExited { replica: ReplicaId(7), slot, container, exit, restarts, stop }
                .to_string()
        };
        let main = "slot 2: container main of replica 0000000000007";
        let (took, signal) = (Millis(10_000), ExitCause::Signal(9));
        for (told, words) in [
            (told(ExitCause::Code(1), 1, None), "ended after 3.0s: exit code 1 (restarted 1 times before)"),
            (
                told(ExitCause::Code(0), 1, Some(Stop { took: Millis(40), ..Stop::default() })),
                "stopped within 40ms: exit code 0",
            ),
            (
                told(signal, 0, Some(Stop { took, killed: true, ..Stop::default() })),
                "did not stop within its grace period, killed after 10.0s: killed by SIGKILL",
            ),
        ] {
            assert_eq!(told, format!("{main} {words}"));
        }
    }
}

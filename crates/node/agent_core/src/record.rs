//! The ledger's record of a replica, which survives a restart of the agent.
//!
//! The core works directly on the record. The other fields of [`super::replica`] can be determined again.

use std::net::Ipv4Addr;

use model::{
    Assignment, CheckTiming, Desired, Exit, Instruction, Millis, Phase, Probe, ReplicaId, ReplicaRole,
    RevisionNumber, Sleep, Timeline, Timestamp,
};

/// The durable state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub assignment: Assignment,
    /// The revision under which the leader lists the replica, which decides about its traffic. It differs from that of
    /// `assignment` if a restored state has adopted the replica.
    pub listed_revision: RevisionNumber,
    pub phase: Phase,
    /// The address of the sandbox, once it exists.
    pub address: Option<Ipv4Addr>,
    pub timeline: Timeline,
    pub ready_since: Option<Timestamp>,
    /// See [`model::Observed::longest_ready`]. `None` if the replica was created by an agent that did not measure it.
    pub longest_ready: Option<Millis>,
    /// See [`model::Observed::is_primary`]. It is stored, so that a restart of the agent resets no connection.
    pub is_primary: bool,
    /// The time of the first stop signal. SIGKILL follows one grace period later, even if the agent restarts.
    pub ending_since: Option<Timestamp>,
    /// The time by which that stop is longer than its grace period, because an entrypoint was preparing.
    pub added_grace: Millis,
    /// The replica is no longer assigned. Its record is deleted after its removal.
    pub dropped: bool,
    /// The reason of the phase `Failed`, and of the stop of an attempt that had started.
    pub failure: Option<String>,
    /// See [`model::Observed::instruction`].
    pub carried_out: Instruction,
    pub sleep: Sleep,
    /// Whether the gate of the sandbox may be closed. It is saved before the order.
    pub is_gated: bool,
    /// In the order of [`model::ReplicaTemplate::containers`].
    pub containers: Vec<ContainerRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerRecord {
    /// The number of the latest attempt, or 0 before the first one.
    pub attempt: u32,
    pub restarts: u32,
    /// Restarts since the last healthy period that reset the backoff.
    pub streak: u32,
    /// Whether any attempt was seen to listen on a port.
    pub has_listened: bool,
    pub last_exit: Option<Exit>,
    /// See [`model::ContainerObserved::first_exit_code`].
    pub first_exit_code: Option<u8>,
    /// The readiness probe that the image declares. Known once the sandbox exists.
    pub image_probe: Option<Probe>,
    /// The start period and the start interval of that probe.
    pub image_timing: CheckTiming,
    pub stage: ContainerStage,
}

/// The progress of a container. `Starting` and `Running` refer to the current `attempt`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContainerStage {
    /// Not started since the replica was created or reset.
    #[default]
    Waiting,
    /// Saved before the start is ordered. After a crash, the container may run, may have ended or may never have
    /// started.
    Starting,
    Running {
        pid: u32,
        since: Timestamp,
        /// The startup probe succeeded, or there is none.
        started_up: bool,
        ready: bool,
    },
    BackingOff {
        until: Timestamp,
    },
    /// The container is not started again.
    Ended,
}

impl Record {
    pub fn new(assignment: Assignment, now: Timestamp) -> Record {
        let containers = assignment.template.containers().map(|_| ContainerRecord::default()).collect();
        Record {
            listed_revision: assignment.revision,
            carried_out: assignment.instruction,
            assignment,
            phase: Phase::Assigned,
            address: None,
            timeline: Timeline { received: Some(now), ..Timeline::default() },
            ready_since: None,
            longest_ready: Some(Millis::ZERO),
            is_primary: false,
            ending_since: None,
            added_grace: Millis::ZERO,
            dropped: false,
            failure: None,
            sleep: Sleep::Awake,
            is_gated: false,
            containers,
        }
    }

    pub fn id(&self) -> ReplicaId {
        self.assignment.replica
    }

    pub(super) fn role(&self) -> ReplicaRole {
        self.assignment.template.role(self.is_primary)
    }

    /// Returns the latest time in the record. If the clock shows an earlier time, it was set back while no agent was
    /// running.
    pub fn latest(&self) -> Timestamp {
        let Timeline { received, image_ready, started, ready, promoted } = self.timeline;
        let of_replica =
            [received, image_ready, started, ready, promoted, self.ready_since, self.ending_since];
        let of_containers = self.containers.iter().flat_map(|container| {
            let since = match container.stage {
                ContainerStage::Running { since, .. } => Some(since),
                ContainerStage::Waiting
                | ContainerStage::Starting
                | ContainerStage::BackingOff { .. }
                | ContainerStage::Ended => None,
            };
            [since, container.last_exit.as_ref().map(|exit| exit.at)]
        });
        of_replica.into_iter().chain(of_containers).flatten().max().unwrap_or_default()
    }

    /// Marks the replica as not ready.
    pub(super) fn end_readiness(&mut self, now: Timestamp) {
        self.longest_ready = self.longest_ready(now);
        self.ready_since = None;
    }

    /// Returns the longest uninterrupted period of readiness, including the current one.
    pub(super) fn longest_ready(&self, now: Timestamp) -> Option<Millis> {
        let present = self.ready_since.map(|since| now.since(since)).unwrap_or_default();
        self.longest_ready.map(|longest| longest.max(present))
    }

    /// Resets the replica to its assigned state after a cleanup. Its history remains.
    pub(super) fn reset(&mut self) {
        self.phase = Phase::Assigned;
        self.address = None;
        self.ready_since = None;
        self.ending_since = None;
        for container in &mut self.containers {
            container.stage = ContainerStage::Waiting;
            container.streak = 0;
        }
    }

    /// Ends the time in which the replica may finish its work. If that was longer, the usual grace period begins now.
    pub(super) fn end_finishing(&mut self, now: Timestamp) {
        let template = &self.assignment.template;
        if std::mem::take(&mut self.assignment.is_finishing)
            && template.time_to_finish() > template.stop_grace
        {
            self.ending_since = self.ending_since.and(Some(now));
        }
    }

    /// Applies a new desired state. Ignores outdated messages: the desired state only moves forward.
    pub(super) fn set_desired(&mut self, desired: Desired) {
        if self.assignment.desired.may_become(desired) {
            self.assignment.desired = desired;
        }
    }
}

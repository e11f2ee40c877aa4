//! Replicas that are attempts of runs ([`model::AttemptRules`]): they start at most once, and end with a result.
//!
//! Invariants:
//! - The main container and the init containers are never started again, whatever the restart policy says. A start is in
//!   the ledger before it is ordered, and one that left no trace counts as an unknown exit.
//! - An attempt that has started is never reset. A shutdown or the end of the lease fails it.
//! - An attempt that has started and did not complete by itself has its reason in `Record::failure`, in all later
//!   phases. The control plane relies on it, because a program can answer its stop signal with exit code 0.
//! - An attempt is never ready, and its ports are not published.
//!
//! The main container of an *attached* attempt only waits. A client adds the command to it, as with `wharf exec`, and the
//! exit of that command is stored as the exit of the main container. The command ends with the agent, so the attachment
//! is not in the ledger, and a restarted agent accepts none.

use model::{AttemptRules, Desired, Exit, ExitCause, Millis, Phase, ReplicaId, RestartWhen, Timestamp};

use crate::{
    Core,
    container::ExitOutcome,
    lease::RunPermission,
    record::{ContainerStage, Record},
    replica::{Replica, Role},
};

/// The time after the start of its main container in which a client must attach to an attempt.
const ATTACH_TIMEOUT: Millis = Millis::from_secs(30);

impl Core {
    /// Returns the reason why a client cannot attach to a replica now, if there is one.
    pub fn check_attach(&self, id: ReplicaId) -> Result<(), String> {
        let replica = self.replicas.get(&id).filter(|replica| replica.is_attached());
        let replica = replica.ok_or_else(|| format!("replica {id} does not belong to a `wharf run`"))?;
        match (&replica.record.failure, replica.attached_at, replica.attach_deadline()) {
            (Some(reason), _, _) => Err(format!("the run has ended: {reason}")),
            (None, Some(_), _) => Err("the run has got its command already".to_owned()),
            (None, None, None) => Err("the container of the run is not running".to_owned()),
            (None, None, Some(_)) => Ok(()),
        }
    }

    /// Whether the start of an attempt is underway. Its result would be unknown if the agent ended now.
    pub fn is_starting_attempt(&self) -> bool {
        let attempts = self.replicas.values().filter(|replica| replica.is_attempt());
        attempts
            .flat_map(|replica| &replica.record.containers)
            .any(|one| one.stage == ContainerStage::Starting)
    }
}

impl Record {
    /// Ends an attempt that may have run, although the ledger has no record of it.
    pub(super) fn end_unrecorded(&mut self, now: Timestamp) {
        self.phase = Phase::Failed;
        self.failure = Some("its node has no record of it, so it may have run".to_owned());
        self.containers.iter_mut().for_each(|container| container.stage = ContainerStage::Ended);
        if let Some(main) = self.containers.last_mut() {
            main.last_exit = Some(Exit { cause: ExitCause::Unknown, at: now, ran_for: Millis::ZERO });
        }
    }
}

impl Replica {
    fn rules(&self) -> Option<AttemptRules> {
        self.record.assignment.attempt
    }

    pub(super) fn is_attempt(&self) -> bool {
        self.rules().is_some()
    }

    /// Whether the replica is never started again: an attempt, or a script.
    pub(super) fn starts_once(&self) -> bool {
        self.is_attempt() || self.record.assignment.template.restart.when == RestartWhen::Once
    }

    pub(super) fn is_attached(&self) -> bool {
        self.rules().is_some_and(|rules| rules.is_attached)
    }

    fn main(&self) -> usize {
        self.record.containers.len() - 1
    }

    /// Whether a container may have run. A start that the runtime has refused does not count.
    fn has_started(&self, index: usize) -> bool {
        let container = &self.record.containers[index];
        matches!(container.stage, ContainerStage::Starting | ContainerStage::Running { .. })
            || container.last_exit.is_some()
    }

    /// Ends an attempt or a script that has started and must not continue.
    pub(super) fn interrupt_attempt(&mut self, now: Timestamp) {
        let is_active = self.starts_once() && self.record.phase == Phase::Running;
        if !is_active || !(0..=self.main()).any(|index| self.has_started(index)) {
            return;
        }
        if self.record.assignment.desired == Desired::Stopped {
            self.record.failure = self.is_attempt().then(|| "it was stopped".to_owned());
            return;
        }
        let is_due = |deadline: Option<Timestamp>| deadline.is_some_and(|at| at <= now);
        let reason = match (self.permission, self.rules().and_then(|rules| rules.timeout)) {
            (RunPermission::ShuttingDown(_), _) => "its node shut down".to_owned(),
            (RunPermission::LeaseExpired { .. }, _) => {
                format!(
                    "its node could not reach a leader ({})",
                    self.record.assignment.template.lease_setting()
                )
            }
            (RunPermission::Allowed, Some(timeout)) if is_due(self.timeout_at()) => {
                format!("timed out after {timeout}")
            }
            (RunPermission::Allowed, _) if is_due(self.attach_deadline()) => {
                format!("no client attached within {ATTACH_TIMEOUT}")
            }
            (RunPermission::Allowed, _) => return,
        };
        self.fail(reason);
    }

    fn timeout_at(&self) -> Option<Timestamp> {
        let started = self.record.timeline.started.filter(|_| self.record.phase == Phase::Running)?;
        Some(started + self.rules()?.timeout?)
    }

    /// `None` unless the attempt waits for its client.
    fn attach_deadline(&self) -> Option<Timestamp> {
        let waits = self.is_attached() && self.attached_at.is_none() && self.record.phase == Phase::Running;
        match self.record.containers[self.main()].stage {
            ContainerStage::Running { since, .. } => waits.then(|| since + ATTACH_TIMEOUT),
            ContainerStage::Waiting
            | ContainerStage::Starting
            | ContainerStage::BackingOff { .. }
            | ContainerStage::Ended => None,
        }
    }

    pub(super) fn attempt_wake(&self) -> Option<Timestamp> {
        self.timeout_at().into_iter().chain(self.attach_deadline()).min()
    }

    /// Returns the consequence of a container's exit for an attempt.
    pub(super) fn attempt_outcome(&self, index: usize, success: bool) -> ExitOutcome {
        let restarts_always = self.record.assignment.template.restart.when == RestartWhen::Always;
        match (self.role(index), success) {
            (Role::Main, true) => ExitOutcome::ReplicaCompleted,
            (Role::Sidecar, _) if self.has_started(self.main()) && (!success || restarts_always) => {
                ExitOutcome::Restart
            }
            (Role::Init | Role::Sidecar, true) => ExitOutcome::ContainerCompleted,
            (Role::Init | Role::Sidecar | Role::Main, false) => ExitOutcome::ReplicaFailed,
        }
    }

    /// Returns the reason of an attempt that has failed by the exit of a container.
    pub(super) fn attempt_failure(&self, index: usize, cause: &ExitCause) -> String {
        let reason = match *cause == ExitCause::Unknown {
            true => "its node restarted during the run".to_owned(),
            false => cause.to_string(),
        };
        match self.role(index) {
            Role::Main => reason,
            Role::Init | Role::Sidecar => format!("container {}: {reason}", self.spec(index).name),
        }
    }

    /// Handles the end of the attached command. `cause` is `None` if its connection has ended first.
    pub(super) fn detached(&mut self, now: Timestamp, cause: Option<ExitCause>) {
        if self.record.phase != Phase::Running {
            return;
        }
        match &cause {
            Some(cause) if cause.is_success() => self.record.phase = Phase::Completed,
            Some(cause) => self.fail(cause.to_string()),
            None => self.fail("the connection to its client ended".to_owned()),
        }
        // A command without a connection is killed.
        self.store_command_exit(now, cause.unwrap_or(ExitCause::Signal(9)));
    }

    /// Ends an attached attempt that an earlier agent has started.
    pub(super) fn adopt_attachment(&mut self, now: Timestamp) {
        if self.is_attached() && self.record.phase == Phase::Running && self.has_started(self.main()) {
            self.fail("the agent of its node restarted during the run".to_owned());
            self.store_command_exit(now, ExitCause::Unknown);
        }
    }

    fn store_command_exit(&mut self, now: Timestamp, cause: ExitCause) {
        let ran_for = self.attached_at.map_or(Millis::ZERO, |at| now.since(at));
        let main = self.main();
        self.record.containers[main].last_exit = Some(Exit { cause, at: now, ran_for });
    }

    /// Whether the container is the one that only waits for the command of a client.
    pub(super) fn is_idle(&self, index: usize) -> bool {
        self.is_attached() && index == self.main()
    }
}

//! Runs start at most once, and their stored results are true.
//!
//! The hosts record what the main container of each attempt really did. The committed log says to which run an attempt
//! belongs, and what the manifest allowed when it was created. `results` compares both.

mod results;

use std::{collections::BTreeMap, sync::Arc};

use agent_core::ContainerId;
use consensus::format::Position;
use model::{
    Assignment, EnvValue, ExitCause, JobSpec, Overlap, Phase, ReplicaId, ReplicaTemplate, Run, RunCause,
    RunNumber, RunResult, Service, ServiceKey, Slot, Timestamp,
};
use store::State;

use super::{schedules::SCHEDULED_TIME, timing::SLACK};
use crate::world::World;

const ONCE: &str = "no run starts twice";

#[derive(Debug, Default)]
pub(crate) struct Attempts {
    pub(super) known: BTreeMap<ReplicaId, KnownAttempt>,
    /// The last committed entry that was checked, and the state after it.
    followed: Option<(Position, State)>,
}

/// Identifies a run. Numbers are used again after the deletion of a job, and after a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunId {
    pub(super) service: ServiceKey,
    pub(super) number: RunNumber,
    created_at: Timestamp,
    /// A restored cluster continues at the time of its backup, so the times of two runs can be equal too.
    cause: RunCause,
}

#[derive(Clone, Debug)]
pub(super) struct KnownAttempt {
    pub(super) run: RunId,
    pub(super) cause: RunCause,
    pub(super) slot: Slot,
    /// The position among all attempts, in the order of their creation.
    order: usize,
    /// The settings of the job when the attempt was created. The defaults for `preDeploy`.
    rules: JobSpec,
    stored: Stored,
    /// Whether the cluster has counted its result as unknown at any time.
    was_unknown: bool,
    /// Whether a backup was restored since its creation.
    pub(super) precedes_restore: bool,
    /// Whether its service was deleted since. The clearing of a namespace does not wait for the results of lost nodes.
    is_of_deleted: bool,
    pub(super) execution: Option<Execution>,
}

/// The committed statement about an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stored {
    Active,
    /// It never started, and was removed from its run.
    Withdrawn,
    Ended(RunResult),
}

/// The main process of an attempt.
#[derive(Clone, Debug)]
pub(super) struct Execution {
    node: usize,
    pub(super) template: Arc<ReplicaTemplate>,
    pub(super) progress: Progress,
    /// Whether its agent has decided to stop it. The agent then cannot tell whether an exit with 0 is a success.
    is_stopped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Succeeded,
    /// It failed, or a signal ended it before its work was done.
    Failed(ExitCause),
    /// A reboot ended it, and left no exit status.
    Lost,
}

impl RunId {
    fn of(service: &Service, run: &Run) -> RunId {
        RunId {
            service: service.key.clone(),
            number: run.number,
            created_at: run.created_at,
            cause: run.cause,
        }
    }
}

impl KnownAttempt {
    pub(super) fn is(&self, progress: &Progress) -> bool {
        self.execution.as_ref().is_some_and(|execution| execution.progress == *progress)
    }
}

impl Execution {
    /// Whether its node has reason to report a failure.
    fn may_count_as_failed(&self) -> bool {
        match self.progress {
            Progress::Running => false,
            Progress::Failed(_) => true,
            Progress::Succeeded | Progress::Lost => self.is_stopped,
        }
    }
}

impl Attempts {
    /// Continues with the log of a restored cluster.
    pub(crate) fn note_restore(&mut self) {
        self.followed = None;
        self.known.values_mut().for_each(|attempt| attempt.precedes_restore = true);
    }

    /// Records that an agent begins to stop a container.
    pub(crate) fn note_signal(&mut self, id: &ContainerId) {
        if let Some(execution) = self.execution_of(id) {
            execution.is_stopped = true;
        }
    }

    pub(crate) fn note_reboot(&mut self, node: usize) {
        let executions = self.known.values_mut().filter_map(|attempt| attempt.execution.as_mut());
        for execution in executions.filter(|one| one.node == node && one.progress == Progress::Running) {
            execution.progress = Progress::Lost;
        }
    }

    fn execution_of(&mut self, id: &ContainerId) -> Option<&mut Execution> {
        self.known.get_mut(&id.replica).filter(|_| id.container.as_str() == "main")?.execution.as_mut()
    }

    /// Returns the reason why the manifest does not allow an attempt to start beside the others of its slot.
    fn forbidden_repetition(&self, new: &KnownAttempt) -> Option<String> {
        let is_sibling = |one: &&KnownAttempt| one.run == new.run && one.slot == new.slot;
        let started: Vec<_> =
            self.known.values().filter(is_sibling).filter(|one| one.execution.is_some()).collect();
        // A node that returns can start an attempt after its successor.
        let last = started.iter().copied().chain([new]).max_by_key(|one| one.order)?;
        if started.len() > last.rules.retries as usize {
            return Some(format!("{} started before, with {} retries", started.len(), last.rules.retries));
        }
        let has_failed =
            |one: &KnownAttempt| one.execution.as_ref().is_some_and(Execution::may_count_as_failed);
        let is_repeatable =
            |one: &KnownAttempt| has_failed(one) || one.was_unknown && last.rules.retry_unknown;
        let mut earlier = started.iter().copied().chain([new]).filter(|one| one.order < last.order);
        let undecided = earlier.find(|one| !is_repeatable(one))?;
        Some(format!("another attempt is {:?}", undecided.execution.as_ref().map(|one| &one.progress)))
    }

    /// Returns a running attempt of another run, if the job forbids that. Those on lost nodes are given up.
    fn forbidden_overlap(&self, new: &KnownAttempt) -> Option<ReplicaId> {
        let is_exclusive = |one: &KnownAttempt| {
            one.rules.overlap == Overlap::Forbid && !one.was_unknown && !one.precedes_restore
        };
        let mut running = self.known.iter().filter(|(_, one)| one.is(&Progress::Running));
        let other = running.find(|(_, one)| {
            one.run.service == new.run.service && one.run != new.run && is_exclusive(one) && is_exclusive(new)
        });
        other.map(|(id, _)| *id)
    }
}

impl World {
    /// Records the timeouts that an agent has decided on before its crash. It may not have sent their signals.
    pub(crate) fn note_decided_stops(&mut self, node: usize) {
        for (id, known) in &mut self.attempts.known {
            let failure = self.nodes[node].ledger.get(*id).and_then(|record| record.failure.as_ref());
            if let Some(execution) = &mut known.execution {
                execution.is_stopped |= failure.is_some_and(|reason| reason.starts_with("timed out"));
            }
        }
    }

    /// Checks the entries that were committed since the last call.
    pub(crate) fn follow_commits(&mut self) {
        while let Some(at) =
            self.agreement.committed_after(self.attempts.followed.as_ref().map(|(at, _)| *at))
        {
            let Some(after) = self.logs.state_at(at).cloned() else { return };
            let Some((_, before)) = self.attempts.followed.replace((at, after.clone())) else { continue };
            self.follow_volumes(&before, &after);
            self.follow_releases(&before, &after);
            self.follow_history(&after);
            for node in &mut self.nodes {
                let is_down = before.node(node.info.id).is_some_and(|stored| stored.down_since.is_some());
                let cleared = before.replicas_on(node.info.id).filter(|replica| {
                    is_down
                        && before.is_clearing(&replica.service.namespace)
                        && after.replica(replica.id).is_none()
                });
                node.host.cleared.extend(cleared.map(|replica| replica.id));
            }
            for known in self.attempts.known.values_mut() {
                known.is_of_deleted |= after.service(&known.run.service).is_none();
            }
            for service in after.services() {
                let old = before.service(&service.key);
                if !old.is_some_and(|old| Arc::ptr_eq(old, service)) {
                    self.check_manifests(&after, old.map(|old| &**old), service);
                    self.follow_runs(old.map(|old| &**old), service);
                    self.follow_schedule(&before, &after, service);
                }
            }
        }
    }

    /// Checks and records the start of a container.
    pub(crate) fn runs_start(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        let Some(attempt) = self.attempts.known.get(&id.replica).cloned() else {
            return self.check_migrated(id, assignment);
        };
        if id.container.as_str() != "main" {
            return;
        }
        let name =
            format!("{id} (run {} of {}, slot {})", attempt.run.number, attempt.run.service, attempt.slot);
        if let Some(first) = &attempt.execution {
            return self.cx.violate(ONCE, format!("{name} started before, and is {:?}", first.progress));
        }
        if let Some(reason) = self.attempts.forbidden_repetition(&attempt) {
            self.cx.violate(ONCE, format!("{name} starts, but {reason}"));
        }
        let may_run = [Stored::Active, Stored::Ended(RunResult::Unknown)].contains(&attempt.stored);
        if !may_run && !attempt.precedes_restore {
            self.cx.violate(results::TRUE, format!("{name} starts, but is stored as {:?}", attempt.stored));
        }
        if attempt.cause == RunCause::PreDeploy {
            self.check_single_migration(&name, &attempt);
        } else if let Some(other) = self.attempts.forbidden_overlap(&attempt) {
            self.cx
                .violate("runs overlap only if their job allows it", format!("{name} starts beside {other}"));
        }
        if let Some(EnvValue::Text(time)) = assignment.template.main.env.get(SCHEDULED_TIME) {
            self.scheduled_time_runs(&attempt, time);
        }
        let template = Arc::clone(&assignment.template);
        let execution = Execution { node, template, progress: Progress::Running, is_stopped: false };
        self.attempts.known.insert(id.replica, KnownAttempt { execution: Some(execution), ..attempt });
    }

    /// Records the exit of a container. `by_itself`: no signal caused it.
    pub(crate) fn runs_end(&mut self, node: usize, id: &ContainerId, cause: &ExitCause, by_itself: bool) {
        let is_stopping = self.nodes[node]
            .ledger
            .get(id.replica)
            .is_some_and(|one| matches!(one.phase, Phase::Stopping | Phase::Failed));
        let Some(execution) = self.attempts.execution_of(id) else { return };
        execution.is_stopped |= is_stopping;
        execution.progress = if by_itself && cause.is_success() {
            Progress::Succeeded
        } else {
            Progress::Failed(cause.clone())
        };
    }

    /// Whether a node has to stop the containers of an attempt: its main container has ended, or its time is up.
    pub(crate) fn attempt_is_over(&self, node: usize, replica: ReplicaId) -> bool {
        let Some(rules) = self.nodes[node].ledger.get(replica).and_then(|record| record.assignment.attempt)
        else {
            return false;
        };
        let limit = self.timing.started_at(replica).zip(rules.timeout);
        self.nodes[node].host.main_of(replica).is_none()
            || limit.is_some_and(|(start, timeout)| start + timeout <= self.cx.now + SLACK)
    }
}

//! Runs: executions of a job, of the `preDeploy` commands of a rollout, or of a command of `wharf run`.
//!
//! A run has slots, and each slot has attempts until one succeeds. An attempt is a [`crate::Replica`] that starts at
//! most once. Its result is stored, because no node can report it again after the replica is removed.

use std::{fmt, sync::Arc};

use crate::{
    EnvValue, Exit, Health, Millis, Mount, NodeId, ReplicaId, ReplicaTemplate, RestartWhen, RevisionNumber,
    Slot, Timestamp, schedule,
};

/// The number of a run. The runs of a job or service are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunNumber(pub u64);

impl fmt::Display for RunNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The runs of a job or service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// Oldest first: the newest [`Runs::KEPT`] of the own runs and of the attached ones, the last successful and the
    /// last failed own run, and all that are in use.
    pub kept: Vec<Arc<Run>>,
    /// The number of own runs that failed or ended with an unknown result, including those that are not kept.
    pub failures: u64,
    /// Each scheduled time up to this time of day has started a run, was skipped, or is from before the schedule was
    /// applied or resumed.
    pub scheduled_until: Timestamp,
}

impl Runs {
    pub const KEPT: usize = 10;
    /// The number of runs that may be active at the same time.
    pub const MAX_ACTIVE: usize = 20;

    pub fn get(&self, number: RunNumber) -> Option<&Run> {
        self.iter().find(|run| run.number == number)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.kept.iter().map(|run| &**run)
    }

    pub fn active(&self) -> impl Iterator<Item = &Run> {
        self.iter().filter(|run| run.end.is_none())
    }

    /// Iterates over the runs of the job or of `preDeploy`, without the commands of `wharf run`.
    pub fn own(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.iter().filter(|run| !run.is_attached())
    }

    pub fn last_success(&self) -> Option<&Run> {
        self.own().rfind(|run| run.result() == Some(RunResult::Succeeded))
    }

    pub fn next_number(&self) -> RunNumber {
        RunNumber(self.kept.last().map_or(1, |last| last.number.0 + 1))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub number: RunNumber,
    pub revision: RevisionNumber,
    pub cause: RunCause,
    /// The number of slots. For `preDeploy`, slot n runs command n.
    pub slots: u32,
    pub created_at: Timestamp,
    /// Set if the run gets no further attempts, whatever their results are.
    pub halt: Option<Halt>,
    /// Oldest first. Once a later run exists, only [`Run::KEPT_ATTEMPTS`] remain, preferably unsuccessful ones.
    pub attempts: Vec<Attempt>,
    /// `None` while the run is active. Only an unknown result can change later.
    pub end: Option<Ending>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunCause {
    /// The template of the job has changed.
    Change,
    /// A user requested it. The client chooses `key` at random, so that a repeated request starts no second run.
    Request {
        key: u64,
    },
    /// The schedule contains this time of day.
    Schedule {
        at: Timestamp,
    },
    PreDeploy,
    /// `wharf run`. The client supplies the command, and the attempt ends with its connection. `key` is as above.
    Attached {
        key: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// A user cancelled the run. Its attempts are stopped.
    Cancelled,
    /// The state was restored from a backup, so the run may have had attempts that the state does not know.
    Restored,
}

/// One execution of a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Identifies the logs, also after the replica is gone.
    pub replica: ReplicaId,
    pub slot: Slot,
    pub node: Option<NodeId>,
    /// `None` until the node has reported the start.
    pub started_at: Option<Timestamp>,
    /// `None` while the attempt is active. Only an unknown result can change later.
    pub end: Option<Ending>,
}

/// The end of a run or an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    pub at: Timestamp,
    pub result: RunResult,
    /// The exit of the main container, if it ran. A run has that of the attempt that decided its result.
    pub exit: Option<Exit>,
    /// The reason for the result, as text for people. A success has at most the notes of its node about files.
    pub reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunResult {
    Succeeded,
    Failed,
    Cancelled,
    /// The node was lost or restarted. The work may be done, partly done, or still in progress.
    Unknown,
}

impl RunResult {
    pub fn as_str(self) -> &'static str {
        match self {
            RunResult::Succeeded => "succeeded",
            RunResult::Failed => "failed",
            RunResult::Cancelled => "cancelled",
            RunResult::Unknown => "unknown",
        }
    }

    /// Whether the result needs the attention of a person.
    pub fn is_failure(self) -> bool {
        match self {
            RunResult::Failed | RunResult::Unknown => true,
            RunResult::Succeeded | RunResult::Cancelled => false,
        }
    }
}

impl fmt::Display for Ending {
    /// Continues the name of a run: `failed: exit code 1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.result {
            RunResult::Succeeded => "succeeded",
            RunResult::Failed => "failed",
            RunResult::Cancelled => "was cancelled",
            RunResult::Unknown => "has an unknown result",
        })?;
        self.reason.iter().try_for_each(|reason| write!(f, ": {reason}"))
    }
}

impl Attempt {
    pub fn result(&self) -> Option<RunResult> {
        self.end.as_ref().map(|end| end.result)
    }
}

impl Run {
    pub const KEPT_ATTEMPTS: usize = 20;

    pub fn result(&self) -> Option<RunResult> {
        self.end.as_ref().map(|end| end.result)
    }

    pub fn is_attached(&self) -> bool {
        matches!(self.cause, RunCause::Attached { .. })
    }

    pub fn attempt(&self, replica: ReplicaId) -> Option<&Attempt> {
        self.attempts.iter().rfind(|attempt| attempt.replica == replica)
    }

    /// Returns the name of the run in events: `run 3` or `preDeploy (run 3)`.
    pub fn label(&self) -> String {
        match self.cause {
            RunCause::PreDeploy => format!("preDeploy (run {})", self.number),
            RunCause::Change
            | RunCause::Request { .. }
            | RunCause::Schedule { .. }
            | RunCause::Attached { .. } => {
                format!("run {}", self.number)
            }
        }
    }

    /// Returns the template of an attempt, given that of the run's revision.
    pub fn template(&self, revision: &ReplicaTemplate, slot: Slot) -> ReplicaTemplate {
        let mut template = revision.clone();
        let pre_deploy = std::mem::take(&mut template.pre_deploy);
        let mut variables =
            vec![("WHARF_RUN", self.number.to_string()), ("WHARF_RUN_SLOT", slot.to_string())];
        match self.cause {
            RunCause::Change | RunCause::Request { .. } => {}
            RunCause::Schedule { at } => variables.push(("WHARF_SCHEDULED_TIME", schedule::utc(at))),
            RunCause::Attached { .. } => template.reduce_to_one_command(),
            RunCause::PreDeploy => {
                template.reduce_to_one_command();
                template.main.post_start.clear();
                template.main.open_input = false;
                let step = pre_deploy.into_iter().nth(slot.get() as usize - 1);
                (template.main.command, template.main.args) = match step {
                    Some(step) if step.keep_entrypoint => (None, Some(step.command)),
                    step => (step.map(|step| step.command), None),
                };
            }
        }
        for (name, value) in variables {
            template.main.env.insert(name.to_owned(), EnvValue::Text(value));
        }
        template
    }
}

impl ReplicaTemplate {
    /// Removes the parts that belong to a serving replica. The command gets only shared volumes, because the others have
    /// one writer. Sidecars without those remain, because programs often reach their database through one.
    pub fn reduce_to_one_command(&mut self) {
        let is_own = |mount: &Mount| matches!(mount, Mount::Volume { shared: false, .. });
        self.init.clear();
        self.sidecars.retain(|sidecar| !sidecar.mounts.iter().any(is_own));
        self.sidecars.retain(|sidecar| sidecar.restart != Some(RestartWhen::Once));
        self.main.mounts.retain(|mount| !is_own(mount));
        self.main.pre_stop.clear();
        self.main.health = Health { ignore_image: true, ..Health::default() };
        // Probes of sidecars can name the ports.
        for port in &mut self.ports {
            (port.publish, port.address, port.local) = (None, None, false);
        }
    }
}

/// The rules by which a node runs a replica that is an attempt. It never counts as ready, and its main container is
/// never restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttemptRules {
    /// The time from the start until the node stops the attempt.
    pub timeout: Option<Millis>,
    /// Whether a client supplies the command: [`RunCause::Attached`].
    pub is_attached: bool,
    /// Whether the attempt may have started before. A node without a record of it must not start it, and reports an
    /// unknown exit.
    pub may_have_started: bool,
}

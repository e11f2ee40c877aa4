//! Jobs: workloads that run to completion. A job is a [`crate::Service`] in the mode [`Mode::Job`], so revisions, images,
//! secrets, network policies, logs and permissions work as for services, and both share the names of a namespace.

use crate::{Millis, Schedule};

/// Determines which slots a workload has, and when a slot is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The slots 1 to `replicas`, on any nodes.
    #[default]
    Replicated,
    /// One slot for each eligible node. `replicas` is 0.
    Global,
    /// Only runs have slots. `replicas` is 0.
    Job(JobSpec),
}

impl Mode {
    pub fn as_job(&self) -> Option<&JobSpec> {
        match self {
            Mode::Job(job) => Some(job),
            Mode::Replicated | Mode::Global => None,
        }
    }

    /// Returns the name of such a workload in messages.
    pub fn noun(&self) -> &'static str {
        match self {
            Mode::Replicated => "service",
            Mode::Global => "global service",
            Mode::Job(_) => "job",
        }
    }
}

/// When and how often the template of a job runs. A change of these fields starts no run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSpec {
    pub trigger: Trigger,
    /// The number of slots of a run. Each must succeed once.
    pub completions: u32,
    /// How many slots of a run are active at the same time.
    pub parallelism: u32,
    /// How often a slot is tried again after a failure. The pauses are those of the template's restart backoff.
    pub retries: u32,
    /// Whether an attempt with an unknown result is retried like a failed one. Its work may then be done twice.
    pub retry_unknown: bool,
    /// The time from the start of an attempt until its node stops it. `None`: no limit.
    pub timeout: Option<Millis>,
    pub overlap: Overlap,
    /// Whether a new value in a secret counts as a change for [`Trigger::Change`].
    pub follow_secrets: bool,
    /// Whether an apply that replaces a service in `depends_on` counts as a change for [`Trigger::Change`].
    pub follow_dependencies: bool,
}

impl JobSpec {
    pub const MAX_COMPLETIONS: u32 = 1_000;
    pub const MAX_RETRIES: u32 = 10;
}

impl Default for JobSpec {
    fn default() -> JobSpec {
        JobSpec {
            trigger: Trigger::Change,
            completions: 1,
            parallelism: 1,
            retries: 0,
            retry_unknown: false,
            timeout: None,
            overlap: Overlap::Forbid,
            follow_secrets: false,
            follow_dependencies: false,
        }
    }
}

/// The event that starts a run. Users can request further runs with every trigger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Each change of the template. The rollout of the job ends with that run, so `dependsOn` can wait for it.
    Change,
    /// Requests only.
    Request,
    Schedule(Schedule),
    /// The job belongs to one `wharf run`. It has one run, [`crate::RunCause::Attached`], and is then removed.
    Attach,
}

/// Whether a run may start while another run of the same job is active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overlap {
    #[default]
    Forbid,
    Allow,
}

/// A command that runs once per rollout, before any replica of the new revision starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreDeploy {
    /// Replaces the command and the arguments of the main container.
    pub command: Vec<String>,
    /// Whether the image's entrypoint runs, with the command as its arguments.
    pub keep_entrypoint: bool,
    /// The time from its start until its node stops it. `None`: no limit.
    pub timeout: Option<Millis>,
}

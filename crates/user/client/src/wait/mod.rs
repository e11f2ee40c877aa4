//! Judges changes that take time: rollouts, deletions, routes, drains and moves.
//!
//! The functions named `evaluate` turn the answers of a server into a [`Verdict`]. They read no clock: the caller repeats
//! them, and measures how long a [`Doubt`] lasts. Start at [`rollouts::evaluate`].

pub mod rollouts;

pub mod drain;
pub mod instructions;
pub mod moves;
pub mod releases;
pub mod routes;

pub mod hints;
pub mod last_log_lines;
pub mod leftovers;
pub mod runs;

use std::time::Duration;

use model::{Generation, RevisionNumber, ServiceKey};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Open(Step, Option<Doubt>),
    /// The result, and a text that continues the name of the object.
    Ended(Outcome, String),
}

/// The result of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    RolledBack,
    FailedAndPaused,
    DeadlinePassed,
    Unplaceable,
    Superseded,
    /// A canary or blue-green rollout continues only when a user promotes it.
    AwaitsPromotion,
    /// The replicas run, but a route has no certificate, or a proxy does not listen.
    RouteFailed,
}

/// A state, usually a failure, that becomes the result if it lasts for `patience`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    pub patience: Duration,
    pub outcome: Outcome,
    pub text: String,
}

/// The progress of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Printed whenever it changes.
    pub headline: String,
    /// Printed when it changes, except for its numbers.
    pub detail: Option<String>,
}

impl Step {
    pub fn text(&self) -> String {
        match &self.detail {
            Some(detail) => format!("{}; {detail}", self.headline),
            None => self.headline.clone(),
        }
    }
}

/// The state of a service in which a wait ends successfully.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitTarget {
    /// The spec of this generation is running.
    Runs { service: ServiceKey, generation: Generation, revision: RevisionNumber },
    /// Like `Runs`, but the replicas of a first deploy only have to keep running for `minReady`, ready or not. Scripts
    /// initialize programs whose health checks pass only afterwards.
    Starts { service: ServiceKey, generation: Generation, revision: RevisionNumber },
    /// All replicas are available, of any revision. A rollout that awaits a decision does not end the wait.
    Available { service: ServiceKey },
    /// The service is deleted.
    Gone { service: ServiceKey },
}

impl WaitTarget {
    /// Creates a target from the generation and revision in the answer to a change.
    pub fn runs(service: ServiceKey, generation: u64, revision: u64) -> WaitTarget {
        WaitTarget::Runs { service, generation: Generation(generation), revision: RevisionNumber(revision) }
    }

    pub fn service(&self) -> &ServiceKey {
        match self {
            WaitTarget::Runs { service, .. }
            | WaitTarget::Starts { service, .. }
            | WaitTarget::Available { service }
            | WaitTarget::Gone { service } => service,
        }
    }

    /// Suggests a command with which users can continue to watch the target.
    pub fn follow_up_advice(&self) -> String {
        match self {
            WaitTarget::Runs { service, .. } | WaitTarget::Starts { service, .. } => {
                format!("follow the rollout with `wharf rollout status {service} --wait`")
            }
            WaitTarget::Available { .. } => "`wharf get services -A` shows the ready replicas".to_owned(),
            WaitTarget::Gone { service } => {
                format!("check the deletion with `wharf get services {service}`")
            }
        }
    }
}

//! The leader's judgement of the last rollout of a service, whether a release or a change by hand has begun it.
//!
//! `orchestrator::Judge` makes it for each answer about a service. Clients only show it.

use crate::{FailureKind, Millis, ReleaseFailure, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    pub verdict: Verdict,
    pub doubt: Option<Doubt>,
    /// Whether a replica is available, and a primary if the service needs one. A release asks no more of the services
    /// that it has not changed.
    pub serves: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Open,
    Done,
    AwaitsPromotion,
    Failed(Failure),
}

/// An obstacle that the rollout itself does not end. It fails a deploy if it lasts for `patience`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    pub failure: Failure,
    pub patience: Millis,
    /// Set if the obstacle concerns only the commands that were waiting at this time. Later ones wait for its end.
    pub arose_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: Reason,
    /// Continues the name of the service.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    RolledBack,
    Paused,
    /// The run of a job has failed.
    Run,
    /// The node of a job was lost, so its run may have done its work.
    UnknownRun,
    Hook,
    /// A replica has crashed after its rollout, but during its release.
    Crashes,
    /// A replica is late, and may be upgrading its data.
    Upgrade,
    /// No replica serves, or the timeout of a release has passed.
    Late,
    NoNode,
    Route,
}

impl Reason {
    pub fn kind(self) -> FailureKind {
        match self {
            Reason::RolledBack => FailureKind::RolledBack,
            Reason::Paused | Reason::Run | Reason::UnknownRun | Reason::Hook | Reason::Crashes => {
                FailureKind::Paused
            }
            Reason::Upgrade | Reason::Late => FailureKind::Late,
            Reason::NoNode => FailureKind::Unplaceable,
            Reason::Route => FailureKind::Route,
        }
    }

    pub fn with(self, text: impl Into<String>) -> Failure {
        Failure { reason: self, text: text.into() }
    }
}

impl From<&Failure> for ReleaseFailure {
    fn from(failure: &Failure) -> ReleaseFailure {
        ReleaseFailure { kind: failure.reason.kind(), reason: failure.text.clone() }
    }
}

//! A rollout: the progress of a service towards a revision.
//!
//! It is part of the replicated state, so a new leader continues where the previous one stopped.

use crate::{Generation, Millis, RevisionNumber, RunNumber, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// The generation of the spec that the rollout belongs to. `apply --wait` waits for it.
    pub generation: Generation,
    /// The previous revision. `None` for a new service.
    pub from: Option<RevisionNumber>,
    /// The revision that the user applied. After a rollback, [`crate::Service::revision`] is another one.
    pub to: RevisionNumber,
    pub started_at: Timestamp,
    /// When a replica of the target last became available. The progress deadline counts from here.
    pub progressed_at: Timestamp,
    /// The highest number of slots that were available at the target so far. More of them count as progress.
    pub available: u32,
    pub phase: RolloutPhase,
    /// The run that has to succeed first: that of `preDeploy`, or of a job that runs for each change. No replica of `to`
    /// is created while this is set.
    pub awaited_run: Option<AwaitedRun>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedRun {
    /// The run is created once the dependencies are ready and earlier runs have ended.
    Due,
    /// The run is active, or has ended without success.
    Created(RunNumber),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloutPhase {
    /// Replicas are being replaced with those of `to`.
    Progressing,
    /// All slots run `to` and are available.
    Completed { at: Timestamp },
    /// `to` failed, and replicas are being replaced with those of `back_to`.
    RollingBack { back_to: RevisionNumber, reason: String },
    /// All slots run `back_to` again.
    RolledBack { back_to: RevisionNumber, reason: String, at: Timestamp },
    /// The rollout or its rollback failed. Outdated replicas are kept until a user continues with `rollout undo` or
    /// another apply, or until all slots become available at the target after all.
    Paused { reason: String, at: Timestamp },
}

impl RolloutPhase {
    /// Returns whether the rollout has ended, successfully or not.
    pub fn is_over(&self) -> bool {
        match self {
            RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => false,
            RolloutPhase::Completed { .. }
            | RolloutPhase::RolledBack { .. }
            | RolloutPhase::Paused { .. } => true,
        }
    }

    /// Returns the name of the phase in tables and JSON.
    pub fn as_str(&self) -> &'static str {
        match self {
            RolloutPhase::Progressing => "progressing",
            RolloutPhase::Completed { .. } => "completed",
            RolloutPhase::RollingBack { .. } => "rolling-back",
            RolloutPhase::RolledBack { .. } => "rolled-back",
            RolloutPhase::Paused { .. } => "paused",
        }
    }
}

impl Rollout {
    /// Returns the previous revision until the rollout has completed or rolled back.
    pub fn previous_in_use(&self) -> Option<RevisionNumber> {
        match self.phase {
            RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => {
                self.from
            }
            RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => None,
        }
    }

    /// Returns when the rollout fails if no further replica becomes available.
    pub fn progress_due(&self, progress_deadline: Millis) -> Timestamp {
        self.progressed_at + progress_deadline
    }
}

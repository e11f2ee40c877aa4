//! Restores from off-site backups, and their phases. `store/src/apply/restores.rs` makes all transitions.

use crate::{BackupFailure, BackupSubject, CopyId, NodeId, TimeOfDay, Timestamp};

/// A restore that has not succeeded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestore {
    /// A random number.
    pub id: u64,
    pub backup: String,
    /// The subject in that backup.
    pub source: BackupSubject,
    /// The node that the user has chosen.
    pub node: Option<NodeId>,
    pub cause: RestoreCause,
    pub failure: Option<BackupFailure>,
    /// See [`crate::DataTimes`].
    pub data_time: Option<Timestamp>,
    /// The node that has all the data, while the restore waits for those of other members.
    pub fetched_on: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreCause {
    /// The restore ends with its first failure, so that it cannot replace data at an unexpected time.
    Request,
    /// The restore is repeated until it succeeds.
    LostHost,
    /// Like `LostHost`, and the whole namespace waits until it succeeds or is cancelled.
    LostCluster,
    /// Like `Request`, but replicas wait, and the node gives up the present data first.
    InPlace,
    /// The cluster has ordered it after `recoverAfter`. It is repeated until it succeeds, or the lost node returns.
    Unattended,
}

/// ```text
///  ordered ─▶ Fetching ◀──────────┐ its node is lost
///               │ │ └─▶ Fetched ──┴─▶ (used, with the others of its group or project)
///               │ └─▶ (used)
///               ├─▶ Retrying ─▶ as Fetching      if the cause demands a repetition
///               └─▶ Ended                        otherwise, and from any phase if it is cancelled
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePhase<'a> {
    Fetching,
    /// An attempt has failed, and the next one is due or running.
    Retrying(&'a BackupFailure),
    /// This node has all the data.
    Fetched(NodeId),
    /// The record only tells users of the failure, and lets a repeated request continue with the fetched data.
    Ended(&'a BackupFailure),
}

impl PendingRestore {
    /// Whether a failed attempt is followed by another one.
    pub fn is_repeated(&self) -> bool {
        match self.cause {
            RestoreCause::LostHost | RestoreCause::LostCluster | RestoreCause::Unattended => true,
            RestoreCause::Request | RestoreCause::InPlace => false,
        }
    }

    pub fn phase(&self) -> RestorePhase<'_> {
        match (&self.failure, self.fetched_on) {
            (Some(failure), _) if !self.is_repeated() => RestorePhase::Ended(failure),
            (_, Some(node)) => RestorePhase::Fetched(node),
            (Some(failure), None) => RestorePhase::Retrying(failure),
            (None, None) => RestorePhase::Fetching,
        }
    }

    pub fn is_active(&self) -> bool {
        !matches!(self.phase(), RestorePhase::Ended(_))
    }

    /// Whether the restore has ended so long ago that no node keeps what it has fetched.
    pub fn is_past(&self, now: TimeOfDay) -> bool {
        matches!(self.phase(), RestorePhase::Ended(failure) if now.0.since(failure.at.0) >= crate::Volume::KEPT_FOR)
    }

    /// Returns the id of a restore that writes this copy on its node.
    pub fn id_for(copy: crate::VolumeCopy) -> u64 {
        copy.id.0 ^ copy.node.0
    }

    /// Returns the copy that a node writes. Each attempt on that node continues the last one.
    pub fn copy_on(&self, node: NodeId) -> CopyId {
        CopyId(self.id ^ node.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_restore_is_past_after_a_day_unless_it_is_repeated() {
        let failure =
            Some(BackupFailure { reason: "no space".to_owned(), at: TimeOfDay(Timestamp(5)), count: 1 });
        let failed = PendingRestore {
            id: 1,
            backup: "ab".to_owned(),
            source: BackupSubject::State,
            node: None,
            cause: RestoreCause::Request,
            failure,
            data_time: None,
            fetched_on: None,
        };
        let next_day = Timestamp(5) + crate::Volume::KEPT_FOR;
        assert!(failed.is_past(TimeOfDay(next_day)) && !failed.is_past(TimeOfDay(Timestamp(next_day.0 - 1))));
        assert!(!PendingRestore { cause: RestoreCause::LostHost, ..failed }.is_past(TimeOfDay(next_day)));
    }
}

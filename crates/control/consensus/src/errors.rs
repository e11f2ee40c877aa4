//! Errors that a member returns to its caller.

use crate::{Index, MemberId, Term};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    #[error(
        "the log belongs to member {recovered}, not to member {configured}; check which data directory is used"
    )]
    OtherMember { configured: MemberId, recovered: MemberId },
    #[error("the log on disk does not match its snapshot: {0}")]
    Inconsistent(String),
    #[error("the configuration of this member is invalid: {0}")]
    Config(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The proposal is lost if an entry of another term is committed at `index`.
    pub term: Term,
    pub index: Index,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this member is not the leader{}", leader_hint(*leader))]
    NotLeader { leader: Option<MemberId> },
    #[error("too many proposals are uncommitted; try again later")]
    Overloaded,
    #[error("leadership is being transferred; try again at the new leader")]
    Transferring,
    #[error("the command has {bytes} bytes; at most {max} are allowed")]
    TooLarge { bytes: u64, max: u64 },
    #[error("a command cannot be empty")]
    Empty,
    #[error("another membership change is in progress; try again when it is complete")]
    ChangePending,
    #[error("the membership change is not possible: {0}")]
    Impossible(String),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// raft-rs would silently drop the request.
    #[error("no leader is ready to serve reads yet{}", leader_hint(*leader))]
    NotReady { leader: Option<MemberId> },
}

fn leader_hint(leader: Option<MemberId>) -> String {
    leader.map(|id| format!("; the leader is member {id}")).unwrap_or_default()
}

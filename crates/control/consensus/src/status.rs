//! The status of a member.

use crate::{Index, MemberId, Membership, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower { leader: Option<MemberId> },
    Candidate,
    Leader,
}

/// A time in which the disk completes no write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stall {
    pub ticks: u32,
    pub has_ended_leadership: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: MemberId,
    pub role: Role,
    pub term: Term,
    /// The leader that this member knows, possibly itself.
    pub leader: Option<MemberId>,
    pub last_index: Index,
    /// The last durable index on this member.
    pub persisted: Index,
    pub committed: Index,
    pub applied: Index,
    pub snapshot_index: Index,
    /// Whether a peer needs a newer snapshot than the last one. Take one soon, regardless of the size of the log.
    pub snapshot_wanted: bool,
    /// The membership at the applied index.
    pub membership: Membership,
}

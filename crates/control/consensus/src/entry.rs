//! Log entries, as stored and as committed.

use bytes::Bytes;

use crate::{Index, Membership, Term};

/// One entry of the log, which may be uncommitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: Index,
    pub term: Term,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader, with which it commits the entries of its predecessors.
    Empty,
    Command(Bytes),
    /// A membership change in raft-rs's own encoding.
    Membership(Bytes),
}

impl Payload {
    pub fn len(&self) -> usize {
        match self {
            Payload::Empty => 0,
            Payload::Command(data) | Payload::Membership(data) => data.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A committed entry. Every member applies the same entry at this index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub index: Index,
    pub term: Term,
    pub entry: CommittedEntry,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommittedEntry {
    Empty,
    Command(Bytes),
    /// The membership that takes effect with this entry.
    Membership(Membership),
}

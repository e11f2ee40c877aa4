//! The durable state with which a member starts.

use bytes::Bytes;

use crate::{Entry, Index, MemberId, Membership, Term};

/// The contents of the log and the newest snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub id: MemberId,
    pub hard_state: HardState,
    /// The state up to `snapshot.meta.index`. `entries` continues after it without a gap.
    pub snapshot: Option<Snapshot>,
    pub entries: Vec<Entry>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    /// The member that this one voted for in `term`; 0 for none.
    pub vote: MemberId,
    /// A lower bound of the commit index.
    pub commit: Index,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub meta: SnapshotMeta,
    /// The applied state in the caller's encoding. Empty for the state before the first command.
    pub data: Bytes,
}

/// The position of a snapshot in the log, and the membership there. All three values must be taken at the same time, or
/// members diverge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    pub index: Index,
    pub term: Term,
    pub membership: Membership,
}

impl Recovered {
    /// Returns the state of a new cluster with one voter.
    pub fn bootstrap(id: MemberId) -> Recovered {
        Recovered::bootstrap_with(id, Membership::single(id))
    }

    /// Returns the state of a new cluster whose members all start with the same membership.
    ///
    /// The cluster starts with an empty snapshot at index 1 instead of an empty log. Members that join later have an
    /// empty log, so they always receive the membership with a snapshot.
    pub fn bootstrap_with(id: MemberId, membership: Membership) -> Recovered {
        let meta = SnapshotMeta { index: 1, term: 1, membership };
        Recovered {
            id,
            hard_state: HardState { term: 1, vote: 0, commit: 1 },
            snapshot: Some(Snapshot { meta, data: Bytes::new() }),
            entries: Vec::new(),
        }
    }

    /// Returns the empty state of a member that joins a running cluster. It waits for the leader's snapshot.
    pub fn joining(id: MemberId) -> Recovered {
        Recovered { id, hard_state: HardState::default(), snapshot: None, entries: Vec::new() }
    }

    /// The last position in the log: that of the last entry, or of the snapshot if there is none.
    pub fn last(&self) -> (Index, Term) {
        match (self.entries.last(), &self.snapshot) {
            (Some(entry), _) => (entry.index, entry.term),
            (None, Some(snapshot)) => (snapshot.meta.index, snapshot.meta.term),
            (None, None) => (0, 0),
        }
    }
}

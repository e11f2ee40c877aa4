//! The outputs that a member returns to its caller.

use crate::{Committed, Entry, HardState, Index, PeerMessage, Role, Snapshot};

/// Tasks for the caller. Each part may be empty, but not all of them.
///
/// The parts are independent: messages can be sent immediately, and the write can happen on another thread while the
/// next `Ready` is fetched. Only `install` and `committed` must be applied in the order in which they were returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// Messages that can be sent immediately, in this order. Messages may be lost.
    pub messages: Vec<PeerMessage>,
    /// A write to make durable. Process writes in the order of their numbers, then call `Consensus::persisted`. Several
    /// writes can be synced together (group commit).
    pub persist: Option<Persist>,
    /// A snapshot that replaces the whole state. Apply it before `committed`, then call `Consensus::applied`.
    pub install: Option<Snapshot>,
    /// Entries to apply in order. Call `Consensus::applied` afterwards.
    pub committed: Vec<Committed>,
    /// Linearizable reads, which can be answered when `index` is applied.
    pub reads: Vec<Read>,
    /// The new role, if it changed.
    pub role: Option<Role>,
}

/// An atomic write: after a crash, either all of it or nothing exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    pub number: u64,
    /// A snapshot that replaces the whole log. It must be durable before the entries and the hard state.
    pub snapshot: Option<Snapshot>,
    /// Entries to append. The first one replaces all entries in the log from its index on.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// The value that was passed to `Consensus::read_index`.
    pub context: u64,
    pub index: Index,
}

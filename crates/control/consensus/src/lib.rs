//! Raft consensus: raft-rs driven as a pure state machine, and the on-disk formats of log and snapshots.
//!
//! [`Consensus`] takes ticks, messages and proposals, and returns a [`Ready`] with messages to send, data to persist
//! and entries to apply. It does no I/O, has no threads, reads no clock and uses no random numbers. Equal inputs give
//! equal outputs, so that a simulator can run it.
//!
//! Invariants:
//! - Messages that depend on a write are returned only after [`Consensus::persisted`] has confirmed the write, so the
//!   caller cannot send them too early.
//! - Snapshots and committed entries are returned for applying only when they are durable on this member.
//! - The protobuf types of raft-rs are private to this crate; peers exchange opaque bytes.
//!
//! Start reading at [`Consensus::ready`]; then [`format`](mod@format) for the files.

mod config;
mod convert;
mod entry;
mod errors;
pub mod format;
mod logging;
mod membership;
mod message;
mod node;
mod outputs;
mod ready;
mod recovered;
mod status;
mod storage;

pub use config::Config;
pub use entry::{Committed, CommittedEntry, Entry, Payload};
pub use errors::{ProposeError, Proposed, ReadError, StartError};
pub use membership::{MemberChange, Membership};
pub use message::{Delivery, PeerMessage, PeerMessageKind, StepError};
pub use node::Consensus;
pub use ready::{Persist, Read, Ready};
pub use recovered::{HardState, Recovered, Snapshot, SnapshotMeta};
pub use status::{Role, Stall, Status};

/// The id of a member, which is never reused. Each data directory gets a new random id: a member that lost its disk
/// must not return with its old id, because the others rely on what it has acknowledged.
pub type MemberId = u64;
/// A position in the log. The first entry of a new cluster has index 2.
pub type Index = u64;
/// A Raft term, in which there is at most one leader.
pub type Term = u64;

//! The copies of a volume: their kinds, and the roles that they pass through.
//!
//! ```text
//!                     first replica
//!                           │ 1
//!   Incoming ──── 2 ──►  Current ◄──── 6 ──── Kept, Deleted, Unknown
//!     ▲    │              │   │
//!   3 │    │ 8          4 │   │ 5
//!     │    │              ▼   ▼
//! Restoring│           Kept   Deleted
//!   ▲ │ 7  │              │   │
//!   │ ▼    ▼            9 ▼   ▼ 9
//! Abandoned ─── 9 ─────► Unwanted ── 10 ──► (gone)
//! ```
//!
//! | | cause | owner |
//! |---|---|---|
//! | 1 | a replica is placed, or writes for the first time; a member is emptied | the scheduler; the store |
//! | 2 | the copy is complete, and the writers of the current one have ended. A snapshot becomes `Kept` | the planner |
//! | 3 | the backup is fetched. Without users, the copy becomes `Current` at once | the planner |
//! | 4 | another copy becomes `Current` | the store |
//! | 5 | `wharf down --volumes`, or the end of a preview | a user |
//! | 6 | `wharf volume adopt` | a user |
//! | 7 | the restore fails. Its repetition continues with the same copy | the planner; a user |
//! | 8 | the transfer fails or is cancelled | the planner; a user |
//! | 9 | a day has passed. A filling disk ends that day early, except for `Kept` | the planner |
//! | 10 | the directory is deleted | the node |
//!
//! `wharf volume rm --now` leads to `Unwanted` at once. The role is not stored: `store::State::role_of` derives it.

use std::collections::BTreeMap;

use crate::{CopyId, GroupMembership, NodeId, Timestamp};

/// The upper half of the id of a copy that is a host folder. Unlike a field of the state, it survives the restore of an
/// older cluster backup, because nodes report it.
const HOST_FOLDER: u64 = 0x686f_7374;

/// A directory on a node with the data of a volume. A copy never moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeCopy {
    pub id: CopyId,
    pub node: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyKind {
    /// A directory that wharf creates and deletes.
    Directory,
    /// A link to a folder of the host, whose files wharf never moves or deletes.
    HostFolder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRole {
    /// A transfer fills it, or waits until replicas can change to it.
    Incoming,
    /// A node fills it from a backup.
    Restoring,
    /// Its restore has ended without success.
    Abandoned,
    /// Replicas use it.
    Current,
    /// An earlier copy or a snapshot.
    Kept,
    /// The last copy of a deleted volume. A new volume of that name ignores it.
    Deleted,
    /// Its node has to delete it.
    Unwanted,
    /// A node has it, and the state does not mention it.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptCopy {
    pub copy: VolumeCopy,
    /// The time at which the copy is removed.
    pub until: Timestamp,
    pub membership: Option<GroupMembership>,
    /// The time of day of the backup by which the cluster itself has replaced this copy. Only users remove such a copy.
    pub newer_than: Option<Timestamp>,
    /// Whether it receives an archive from a user. Only a restore that fails leaves it until its time.
    pub is_upload: bool,
}

impl KeptCopy {
    pub fn new(copy: VolumeCopy, until: Timestamp) -> KeptCopy {
        KeptCopy { copy, until, membership: None, newer_than: None, is_upload: false }
    }
}

/// The ages of the data in the copies of a volume, by the cluster's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataTimes {
    /// The time up to which each copy has the work of all scripts. A current copy without one has missed nothing.
    pub copies: BTreeMap<CopyId, Timestamp>,
    /// The last change to older data. The current copy also has the work of the scripts after it.
    pub rewound_at: Timestamp,
}

impl CopyId {
    pub fn new(kind: CopyKind, random: u64) -> CopyId {
        match kind {
            CopyKind::Directory => CopyId(random),
            CopyKind::HostFolder => CopyId(HOST_FOLDER << 32 | random >> 32),
        }
    }

    pub fn kind(self) -> CopyKind {
        if self.0 >> 32 == HOST_FOLDER { CopyKind::HostFolder } else { CopyKind::Directory }
    }

    pub fn is_host_folder(self) -> bool {
        self.kind() == CopyKind::HostFolder
    }
}

//! Errors for damaged files, with instructions for their repair.

use crate::{Index, MemberId, Term};

/// Damage that must not be repaired automatically, because acknowledged data may be lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{file} is damaged at byte {offset}: {damage}. Nothing was changed. Repair: in a cluster, stop this server, move \
     its data directory away and let it join again from its peers; a single server has to be restored from a backup"
)]
pub struct Corruption {
    /// The name of the file in the log's directory.
    pub file: String,
    /// The offset in the file, in bytes.
    pub offset: u64,
    pub damage: Damage,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("it is not part of a wharf log")]
    NotOurs,
    #[error(
        "it has format version {found}, this server reads up to {known}: it was written by a newer version"
    )]
    NewerVersion { found: u32, known: u32 },
    #[error("the header's checksum is wrong")]
    Header,
    #[error("it has {found} bytes but was created with {expected}")]
    Length { found: u64, expected: u64 },
    #[error("it contains segment {found} but is named as segment {expected}")]
    Swapped { found: u64, expected: u64 },
    #[error("it belongs to member {found}, the other files belong to member {expected}")]
    OtherMember { found: MemberId, expected: MemberId },
    #[error("the checksum of a sector that was written whole is wrong")]
    Checksum,
    #[error("write group {missing} is incomplete, but the later group {found} exists")]
    LostGroup { missing: u64, found: u64 },
    #[error("write group {missing} is incomplete, but the next segment has data")]
    Unfinished { missing: u64 },
    #[error("there is data after the end of the segment")]
    AfterSeal,
    #[error("segment {missing} is missing")]
    MissingSegment { missing: u64 },
    #[error("there is a snapshot but no log")]
    MissingLog,
    #[error("it begins after index {begins_after}, but {}", snapshot_words(*snapshot))]
    MissingSnapshot { begins_after: Index, snapshot: Option<Index> },
    #[error("it does not match the log: expected {expected}, found {found}")]
    Discontinuous { found: super::Position, expected: super::Position },
    #[error("entry {index} follows {last}: entries are missing")]
    Gap { index: Index, last: Index },
    #[error("entry {index} replaces a committed one (committed up to {commit})")]
    ReplacesCommitted { index: Index, commit: Index },
    #[error(
        "entry {index} has term {term}, lower than the entry before it or higher than the member's own term"
    )]
    Term { index: Index, term: Term },
    #[error("it contains an invalid record ({0})")]
    Record(&'static str),
    #[error("the snapshot's checksum is wrong")]
    SnapshotChecksum,
    #[error("it cannot be decrypted: {0}")]
    Encrypted(String),
    #[error("write group {group} is not encrypted, unlike the rest of the segment")]
    NotEncrypted { group: u64 },
}

fn snapshot_words(snapshot: Option<Index>) -> String {
    match snapshot {
        None => "the snapshot of the entries before it is missing".to_owned(),
        Some(index) => format!("the newest snapshot only reaches to index {index}"),
    }
}

impl Corruption {
    pub(crate) fn new(file: impl Into<String>, offset: u64, damage: Damage) -> Corruption {
        Corruption { file: file.into(), offset, damage }
    }
}

//! The on-disk format of the Raft log and its snapshots. Pure: it converts between bytes and values; the server
//! accesses the files.
//!
//! The log is a sequence of **segments**, which are files of a fixed length that are initially filled with zeros. A
//! segment is an array of 512-byte **sectors**, each with its own checksum; the first sector is the header. Everything
//! that is written between two syncs is one **group**: consecutive sectors that contain **records**. Sectors are
//! written once and in order. The next group is written only after the previous one is durable.
//!
//! # Torn write or damage
//!
//! A crash can leave any sectors of the *last* group unwritten. Disks write a sector completely or not at all, so a
//! sector is either written or still zero. This distinguishes torn writes from damage, and no acknowledged data is ever
//! discarded on a guess. If the expected group is incomplete, recovery examines all later sectors of the segment:
//!
//! | sector | meaning |
//! |---|---|
//! | zero | never written |
//! | the last byte (the marker) is zero | partly written, in case a disk does not write sectors atomically |
//! | valid, part of the expected group | written |
//! | valid, part of another group | **damage**: a later group proves that this one was durable and acknowledged |
//! | marker present, wrong checksum | **damage**: bits changed after the sector was completely written |
//!
//! If there is no damage, the incomplete group was a torn write. It was never acknowledged, so it is discarded and
//! reported. Any flipped bit in a written sector is therefore an error, even in the last group. One fault cannot be
//! detected: a disk that acknowledges a sync and then loses the whole end of the last group. This looks like a crash
//! just before the sync.
//!
//! A segment with a successor ends with a **seal**, which is durable before anything is written to the successor. This
//! reveals a missing last segment. Sector checksums include the member, segment and position, so that a sector or
//! segment at the wrong place is invalid.
//!
//! The contents of groups and snapshots can be encrypted (see `encrypted`), independently of all this.
//!
//! Start reading at [`recover`]; then `sector` for the byte layout.

mod corruption;
mod encrypted;
mod group;
mod record;
mod recover;
mod replay;
mod scan;
mod sector;
mod segment;
mod snapshot;

pub use corruption::{Corruption, Damage};
pub use encrypted::{CiphertextLocation, DataKey, Decrypt, NoKeys};
pub use group::GroupBuilder;
pub use recover::{Recovery, SegmentFile, Torn, UnwrittenSeal, recover};
pub use sector::SECTOR_BYTES;
pub use segment::{HEADER_BYTES, Position, SegmentHeader, segment_name, segment_number};
pub use snapshot::{
    SnapshotFile, decode_snapshot, encode_snapshot_header, snapshot_index, snapshot_is_encrypted,
    snapshot_name,
};

/// The newest version of both formats. Servers read all older versions and refuse newer ones.
pub const FORMAT_VERSION: u32 = ENCRYPTED_VERSION;
/// The version of files without encryption. It is still written, so that earlier versions of wharf can read these
/// files.
const PLAIN_VERSION: u32 = 1;
/// The version of files whose header names a data key, with which groups and snapshots are encrypted.
const ENCRYPTED_VERSION: u32 = 2;

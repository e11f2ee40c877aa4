//! Snapshot files, which consist of a header and the encoded state.
//!
//! | bytes | content |
//! |---|---|
//! | 0..8 | magic `wharfsnp` |
//! | 8..12 | format version |
//! | 12..44 | member, index, term and length of the data, each u64 |
//! | next | only in version 2: the id of the key that encrypts the data, u64 |
//! | next | voters, learners, outgoing voters, next learners: a count u32 and that many u64 each; auto-leave u8 |
//! | next | CRC-32 of the data as stored, CRC-32 of everything above |
//! | next | the data, possibly encrypted |
//!
//! A snapshot file gets its final name only when it is complete and durable. Partly written ones do not exist, so every
//! fault is damage.

use bytes::Bytes;

use super::{
    ENCRYPTED_VERSION, FORMAT_VERSION, PLAIN_VERSION,
    corruption::{Corruption, Damage},
    encrypted::{CiphertextLocation, DataKey, Decrypt, key_number, key_of_number},
    record::{number, take},
    segment::hex_number,
};
use crate::{Index, MemberId, Membership, Snapshot, SnapshotMeta};

const MAGIC: [u8; 8] = *b"wharfsnp";
const SUFFIX: &str = ".snapshot";

pub fn snapshot_name(index: Index) -> String {
    format!("{index:016x}{SUFFIX}")
}

/// The inverse of [`snapshot_name`]. Returns `None` for other files.
pub fn snapshot_index(name: &str) -> Option<Index> {
    hex_number(name, SUFFIX)
}

/// Encodes the header of a snapshot file. `data`, encrypted with the given key if any, must follow it.
pub fn encode_snapshot_header(
    member: MemberId,
    meta: &SnapshotMeta,
    encrypted_with: Option<DataKey>,
    data: &[u8],
) -> Vec<u8> {
    let SnapshotMeta { index, term, membership } = meta;
    let mut out = MAGIC.to_vec();
    let version = if encrypted_with.is_some() { ENCRYPTED_VERSION } else { PLAIN_VERSION };
    out.extend_from_slice(&version.to_le_bytes());
    for number in [member, *index, *term, data.len() as u64] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    if encrypted_with.is_some() {
        out.extend_from_slice(&key_number(encrypted_with).to_le_bytes());
    }
    for ids in
        [&membership.voters, &membership.learners, &membership.voters_outgoing, &membership.learners_next]
    {
        out.extend_from_slice(&(ids.len() as u32).to_le_bytes());
        ids.iter().for_each(|id| out.extend_from_slice(&id.to_le_bytes()));
    }
    out.push(u8::from(membership.auto_leave));
    out.extend_from_slice(&crc32fast::hash(data).to_le_bytes());
    out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
    out
}

/// The contents of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    pub member: MemberId,
    pub encrypted_with: Option<DataKey>,
    /// The snapshot with decrypted data.
    pub snapshot: Snapshot,
}

/// Decodes the snapshot file with the name of index `expected`, and checks that it is complete.
pub fn decode_snapshot(
    expected: Index,
    file: &Bytes,
    keys: &dyn Decrypt,
) -> Result<SnapshotFile, Corruption> {
    let damaged = |damage| Corruption::new(snapshot_name(expected), 0, damage);
    let mut rest: &[u8] = file;
    if take(&mut rest) != Some(MAGIC) {
        return Err(damaged(Damage::NotOurs));
    }
    let version = take(&mut rest).map(u32::from_le_bytes).ok_or(damaged(Damage::Header))?;
    if version > FORMAT_VERSION {
        return Err(damaged(Damage::NewerVersion { found: version, known: FORMAT_VERSION }));
    }
    let header = read_header(version, &mut rest, file).ok_or(damaged(Damage::Header))?;
    if header.meta.index != expected {
        return Err(damaged(Damage::Swapped { found: header.meta.index, expected }));
    }
    let data_at = file.len() - rest.len();
    if rest.len() as u64 != header.data_bytes {
        let (found, expected) = (file.len() as u64, data_at as u64 + header.data_bytes);
        return Err(damaged(Damage::Length { found, expected }));
    }
    if crc32fast::hash(rest) != header.data_crc {
        return Err(Corruption::new(snapshot_name(expected), data_at as u64, Damage::SnapshotChecksum));
    }
    let data = match header.encrypted_with {
        None => file.slice(data_at..),
        Some(key) => {
            let at = CiphertextLocation::Snapshot { member: header.member, index: expected };
            let refused =
                |why| Corruption::new(snapshot_name(expected), data_at as u64, Damage::Encrypted(why));
            keys.decrypt(key, at, rest).map_err(refused)?.into()
        }
    };
    let Header { member, meta, encrypted_with, .. } = header;
    Ok(SnapshotFile { member, encrypted_with, snapshot: Snapshot { meta, data } })
}

/// Whether the header of a snapshot file declares its data as encrypted.
pub fn snapshot_is_encrypted(mut file: &[u8]) -> bool {
    take(&mut file) == Some(MAGIC) && take(&mut file) == Some(ENCRYPTED_VERSION.to_le_bytes())
}

struct Header {
    member: MemberId,
    meta: SnapshotMeta,
    data_bytes: u64,
    encrypted_with: Option<DataKey>,
    data_crc: u32,
}

/// Returns `None` if the header is truncated or its checksum is wrong.
fn read_header(version: u32, rest: &mut &[u8], file: &[u8]) -> Option<Header> {
    let (member, index, term, data_bytes) = (number(rest)?, number(rest)?, number(rest)?, number(rest)?);
    let encrypted_with = match version {
        PLAIN_VERSION => None,
        _ => Some(key_of_number(number(rest)?)?),
    };
    let membership = Membership {
        voters: ids(rest)?,
        learners: ids(rest)?,
        voters_outgoing: ids(rest)?,
        learners_next: ids(rest)?,
        auto_leave: take::<1>(rest)? != [0],
    };
    let data_crc = u32::from_le_bytes(take(rest)?);
    let checked = &file[..file.len() - rest.len()];
    let header_crc = u32::from_le_bytes(take(rest)?);
    let header = Header {
        member,
        meta: SnapshotMeta { index, term, membership },
        data_bytes,
        encrypted_with,
        data_crc,
    };
    (crc32fast::hash(checked) == header_crc).then_some(header)
}

fn ids(rest: &mut &[u8]) -> Option<Vec<MemberId>> {
    let count = u32::from_le_bytes(take(rest)?) as usize;
    // No `with_capacity`: the checksum of the count has not been verified yet.
    (0..count).map(|_| number(rest)).collect()
}

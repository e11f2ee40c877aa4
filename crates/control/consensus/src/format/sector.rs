//! Sectors, the units that a disk writes atomically: 512 bytes with their own checksum.
//!
//! | bytes | content |
//! |---|---|
//! | 0..496 | payload, padded with zeros |
//! | 496..504 | number of the group, little-endian |
//! | 504..506 | length of the payload |
//! | 506 | flags: 1 for the first, 2 for the last sector of a group |
//! | 507..511 | CRC-32 of member, segment and sector number, then bytes 0..507 |
//! | 511 | the marker 0x5a |
//!
//! The marker has four bits set, so that no single flipped bit makes a written sector look partly written.

use crate::MemberId;

pub const SECTOR_BYTES: usize = 512;
pub(crate) const PAYLOAD_BYTES: usize = 496;
const GROUP: std::ops::Range<usize> = 496..504;
const USED: std::ops::Range<usize> = 504..506;
const FLAGS: usize = 506;
const CHECKED_BYTES: usize = 507;
const CRC: std::ops::Range<usize> = 507..511;
const MARKER_AT: usize = 511;
const MARKER: u8 = 0x5a;

const FIRST: u8 = 1;
const LAST: u8 = 2;

/// The address of a sector. It is part of the checksum, so the sector is valid nowhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SectorAddress {
    pub(crate) member: MemberId,
    pub(crate) segment: u64,
    pub(crate) sector: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sector<'a> {
    /// All zero.
    Blank,
    /// Not all zero, but the marker is.
    Partial,
    Damaged,
    Valid {
        group: u64,
        first: bool,
        last: bool,
        payload: &'a [u8],
    },
}

/// Appends the sectors of one group. `address` is the address of the first.
pub(crate) fn write(out: &mut Vec<u8>, address: SectorAddress, group: u64, payload: &[u8]) {
    let count = payload.len().div_ceil(PAYLOAD_BYTES).max(1);
    for number in 0..count {
        let part = &payload[number * PAYLOAD_BYTES..payload.len().min((number + 1) * PAYLOAD_BYTES)];
        let mut sector = [0; SECTOR_BYTES];
        sector[..part.len()].copy_from_slice(part);
        sector[GROUP].copy_from_slice(&group.to_le_bytes());
        sector[USED].copy_from_slice(&(part.len() as u16).to_le_bytes());
        sector[FLAGS] = if number == 0 { FIRST } else { 0 } | if number == count - 1 { LAST } else { 0 };
        let address = SectorAddress { sector: address.sector + number as u64, ..address };
        let checksum = checksum(address, &sector);
        sector[CRC].copy_from_slice(&checksum.to_le_bytes());
        sector[MARKER_AT] = MARKER;
        out.extend_from_slice(&sector);
    }
}

/// Reads one sector. Any other length is damage.
pub(crate) fn read(bytes: &[u8], address: SectorAddress) -> Sector<'_> {
    let Ok(sector) = <&[u8; SECTOR_BYTES]>::try_from(bytes) else { return Sector::Damaged };
    if sector[MARKER_AT] == 0 {
        return if sector.iter().all(|&byte| byte == 0) { Sector::Blank } else { Sector::Partial };
    }
    let used = usize::from(u16::from_le_bytes([sector[USED.start], sector[USED.start + 1]]));
    let whole = sector[MARKER_AT] == MARKER && sector[CRC] == checksum(address, sector).to_le_bytes();
    if !whole || used > PAYLOAD_BYTES {
        return Sector::Damaged;
    }
    let mut group = [0; 8];
    group.copy_from_slice(&sector[GROUP]);
    Sector::Valid {
        group: u64::from_le_bytes(group),
        first: sector[FLAGS] & FIRST != 0,
        last: sector[FLAGS] & LAST != 0,
        payload: &sector[..used],
    }
}

fn checksum(address: SectorAddress, sector: &[u8; SECTOR_BYTES]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&address.member.to_le_bytes());
    crc.update(&address.segment.to_le_bytes());
    crc.update(&address.sector.to_le_bytes());
    crc.update(&sector[..CHECKED_BYTES]);
    crc.finalize()
}

pub(crate) const fn sectors_for(payload_bytes: usize) -> usize {
    let sectors = payload_bytes.div_ceil(PAYLOAD_BYTES);
    if sectors == 0 { 1 } else { sectors }
}

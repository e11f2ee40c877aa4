//! Encoding of one write group.

use super::{
    Position, SegmentHeader, record,
    sector::{self, SECTOR_BYTES, sectors_for},
};
use crate::{Entry, HardState};

/// Collects the records that must become durable together, and encodes them as sectors.
///
/// The encoded bytes depend on their position in the log. Call [`GroupBuilder::length_bytes`] to choose the position,
/// then [`GroupBuilder::encode`].
#[derive(Clone, Debug, Default)]
pub struct GroupBuilder {
    payload: Vec<u8>,
}

impl GroupBuilder {
    pub fn hard_state(&mut self, hard_state: HardState) {
        record::write_hard_state(&mut self.payload, hard_state);
    }

    /// Adds an entry. It replaces all entries in the log from its index on.
    pub fn entry(&mut self, entry: &Entry) {
        self.payload.reserve(record::entry_bytes(entry));
        record::write_entry(&mut self.payload, entry);
    }

    /// Restarts the log after `position`. A snapshot up to there must already be durable.
    pub fn restart(&mut self, position: Position) {
        record::write_restart(&mut self.payload, position);
    }

    /// Ends the segment. This must be its last group, and the next segment must be durable.
    pub fn seal(&mut self, next: u64) {
        record::write_seal(&mut self.payload, next);
    }

    pub fn is_empty(&self) -> bool {
        self.payload.is_empty()
    }

    /// Returns the group with encrypted records, for a segment whose header names the key.
    pub fn encrypted<E>(
        &self,
        encrypt: impl FnOnce(&[u8], &mut Vec<u8>) -> Result<(), E>,
    ) -> Result<GroupBuilder, E> {
        let mut payload = Vec::new();
        record::begin_encrypted(&mut payload);
        encrypt(&self.payload, &mut payload)?;
        Ok(GroupBuilder { payload })
    }

    /// The size of the result of [`GroupBuilder::encrypted`] in a segment, if encryption adds `overhead_bytes`.
    pub fn encrypted_length_bytes(&self, overhead_bytes: usize) -> u64 {
        (sectors_for(1 + self.payload.len() + overhead_bytes) * SECTOR_BYTES) as u64
    }

    /// The size of the group in a segment.
    pub fn length_bytes(&self) -> u64 {
        (sectors_for(self.payload.len()) * SECTOR_BYTES) as u64
    }

    /// Encodes the group for `offset` in the segment with this header.
    pub fn encode(&self, header: &SegmentHeader, offset: u64, group: u64) -> Vec<u8> {
        assert!(offset.is_multiple_of(SECTOR_BYTES as u64), "groups start at a sector, not at byte {offset}");
        let mut bytes = Vec::with_capacity(self.length_bytes() as usize);
        sector::write(&mut bytes, header.address(offset / SECTOR_BYTES as u64), group, &self.payload);
        bytes
    }
}

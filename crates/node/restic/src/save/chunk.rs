//! One chunk of a file as it was last read: blobs of the repository, and the staged blocks that differ from them.
//!
//! A database changes a few pages in nearly every chunk within seconds, so whole chunks would need too much room.

use rustic_core::Id;

use super::cut::Cut;
use super::staging::Staging;
use crate::access::CHUNK_BYTES;
use crate::error::Error;

const BLOCK_BYTES: usize = CHUNK_BYTES / Blocks::BITS as usize;
const PAGE_BYTES: usize = 4096;

/// A set of the blocks of a chunk, with one bit for each.
type Blocks = u32;
/// The beginning of a block's BLAKE3 hash, which is faster than the SHA-256 of blobs.
type Fingerprint = [u8; 16];

#[derive(Default)]
pub(super) struct Chunk {
    pub(super) length: usize,
    pub(super) cut: Cut,
    /// The blobs with the blocks that are not staged. Without any, those are zeros.
    pub(super) base: Vec<Id>,
    /// Empty for settled files, which rarely change.
    pub(super) fingerprints: Vec<Fingerprint>,
    staged: Blocks,
    slot: Option<u64>,
}

pub(super) fn fingerprints(data: &[u8]) -> Vec<Fingerprint> {
    let hashes = data.chunks(BLOCK_BYTES).map(blake3::hash);
    hashes.map(|hash| std::array::from_fn(|at| hash.as_bytes()[at])).collect()
}

impl Chunk {
    pub(super) fn unread(cut: Cut) -> Chunk {
        Chunk { cut, ..Chunk::default() }
    }

    /// Replaces the content by that of some blobs.
    pub(super) fn set_stored(&mut self, base: Vec<Id>, length: usize, fingerprints: Vec<Fingerprint>) {
        *self = Chunk { length, base, fingerprints, ..Chunk::unread(self.cut) };
    }

    pub(super) fn is_staged(&self) -> bool {
        self.staged != 0
    }

    fn differences(&self, fingerprints: &[Fingerprint]) -> Blocks {
        let differs = |number: &usize| self.fingerprints.get(*number) != fingerprints.get(*number);
        (0..fingerprints.len()).filter(differs).map(|number| 1 << number).sum()
    }

    /// Returns the further room that staging this content takes.
    pub(super) fn growth(&self, data: &[u8], fingerprints: &[Fingerprint]) -> u64 {
        let blocks = (self.differences(fingerprints) & !self.staged).count_ones() as usize;
        (blocks * BLOCK_BYTES).min(data.len().next_multiple_of(PAGE_BYTES)) as u64
    }

    /// Takes new content, and stages the blocks in which it differs.
    pub(super) fn stage(
        &mut self,
        data: &[u8],
        fingerprints: Vec<Fingerprint>,
        staging: &Staging,
    ) -> Result<(), Error> {
        staging.take(self.growth(data, &fingerprints))?;
        // A chunk that has only become shorter stages a block too, so that it does not count as its base.
        let changed = self.differences(&fingerprints).max(1);
        let slot = *self.slot.get_or_insert_with(|| staging.new_slot());
        for (number, block) in data.chunks(BLOCK_BYTES).enumerate() {
            if changed & (1 << number) != 0 {
                staging.write(block, slot + (number * BLOCK_BYTES) as u64)?;
            }
        }
        self.staged |= changed;
        self.length = data.len();
        self.fingerprints = fingerprints;
        Ok(())
    }

    /// Lays the staged blocks over `data`, and returns the content; `None` if one of the other blocks is wrong.
    pub(super) fn assemble(&self, mut data: Vec<u8>, staging: &Staging) -> Result<Option<Vec<u8>>, Error> {
        data.resize(self.length, 0);
        let Some(slot) = self.slot else { return Ok(Some(data)) };
        for (number, block) in data.chunks_mut(BLOCK_BYTES).enumerate() {
            if self.staged & (1 << number) != 0 {
                staging.read(block, slot + (number * BLOCK_BYTES) as u64)?;
            }
        }
        Ok((fingerprints(&data) == self.fingerprints).then_some(data))
    }
}

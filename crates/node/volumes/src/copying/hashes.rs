//! Caches the hashes of the target's blocks from one pass to the next.
//!
//! A database changes a few blocks of the same large files in every pass. With these hashes, the last pass reads such
//! files only on the source, which halves the time for which the service is stopped or frozen.

use std::fs::File;
use std::io;
use std::ops::Range;

use parking_lot::Mutex;
use volume_archive::blocks::{self, BLOCK_BYTES, BlockHash};

/// The known hashes of the whole blocks of one file, by the number of the block.
#[derive(Debug, Default)]
pub(super) struct Hashes(Mutex<Vec<Option<BlockHash>>>);

impl Hashes {
    /// Returns the hashes of a range that begins at a block. Only unknown blocks are read.
    pub(super) fn get(&self, file: &File, range: Range<u64>) -> io::Result<Vec<BlockHash>> {
        let first = number(range.start);
        let known = |index| self.0.lock().get(first + index).copied().flatten();
        let known: Vec<_> = (0..blocks::blocks(range.clone()).count()).map(known).collect();
        let (mut hashes, mut start) = (Vec::with_capacity(known.len()), range.start);
        for run in known.chunk_by(|one, next| one.is_some() == next.is_some()) {
            let end = (start + run.len() as u64 * BLOCK_BYTES).min(range.end);
            match run[0] {
                Some(_) => hashes.extend(run.iter().flatten()),
                None => hashes.extend(blocks::hashes(file, start..end)?),
            }
            start = end;
        }
        let (whole, mut blocks) = (first..number(range.end), self.0.lock());
        if blocks.len() < whole.end {
            blocks.resize(whole.end, None);
        }
        blocks[whole].iter_mut().zip(&hashes).for_each(|(block, hash)| *block = Some(*hash));
        Ok(hashes)
    }

    /// Forgets the blocks that overlap a range.
    pub(super) fn forget(&self, range: Range<u64>) {
        let end = range.end.div_ceil(BLOCK_BYTES) as usize;
        self.0.lock().iter_mut().take(end).skip(number(range.start)).for_each(|block| *block = None);
    }

    /// Forgets the blocks that do not lie within this size.
    pub(super) fn truncate(&self, bytes: u64) {
        self.0.lock().truncate(number(bytes));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

fn number(offset: u64) -> usize {
    (offset / BLOCK_BYTES) as usize
}

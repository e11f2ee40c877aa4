//! Blocks of files: their hashes, and the ranges that are not holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use rustix::fs::SeekFrom;
use rustix::io::Errno;

/// The size of a block, except for the last one of a file. Databases write pages of 4 to 16 KiB in place: smaller
/// blocks save bytes after scattered writes, but cost more hashes.
pub const BLOCK_BYTES: u64 = 128 << 10;

/// The BLAKE3 hash of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockHash(pub [u8; 32]);

/// The size of a buffer for a block.
pub(crate) const BUFFER_BYTES: usize = BLOCK_BYTES as usize;
static ZEROS: [u8; BUFFER_BYTES] = [0; BUFFER_BYTES];

impl BlockHash {
    pub fn of(block: &[u8]) -> BlockHash {
        BlockHash(*blake3::hash(block).as_bytes())
    }

    /// Returns the hash of a hole of at most one block.
    pub fn of_hole(length: usize) -> BlockHash {
        static WHOLE: OnceLock<BlockHash> = OnceLock::new();
        let whole = || BlockHash::of(&ZEROS);
        if length == ZEROS.len() { *WHOLE.get_or_init(whole) } else { BlockHash::of(&ZEROS[..length]) }
    }
}

/// Returns a buffer for each block of a range. Small files get a small one, because clearing it takes time.
pub fn buffer(range: &Range<u64>) -> Vec<u8> {
    vec![0; range.end.saturating_sub(range.start).min(BLOCK_BYTES) as usize]
}

/// Splits a range into blocks.
pub fn blocks(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(BUFFER_BYTES).map(move |start| start..(start + BLOCK_BYTES).min(end))
}

/// Returns the parts of a range that are not holes, ascending.
pub fn data_ranges(file: &File, range: Range<u64>) -> Result<Vec<Range<u64>>, Errno> {
    let mut found = Vec::new();
    let mut at = range.start;
    while at < range.end {
        let start = match rustix::fs::seek(file, SeekFrom::Data(at)) {
            Ok(start) if start < range.end => start,
            // The rest is a hole, or after the end of the file.
            Ok(_) | Err(Errno::NXIO) => break,
            Err(errno) => return Err(errno),
        };
        at = match rustix::fs::seek(file, SeekFrom::Hole(start)) {
            Ok(end) => end.min(range.end),
            // The file was truncated meanwhile.
            Err(Errno::NXIO) => break,
            Err(errno) => return Err(errno),
        };
        if start < at {
            found.push(start..at);
        }
    }
    Ok(found)
}

/// Returns the parts of `ranges` that lie inside `block`. Blocks and ranges are visited in ascending order, so ranges
/// that end before the block are removed from `ranges`.
pub fn inside(ranges: &mut &[Range<u64>], block: &Range<u64>) -> Vec<Range<u64>> {
    while let Some((first, rest)) = ranges.split_first()
        && first.end <= block.start
    {
        *ranges = rest;
    }
    let overlapping = ranges.iter().take_while(|range| range.start < block.end);
    overlapping.map(|range| range.start.max(block.start)..range.end.min(block.end)).collect()
}

/// Fills a buffer from a file. Bytes after the end of the file are zeros.
pub fn read_block(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer[done..].fill(0);
    Ok(())
}

/// Returns the hashes of a range. Holes are not read.
pub fn hashes(file: &File, range: Range<u64>) -> io::Result<Vec<BlockHash>> {
    let ranges = data_ranges(file, range.clone())?;
    let mut ranges = ranges.as_slice();
    let mut buffer = buffer(&range);
    let hash = |block: Range<u64>| {
        let buffer = &mut buffer[..(block.end - block.start) as usize];
        if inside(&mut ranges, &block).is_empty() {
            return Ok(BlockHash::of_hole(buffer.len()));
        }
        read_block(file, buffer, block.start)?;
        Ok(BlockHash::of(buffer))
    };
    blocks(range).map(hash).collect()
}

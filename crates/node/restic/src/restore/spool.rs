//! Fetches the small blocks of rewritten files ahead of a restore, in the order of their packs.
//!
//! Each backup leaves a few blocks of each part of such a file in a pack of its own. In the order of the file, a restore would
//! send a request for nearly each block. The blocks wait encrypted, in a file without a name beside the target.

use std::collections::HashMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use rustic_core::{DataId, FileType};
use rustix::fs::{Mode, OFlags};
use volumes::{Source as _, Space, in_parallel};

use super::{Needed, Stored, are_close, has_blob};
use crate::access::CHUNK_BYTES;
use crate::error::Error;

pub(super) struct Spool {
    file: File,
    places: HashMap<DataId, Range<u64>>,
}

impl Spool {
    /// Returns `None` if there are no such blocks, or no room for them beside the restored files.
    pub(super) fn fill(stored: &Stored<'_>, directory: &Path) -> Result<Option<Spool>, Error> {
        let blocks = lacking_blocks(stored)?;
        let (mut places, mut bytes) = (HashMap::new(), 0);
        for block in &blocks {
            let start = bytes;
            bytes += block.in_pack.len() as u64;
            places.insert(block.id, start..bytes);
        }
        let restored_bytes: u64 = stored.entries.lock().iter().map(|entry| entry.allocated_bytes).sum();
        if bytes == 0 || Space::around(directory)?.room()? < bytes + restored_bytes {
            return Ok(None);
        }
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let Ok(file) = rustix::fs::open(directory.join(".."), flags, Mode::RUSR).map(File::from) else {
            return Ok(None);
        };
        let progress = &stored.repository.objects().progress;
        progress.expect(bytes + stored.entries.lock().iter().map(|entry| entry.version.size).sum::<u64>());
        in_parallel(blocks.chunk_by(are_close), |blocks| {
            let (first, last) = (&blocks[0], &blocks[blocks.len() - 1]);
            let range = first.in_pack.start..last.in_pack.end;
            let fetched = stored.repository.backend.fetch(FileType::Pack, &first.pack, Some(range))?;
            for block in blocks {
                let start = (block.in_pack.start - first.in_pack.start) as usize;
                // The missing end of a truncated pack stays zeros, which the restore takes for damage.
                let content = fetched.get(start..start + block.in_pack.len()).unwrap_or_default();
                let failed = |error| {
                    Error::Files(format!(
                        "cannot keep fetched blocks beside {}: {error}",
                        directory.display()
                    ))
                };
                file.write_all_at(content, places[&block.id].start).map_err(failed)?;
                progress.advance(content.len() as u64);
            }
            Ok::<_, Error>(())
        })?;
        Ok(Some(Spool { file, places }))
    }

    /// Returns a blob as its pack has it.
    pub(super) fn get(&self, id: DataId) -> Option<Bytes> {
        let place = self.places.get(&id)?;
        let mut content = vec![0; (place.end - place.start) as usize];
        self.file.read_exact_at(&mut content, place.start).ok().map(|()| content.into())
    }
}

/// Returns each small block once that the target lacks, in the order of the packs.
fn lacking_blocks(stored: &Stored<'_>) -> Result<Vec<Needed>, Error> {
    let mut blocks = Vec::new();
    for (path, blobs) in &stored.contents {
        // The last blob of any file is small.
        let small =
            blobs.iter().rev().skip(1).filter(|(range, _)| range.end - range.start < CHUNK_BYTES as u64);
        let mut small = small.peekable();
        let present = small.peek().and_then(|_| stored.target.file(path).ok()?);
        for (in_file, id) in
            small.filter(|(range, id)| !present.as_ref().is_some_and(|file| has_blob(file, range, *id)))
        {
            blocks.push(stored.needed(*id, 0, in_file.clone())?);
        }
    }
    blocks.sort_by_key(|block| (block.pack, block.in_pack.start));
    blocks.dedup_by_key(|block| block.id);
    Ok(blocks)
}

//! Appends groups to the active segment, starts a new segment when it is full, and removes segments that a snapshot
//! covers.

use std::{collections::VecDeque, fmt};

use consensus::{
    HardState, Index, MemberId, Persist,
    format::{
        CiphertextLocation, GroupBuilder, HEADER_BYTES, Position, SECTOR_BYTES, SegmentHeader, segment_name,
        snapshot_index, snapshot_name,
    },
};

use super::{
    Disk, DiskFile, HostDisk, LogEncryption, LogError, SavedSnapshot, SnapshotWriter,
    encryption::{Encrypt, OVERHEAD_BYTES},
};

/// Bounds for the length of a segment, in bytes.
///
/// Each segment is twice as long as the previous one, within these bounds. Only a larger group makes a longer segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSizes {
    pub smallest_bytes: u64,
    pub largest_bytes: u64,
}

impl Default for SegmentSizes {
    fn default() -> SegmentSizes {
        SegmentSizes { smallest_bytes: 256 << 10, largest_bytes: 16 << 20 }
    }
}

impl SegmentSizes {
    /// The length of a new segment: `wanted_bytes` within the bounds, and always enough for the header, a group of
    /// `room_bytes` and the seal.
    pub(super) fn length(&self, wanted_bytes: u64, room_bytes: u64) -> u64 {
        let needed = HEADER_BYTES as u64 + room_bytes + SEAL_BYTES;
        wanted_bytes.clamp(self.smallest_bytes, self.largest_bytes).max(needed)
    }
}

/// The open log, for one writer at a time. [`super::LogWriter`] shares it between threads.
pub struct Log<D: Disk = HostDisk> {
    pub(super) disk: D,
    pub(super) sizes: SegmentSizes,
    pub(super) encryption: Option<LogEncryption>,
    pub(super) member: MemberId,
    /// All segments, oldest first; the last is the active one.
    pub(super) segments: VecDeque<SegmentHeader>,
    pub(super) file: D::File,
    /// The offset of the next group in the active segment, in bytes.
    pub(super) end_offset: u64,
    pub(super) next_group: u64,
    /// The last written hard state. The header of the next segment repeats it.
    pub(super) hard_state: HardState,
    pub(super) last: Position,
    pub(super) poisoned: bool,
}

impl<D: Disk> Log<D> {
    /// Makes the whole batch durable, or none of it.
    ///
    /// Costs one pwrite(2) and one fdatasync(2), and more only when a segment is full or a snapshot is installed. After
    /// [`LogError::Full`] the caller may retry; after any other error the log refuses all writes.
    pub fn append(&mut self, batch: &[Persist]) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        let result = self.try_append(batch);
        self.poisoned = matches!(result, Err(LogError::Fatal { .. }));
        result
    }

    fn try_append(&mut self, batch: &[Persist]) -> Result<(), LogError> {
        // The group restarts the log after the snapshot, so the snapshot must be durable first.
        for snapshot in batch.iter().filter_map(|persist| persist.snapshot.as_ref()) {
            self.snapshots().write(snapshot)?;
        }
        let mut group = GroupBuilder::default();
        let (mut hard_state, mut last) = (self.hard_state, self.last);
        for persist in batch {
            if let Some(snapshot) = &persist.snapshot {
                last = Position { index: snapshot.meta.index, term: snapshot.meta.term };
                group.restart(last);
            }
            for entry in &persist.entries {
                last = Position { index: entry.index, term: entry.term };
                group.entry(entry);
            }
            if let Some(new) = persist.hard_state {
                hard_state = new;
                group.hard_state(new);
            }
        }
        self.write_group(&group)?;
        (self.hard_state, self.last) = (hard_state, last);
        match batch.iter().rev().find_map(|persist| persist.snapshot.as_ref()) {
            Some(installed) => self.remove_covered(installed.meta.index),
            None => Ok(()),
        }
    }

    /// Returns whether the active segment has room for a group of about `bytes` bytes.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let sectors = (bytes + OVERHEAD_BYTES).div_ceil(SECTOR_BYTES) as u64 + 1;
        self.end_offset + sectors * SECTOR_BYTES as u64 + SEAL_BYTES <= self.active().length_bytes
    }

    /// Removes the segments that the saved snapshot covers.
    pub fn compact(&mut self, saved: &SavedSnapshot) -> Result<(), LogError> {
        if self.poisoned {
            return Err(LogError::Poisoned);
        }
        let result = self.remove_covered(saved.index());
        self.poisoned = matches!(result, Err(LogError::Fatal { .. }));
        result
    }

    /// Returns a writer of snapshots, which works on any thread.
    pub fn snapshots(&self) -> SnapshotWriter<D> {
        SnapshotWriter::new(self.disk.clone(), self.encryption.clone(), self.member)
    }

    pub(super) fn write_group(&mut self, group: &GroupBuilder) -> Result<(), LogError> {
        if group.is_empty() {
            return Ok(());
        }
        let encrypt = self.encryption.as_ref().map(LogEncryption::encrypt);
        let length_bytes = match &encrypt {
            None => group.length_bytes(),
            Some(_) => group.encrypted_length_bytes(OVERHEAD_BYTES),
        };
        let is_full = self.end_offset + length_bytes + SEAL_BYTES > self.active().length_bytes;
        let other_key = self.active().encrypted_with != encrypt.as_ref().map(Encrypt::key);
        if is_full || other_key {
            self.begin_segment(length_bytes, encrypt.as_ref())?;
        }
        let name = segment_name(self.active().segment);
        let encrypted = encrypt.map(|encrypt| self.encrypt(&encrypt, group));
        let encrypted = encrypted.transpose().map_err(|e| LogError::fatal(&name, "encrypted", e))?;
        let bytes =
            encrypted.as_ref().unwrap_or(group).encode(self.active(), self.end_offset, self.next_group);
        self.file.write_at(&bytes, self.end_offset).map_err(|e| LogError::fatal(&name, "written", e))?;
        self.file.sync().map_err(|e| LogError::fatal(&name, "synced", e))?;
        self.end_offset += bytes.len() as u64;
        self.next_group += 1;
        Ok(())
    }

    fn encrypt(&self, encrypt: &Encrypt, group: &GroupBuilder) -> std::io::Result<GroupBuilder> {
        let at = CiphertextLocation::Group { member: self.member, group: self.next_group };
        group.encrypted(|plain, out| encrypt.encrypt(at, plain, out)).map_err(std::io::Error::other)
    }

    /// Starts the next segment. The new file is durable before the seal that names it, and the seal before the first
    /// group in the new file.
    fn begin_segment(&mut self, room_bytes: u64, encrypt: Option<&Encrypt>) -> Result<(), LogError> {
        let active = *self.active();
        let header = SegmentHeader {
            segment: active.segment + 1,
            length_bytes: self.sizes.length(active.length_bytes * 2, room_bytes),
            // The seal has a group number of its own.
            first_group: self.next_group + 1,
            hard_state: self.hard_state,
            before: self.last,
            member: self.member,
            encrypted_with: encrypt.map(Encrypt::key),
        };
        let file = create_segment(&self.disk, &header)?;
        let mut seal = GroupBuilder::default();
        seal.seal(header.segment);
        let name = segment_name(active.segment);
        let bytes = seal.encode(&active, self.end_offset, self.next_group);
        self.file.write_at(&bytes, self.end_offset).map_err(|e| LogError::fatal(&name, "sealed", e))?;
        self.file.sync().map_err(|e| LogError::fatal(&name, "synced", e))?;
        self.file = file;
        self.next_group = header.first_group;
        self.end_offset = HEADER_BYTES as u64;
        self.segments.push_back(header);
        Ok(())
    }

    /// Removes the segments that a snapshot at `index` covers, and older snapshots.
    ///
    /// A file that cannot be removed does no harm; the next start tries again.
    pub(super) fn remove_covered(&mut self, index: Index) -> Result<(), LogError> {
        while self.segments.get(1).is_some_and(|next| next.before.index <= index) {
            let Some(oldest) = self.segments.pop_front() else { break };
            self.remove(&segment_name(oldest.segment));
            // Synced one by one: a crash must not keep an older segment and lose a newer one.
            self.disk.sync_names().map_err(|e| LogError::fatal("the log's directory", "synced", e))?;
        }
        let names = self.disk.list().unwrap_or_default();
        let snapshots: Vec<Index> = names.iter().filter_map(|name| snapshot_index(name)).collect();
        let newest = snapshots.iter().max().copied().unwrap_or_default();
        snapshots.iter().filter(|&&old| old < newest).for_each(|&old| self.remove(&snapshot_name(old)));
        Ok(())
    }

    fn remove(&self, name: &str) {
        if let Err(error) = self.disk.remove(name) {
            tracing::warn!(%error, file = name, "an obsolete file of the log cannot be removed");
        }
    }

    pub(super) fn active(&self) -> &SegmentHeader {
        &self.segments[self.segments.len() - 1]
    }
}

const SEAL_BYTES: u64 = SECTOR_BYTES as u64;

/// Creates a zero-filled segment and makes it durable under its name.
pub(super) fn create_segment<D: Disk>(disk: &D, header: &SegmentHeader) -> Result<D::File, LogError> {
    let name = segment_name(header.segment);
    let draft = format!("{name}.tmp");
    let made = fill_segment(disk, &draft, header)
        .and_then(|file| disk.rename(&draft, &name).map(|()| file))
        .map_err(|error| {
            // The draft takes up space that is missing. If it cannot be removed now, the next start removes it.
            let _ = disk.remove(&draft);
            LogError::of_new_file(&name, "created", error)
        })?;
    disk.sync_names().map_err(|e| LogError::fatal("the log's directory", "synced", e))?;
    Ok(made)
}

fn fill_segment<D: Disk>(disk: &D, name: &str, header: &SegmentHeader) -> std::io::Result<D::File> {
    let mut file = disk.create(name)?;
    // The zeros are written, not only allocated: the first sync of an allocated, unwritten block costs a journal
    // commit.
    let zeros = vec![0; (1 << 20).min(header.length_bytes as usize)];
    let mut offset = 0;
    while offset < header.length_bytes {
        let length = (zeros.len() as u64).min(header.length_bytes - offset);
        file.write_at(&zeros[..length as usize], offset)?;
        offset += length;
    }
    file.write_at(&header.encode(), 0)?;
    file.sync()?;
    Ok(file)
}

impl<D: Disk> fmt::Debug for Log<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("member", &self.member)
            .field("segments", &self.segments)
            .field("end_offset", &self.end_offset)
            .field("last", &self.last)
            .field("poisoned", &self.poisoned)
            .finish_non_exhaustive()
    }
}

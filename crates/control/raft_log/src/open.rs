//! Opens the log: recovers the state from disk, and prepares the log for the next group.

use std::{collections::BTreeSet, path::Path};

use consensus::{
    Recovered,
    format::{
        DataKey, Decrypt, GroupBuilder, HEADER_BYTES, NoKeys, Position, Recovery, SegmentFile, SegmentHeader,
        SnapshotFile, Torn, decode_snapshot, recover, segment_name, segment_number, snapshot_index,
        snapshot_is_encrypted, snapshot_name,
    },
};

use super::{
    Disk, DiskFile, HostDisk, Log, LogEncryption, LogError, OpenError, SnapshotWriter,
    append::{SegmentSizes, create_segment},
};

const CREATING: &str = "creating";

#[derive(Debug)]
pub struct Opened<D: Disk = HostDisk> {
    pub log: Log<D>,
    pub recovered: Recovered,
    pub report: Report,
}

/// The result of recovery, for the server's log messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Whether a new log was created.
    pub created: bool,
    /// The unacknowledged end of the last write before a crash, which was cut off.
    pub torn: Option<Torn>,
    pub segments: usize,
    pub entries: usize,
    /// The data keys that the files on disk need.
    pub keys: BTreeSet<DataKey>,
}

impl Log<HostDisk> {
    /// Opens the unencrypted log in `dir`, or creates one that begins with `new()`.
    pub fn open(dir: &Path, new: impl FnOnce() -> Recovered) -> Result<Opened, OpenError> {
        Log::open_on(HostDisk::open(dir)?, SegmentSizes::default(), None, new)
    }
}

impl<D: Disk> Log<D> {
    /// Opens the log on `disk`, or creates one that begins with `new()`.
    ///
    /// With `encryption`, all new writes are encrypted; existing data may or may not be.
    pub fn open_on(
        disk: D,
        sizes: SegmentSizes,
        encryption: Option<LogEncryption>,
        new: impl FnOnce() -> Recovered,
    ) -> Result<Opened<D>, OpenError> {
        let names = Names::list(&disk)?;
        if names.creating || (names.segments.is_empty() && names.snapshots.is_empty()) {
            return create(disk, sizes, encryption, &names, new());
        }
        open_existing(disk, sizes, encryption, &names)
    }
}

struct Names {
    segments: Vec<u64>,
    snapshots: Vec<u64>,
    drafts: Vec<String>,
    creating: bool,
}

impl Names {
    fn list<D: Disk>(disk: &D) -> Result<Names, OpenError> {
        let mut names = disk.list().map_err(OpenError::io("the directory", "listed"))?;
        names.sort();
        Ok(Names {
            segments: names.iter().filter_map(|name| segment_number(name)).collect(),
            snapshots: names.iter().filter_map(|name| snapshot_index(name)).collect(),
            creating: names.iter().any(|name| name == CREATING),
            drafts: names.into_iter().filter(|name| is_draft(name)).collect(),
        })
    }
}

/// Returns whether the directory holds a log that has been in use.
pub fn is_there<D: Disk>(disk: &D) -> Result<bool, OpenError> {
    let Names { segments, snapshots, creating, .. } = Names::list(disk)?;
    let has_files = !segments.is_empty() || !snapshots.is_empty();
    Ok(has_files && !creating)
}

/// Returns whether any file in the log's directory is encrypted. Damaged files are ignored here; opening reports them.
pub fn is_encrypted<D: Disk>(disk: &D) -> Result<bool, OpenError> {
    let Names { segments, snapshots, .. } = Names::list(disk)?;
    let read = |name: String| disk.read(&name).map_err(OpenError::io(&name, "read"));
    for segment in segments {
        let bytes = read(segment_name(segment))?;
        if SegmentHeader::decode(segment, &bytes).is_ok_and(|header| header.encrypted_with.is_some()) {
            return Ok(true);
        }
    }
    for index in snapshots {
        if snapshot_is_encrypted(&read(snapshot_name(index))?) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_draft(name: &str) -> bool {
    let of = |name: &str| segment_number(name).is_some() || snapshot_index(name).is_some();
    name.strip_suffix(".tmp").is_some_and(of)
}

/// Creates a new log. While the file `creating` exists, the log is unused, and everything else in it may be removed.
fn create<D: Disk>(
    disk: D,
    sizes: SegmentSizes,
    encryption: Option<LogEncryption>,
    names: &Names,
    recovered: Recovered,
) -> Result<Opened<D>, OpenError> {
    assert!(recovered.entries.is_empty(), "a new log begins without entries");
    let io = |action| OpenError::io(CREATING, action);
    let sync = || disk.sync_names().map_err(OpenError::io("the directory", "synced"));
    disk.create(CREATING).map_err(io("created"))?;
    sync()?;
    let segments = names.segments.iter().map(|&segment| segment_name(segment));
    let snapshots = names.snapshots.iter().map(|&index| snapshot_name(index));
    for name in segments.chain(snapshots).chain(names.drafts.iter().cloned()) {
        disk.remove(&name).map_err(OpenError::io(&name, "removed"))?;
    }
    if let Some(snapshot) = &recovered.snapshot {
        SnapshotWriter::new(disk.clone(), encryption.clone(), recovered.id).write(snapshot)?;
    }
    let (index, term) = recovered.last();
    let encrypted_with = encryption.as_ref().map(|encryption| encryption.encrypt().key());
    let header = SegmentHeader {
        member: recovered.id,
        segment: 1,
        length_bytes: sizes.length(0, 0),
        first_group: 1,
        hard_state: recovered.hard_state,
        before: Position { index, term },
        encrypted_with,
    };
    let file = create_segment(&disk, &header)?;
    disk.remove(CREATING).map_err(io("removed"))?;
    sync()?;
    let log = Log {
        member: recovered.id,
        segments: [header].into(),
        file,
        end_offset: HEADER_BYTES as u64,
        next_group: 1,
        hard_state: recovered.hard_state,
        last: header.before,
        poisoned: false,
        disk,
        sizes,
        encryption,
    };
    let keys = encrypted_with.into_iter().collect();
    let report = Report { created: true, torn: None, segments: 1, entries: 0, keys };
    Ok(Opened { log, recovered, report })
}

fn open_existing<D: Disk>(
    disk: D,
    sizes: SegmentSizes,
    encryption: Option<LogEncryption>,
    names: &Names,
) -> Result<Opened<D>, OpenError> {
    let keys: &dyn Decrypt = encryption.as_ref().map_or(&NoKeys, |encryption| encryption);
    let snapshot = read_snapshot(&disk, names, keys)?;
    let snapshot_key = snapshot.as_ref().and_then(|file| file.encrypted_with);
    let snapshot = snapshot.map(|file| (file.member, file.snapshot));
    let mut files = Vec::new();
    for &segment in &names.segments {
        let name = segment_name(segment);
        files.push((segment, disk.read(&name).map_err(OpenError::io(&name, "read"))?));
    }
    let segments: Vec<SegmentFile<'_>> =
        files.iter().map(|(segment, bytes)| SegmentFile { segment: *segment, bytes }).collect();
    let recovery = recover(snapshot, &segments, keys)?;
    // Files are changed only now, after all of them were found valid.
    for draft in &names.drafts {
        disk.remove(draft).map_err(OpenError::io(draft, "removed"))?;
    }
    let last_bytes = segments.last().map_or(&[][..], |file| file.bytes);
    let file = repair(&disk, &recovery, last_bytes)?;
    let mut opened = ready_log(disk, sizes, encryption, recovery, file)?;
    opened.report.keys.extend(snapshot_key);
    Ok(opened)
}

fn read_snapshot<D: Disk>(
    disk: &D,
    names: &Names,
    keys: &dyn Decrypt,
) -> Result<Option<SnapshotFile>, OpenError> {
    let Some(&newest) = names.snapshots.iter().max() else { return Ok(None) };
    let name = snapshot_name(newest);
    let file = disk.read(&name).map_err(OpenError::io(&name, "read"))?;
    Ok(Some(decode_snapshot(newest, &file.into(), keys)?))
}

/// Makes the recovered data durable, and cuts a torn tail.
///
/// The data may have come from the page cache alone: a killed process leaves unsynced writes there, and a failed sync
/// leaves pages that count as clean. That affects only the last group, because each earlier group was synced before the
/// next was written. So the last group is written again.
fn repair<D: Disk>(disk: &D, recovery: &Recovery, last_bytes: &[u8]) -> Result<D::File, LogError> {
    disk.sync_names().map_err(|e| LogError::fatal("the log's directory", "synced", e))?;
    if let Some(seal) = &recovery.seal {
        let name = segment_name(seal.segment);
        let mut file = disk.open(&name).map_err(|e| LogError::fatal(&name, "opened", e))?;
        file.write_at(&seal.bytes, seal.offset)
            .and_then(|()| file.sync())
            .map_err(|e| LogError::fatal(&name, "sealed", e))?;
    }
    let name = recovery.headers.last().map(|header| segment_name(header.segment)).unwrap_or_default();
    let mut file = disk.open(&name).map_err(|e| LogError::fatal(&name, "opened", e))?;
    let write = |file: &mut D::File| {
        if let Some(offset) = recovery.last_group_offset {
            file.write_at(&last_bytes[offset as usize..recovery.end_offset as usize], offset)?;
        }
        if let Some(torn) = &recovery.torn {
            file.write_at(&vec![0; torn.bytes as usize], torn.offset)?;
        }
        file.sync()
    };
    write(&mut file).map_err(|e| LogError::fatal(&name, "repaired", e))?;
    Ok(file)
}

fn ready_log<D: Disk>(
    disk: D,
    sizes: SegmentSizes,
    encryption: Option<LogEncryption>,
    recovery: Recovery,
    file: D::File,
) -> Result<Opened<D>, OpenError> {
    let recovered = recovery.recovered;
    let (index, term) = recovered.last();
    let mut log = Log {
        disk,
        sizes,
        encryption,
        member: recovered.id,
        segments: recovery.headers.into(),
        file,
        end_offset: recovery.end_offset,
        next_group: recovery.next_group,
        hard_state: recovery.logged_hard_state,
        last: Position { index, term },
        poisoned: false,
    };
    if let Some(position) = recovery.restart {
        let mut group = GroupBuilder::default();
        group.restart(position);
        group.hard_state(recovered.hard_state);
        log.write_group(&group)?;
        log.hard_state = recovered.hard_state;
    }
    log.remove_covered(recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.index))?;
    let (segments, entries) = (log.segments.len(), recovered.entries.len());
    let keys = log.segments.iter().filter_map(|segment| segment.encrypted_with).collect();
    let report = Report { created: false, torn: recovery.torn, segments, entries, keys };
    Ok(Opened { log, recovered, report })
}

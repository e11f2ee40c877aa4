//! Damage to each byte or bit of a real log's files. The log opens with all acknowledged entries, or it is refused with
//! file and offset, and no file is changed.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use consensus::{
    Entry, Recovered,
    format::{Corruption, SECTOR_BYTES, segment_name, snapshot_name},
};
use tempfile::TempDir;

use super::{encryption, entry, persist, snapshot};
use crate::{HostDisk, Log, OpenError, Opened, SegmentSizes};

const SEGMENT_BYTES: u64 = 6 * SECTOR_BYTES as u64;

/// A directory in memory: the tests write each file thousands of times and need no durability.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").expect("a directory in memory")
}

fn open(dir: &Path) -> Result<Opened, OpenError> {
    let sizes = SegmentSizes { smallest_bytes: SEGMENT_BYTES, largest_bytes: SEGMENT_BYTES };
    Log::open_on(HostDisk::open(dir)?, sizes, encryption(), || Recovered::bootstrap(1))
}

/// A log between two writes: its directory, the content of its files, and the expected entries.
struct Files {
    dir: TempDir,
    files: BTreeMap<String, Vec<u8>>,
    entries: Vec<Entry>,
}

impl Files {
    /// Creates a log with a snapshot at index 4 and at least two segments with later entries.
    fn new() -> Files {
        let dir = directory();
        let mut log = open(dir.path()).expect("a new log").log;
        let entries: Vec<Entry> = (2..=10).map(|index| entry(index, 1, 300)).collect();
        for entry in &entries {
            log.append(&[persist(entry.index, vec![entry.clone()])]).expect("an append");
        }
        let saved = log.snapshots().write(&snapshot(4, 1)).expect("a snapshot");
        log.compact(&saved).expect("a compaction");
        drop(log);
        let files = read_all(dir.path());
        let segments = files.keys().filter(|name| name.ends_with(".wal")).count();
        assert!(segments >= 3, "too small a story: {segments} segments");
        let entries = entries.into_iter().filter(|entry| entry.index > 4).collect();
        Files { dir, files, entries }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn segments(&self) -> Vec<String> {
        self.files.keys().filter(|name| name.ends_with(".wal")).cloned().collect()
    }

    fn last_segment(&self) -> String {
        self.segments().pop().expect("a segment")
    }

    /// The length of the written part of a file.
    fn written(&self, name: &str) -> usize {
        let bytes = &self.files[name];
        let last = bytes.iter().rposition(|byte| *byte != 0).expect("an empty file");
        if name.ends_with(".wal") { (last + 1).next_multiple_of(SECTOR_BYTES) } else { bytes.len() }
    }

    /// Restores all files.
    fn restore(&self) {
        for name in read_all(self.dir.path()).keys().filter(|name| !self.files.contains_key(*name)) {
            fs::remove_file(self.path(name)).expect("a file too many");
        }
        for (name, bytes) in &self.files {
            fs::write(self.path(name), bytes).expect("a file");
        }
    }

    fn refused(&self, what: &str) -> Corruption {
        let before = read_all(self.dir.path());
        let corruption = self.corruption(what);
        assert_eq!(read_all(self.dir.path()), before, "{what}: something was changed");
        let words = corruption.to_string();
        for part in [corruption.file.as_str(), &format!("byte {}", corruption.offset), "Repair: "] {
            assert!(words.contains(part), "{what}: {part:?} is not in {words}");
        }
        corruption
    }

    fn corruption(&self, what: &str) -> Corruption {
        let error = open(self.dir.path()).map(drop).expect_err(what);
        let OpenError::Corrupt(corruption) = error else { panic!("{what}: {error:?}") };
        corruption
    }

    /// Opens the log twice: all entries are there, and a torn tail is reported only once. Returns whether it was.
    fn opens(&self, what: &str) -> bool {
        let opened = open(self.dir.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(opened.recovered.entries, self.entries, "{what}");
        let torn = opened.report.torn.is_some();
        drop(opened);
        let again = open(self.dir.path()).unwrap_or_else(|error| panic!("{what}, again: {error}"));
        assert_eq!(
            (again.recovered.entries, again.report.torn),
            (self.entries.clone(), None),
            "{what}, again"
        );
        torn
    }
}

fn read_all(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let names = fs::read_dir(dir).expect("the directory").map(|entry| entry.expect("an entry").file_name());
    let names = names.map(|name| name.into_string().expect("a name")).filter(|name| name != "lock");
    names.map(|name| (name.clone(), fs::read(dir.join(name)).expect("a file"))).collect()
}

#[test]
fn a_last_write_torn_at_any_byte_loses_nothing_acknowledged() {
    let files = Files::new();
    let name = files.last_segment();
    let acknowledged = files.files[&name].clone();
    let end = files.written(&name);
    let mut log = open(files.dir.path()).expect("the log").log;
    log.append(&[persist(11, vec![entry(11, 1, 700)])]).expect("an append");
    drop(log);
    let whole = fs::read(files.path(&name)).expect("the segment");
    assert_ne!(whole, acknowledged, "the write went to another segment");
    let last = whole.iter().rposition(|byte| *byte != 0).expect("something is written");
    for cut in end..=last {
        let mut bytes = whole.clone();
        bytes[cut..].fill(0);
        let differs = bytes != acknowledged;
        fs::write(files.path(&name), &bytes).expect("the segment");
        assert_eq!(files.opens(&format!("cut at {cut}")), differs, "cut at {cut}");
    }
}

#[test]
fn refuses_truncated_files() {
    let files = Files::new();
    for (name, bytes) in &files.files {
        for length in 0..bytes.len() {
            fs::write(files.path(name), &bytes[..length]).expect("the file");
            assert_eq!(&files.refused(&format!("{name} with {length} bytes")).file, name);
        }
        files.restore();
    }
}

#[test]
fn refuses_every_flipped_bit_in_written_data_by_file_and_offset() {
    let files = Files::new();
    for (name, bytes) in &files.files {
        for bit in 0..files.written(name) * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(files.path(name), &flipped).expect("the file");
            let what = format!("bit {bit} of {name}");
            // The check that no file changed reads all files, which is slow: once per byte.
            let refused = if bit % 8 == bit / 8 % 8 { files.refused(&what) } else { files.corruption(&what) };
            assert_eq!(&refused.file, name, "bit {bit}");
            assert!(refused.offset as usize <= bit / 8, "bit {bit}: {refused}");
        }
        files.restore();
    }
}

#[test]
fn cuts_and_reports_flipped_bits_in_unwritten_space() {
    let files = Files::new();
    let name = files.last_segment();
    let bytes = &files.files[&name];
    // The last byte of a sector marks it as written. The test above covers flipped marks.
    let marks = |at: &usize| (at + 1).is_multiple_of(SECTOR_BYTES);
    for at in (files.written(&name)..bytes.len()).filter(|at| !marks(at)) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        fs::write(files.path(&name), &flipped).expect("the file");
        assert!(files.opens(&format!("byte {at}")), "byte {at} was cut without a report");
    }
}

#[test]
fn refuses_missing_swapped_and_copied_files() {
    let files = Files::new();
    for name in files.files.keys() {
        fs::remove_file(files.path(name)).expect("the file");
        files.refused(&format!("{name} is missing"));
        files.restore();
    }
    let segments = files.segments();
    for (at, one) in segments.iter().enumerate() {
        for other in &segments[at + 1..] {
            fs::write(files.path(one), &files.files[other]).expect("the file");
            files.refused(&format!("{other} also under the name of {one}"));
            fs::write(files.path(other), &files.files[one]).expect("the file");
            files.refused(&format!("{one} and {other} are swapped"));
            files.restore();
        }
    }
    fs::rename(files.path(&snapshot_name(4)), files.path(&snapshot_name(5))).expect("the snapshot");
    assert_eq!(files.refused("a snapshot under another name").file, snapshot_name(5));
    files.restore();
    let first = segments.first().expect("a segment");
    fs::copy(files.path(first), files.path(&segment_name(99))).expect("a copy");
    files.refused("a segment too many");
    files.restore();
    assert!(!files.opens("nothing is damaged"));
}

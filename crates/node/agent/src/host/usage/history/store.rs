//! The files of the history. Blocking.
//!
//! Each file, a *period*, has the records that ended within ten minutes. New records are appended to `NUMBER.fine`. After
//! an hour, `NUMBER.coarse` replaces that file, and after a day, one `NUMBER.hourly` replaces those of an hour. It is
//! deleted after 30 days. Nothing is synced, so a power failure can lose the last records. While the disk is nearly full,
//! the newest records wait in memory.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    io::{self, BufReader, Write as _},
    ops::RangeInclusive,
    path::PathBuf,
};

use proto::history::{COARSE_FOR_MS, COARSE_INTERVAL_MS, FINE_FOR_MS, HOUR_MS, MAX_RANGE_MS};

use super::record::{Moment, Record, coarsen};

/// The limit of all files. It suffices for 500 services that all have replicas and requests on this node.
pub(super) const MAX_BYTES: u64 = 128 << 20;
/// The free space that the history leaves to others.
const MIN_FREE_BYTES: u64 = 64 << 20;
const MAX_UNWRITTEN_BYTES: usize = 256 << 10;
const PERIOD_MS: u64 = 600_000;

#[derive(Debug)]
pub(super) struct Store {
    folder: PathBuf,
    max_bytes: u64,
    periods: BTreeMap<u64, Period>,
    /// Frames with the numbers of their periods, oldest first.
    unwritten: VecDeque<(u64, Vec<u8>)>,
    /// The clocks when the store was opened, and the time of the history then.
    opened: (Moment, u64),
    is_failing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period {
    resolution: Resolution,
    bytes: u64,
}

/// The order is that of preference if a period has two files: the coarser one may be incomplete then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resolution {
    Hourly,
    Coarse,
    Fine,
}

impl Resolution {
    fn extension(self) -> &'static str {
        match self {
            Resolution::Hourly => "hourly",
            Resolution::Coarse => "coarse",
            Resolution::Fine => "fine",
        }
    }
}

impl Store {
    /// Continues the history in `folder`, as far as it can be read.
    pub(super) fn open(folder: PathBuf, now: Moment, max_bytes: u64) -> Store {
        let mut files: Vec<_> =
            fs::read_dir(&folder).into_iter().flatten().flatten().filter_map(describe).collect();
        files.sort_by_key(|(number, period)| (*number, period.resolution));
        let (periods, unwritten) = (BTreeMap::new(), VecDeque::new());
        // The first record of a new history begins before it is opened.
        let opened = (now, 2 * COARSE_FOR_MS);
        let mut store = Store { folder, max_bytes, periods, unwritten, opened, is_failing: false };
        for (number, period) in files {
            store.remove(number);
            store.periods.insert(number, period);
        }
        if let Some(last) = store.repair_end() {
            store.opened.1 = last.end_ms.saturating_add(time_between(last.at, now));
        }
        store
    }

    /// Removes what follows the last valid record, which would hide later ones, and returns that record.
    fn repair_end(&mut self) -> Option<Record> {
        loop {
            let (number, mut period) =
                self.periods.last_key_value().map(|(number, period)| (*number, *period))?;
            let (mut last, mut bytes) = (None, 0);
            for (record, length) in self.frames(number, period) {
                (last, bytes) = (Some(record), bytes + length);
            }
            if last.is_none() {
                self.remove(number);
                continue;
            }
            if std::mem::replace(&mut period.bytes, bytes) != bytes {
                // If this fails, the rest of the period is a gap.
                let _ = File::options()
                    .write(true)
                    .open(self.path(number, period))
                    .and_then(|it| it.set_len(bytes));
                self.periods.insert(number, period);
            }
            return last;
        }
    }

    pub(super) fn boot(&self) -> u64 {
        self.opened.0.boot
    }

    /// Converts a time since boot to the time of the history.
    pub(super) fn time_at(&self, uptime_ms: u64) -> u64 {
        let (moment, time_ms) = self.opened;
        time_ms.saturating_add(uptime_ms).saturating_sub(moment.uptime_ms)
    }

    /// Returns the records that ended after a time, oldest first.
    pub(super) fn records_after(&self, time_ms: u64) -> impl Iterator<Item = Record> {
        let periods = self.periods.range(time_ms / PERIOD_MS..);
        let written = periods.flat_map(|(number, period)| self.frames(*number, *period));
        let unwritten = self.unwritten.iter().filter_map(|(_, frame)| Record::read(&mut &frame[..]));
        written.chain(unwritten).map(|(record, _)| record).filter(move |record| record.end_ms > time_ms)
    }

    /// Adds the newest record, and coarsens and deletes old ones.
    pub(super) fn append(&mut self, record: &Record) {
        self.unwritten.push_back((record.end_ms / PERIOD_MS, record.to_frame()));
        let age_of =
            |number: u64| record.end_ms.saturating_sub(number.saturating_add(1).saturating_mul(PERIOD_MS));
        while let Some(number) = self.periods.keys().next().copied() {
            let bytes: u64 = self.periods.values().map(|period| period.bytes).sum();
            if age_of(number) <= MAX_RANGE_MS + PERIOD_MS && bytes <= self.max_bytes {
                break;
            }
            self.remove(number);
        }
        let result = self.write().and_then(|()| self.coarsen_oldest(age_of));
        if let (false, Err(error)) = (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            let folder = self.folder.display();
            tracing::warn!(%folder, %error, "cannot write the history for charts; its newest part is kept in memory");
        }
        let mut bytes: usize = self.unwritten.iter().map(|(_, frame)| frame.len()).sum();
        while bytes > MAX_UNWRITTEN_BYTES && self.unwritten.len() > 1 {
            bytes -= self.unwritten.pop_front().map_or(0, |(_, frame)| frame.len());
        }
    }

    fn write(&mut self) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.folder).or_else(|_| {
            fs::create_dir_all(&self.folder)?;
            io::Result::Ok(rustix::fs::statvfs(&self.folder)?)
        })?;
        if disk.f_bfree.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        while let Some((number, frame)) = self.unwritten.front() {
            let new = Period { resolution: Resolution::Fine, bytes: 0 };
            let mut period = self.periods.get(number).copied().unwrap_or(new);
            let mut file = File::options().append(true).create(true).open(self.path(*number, period))?;
            period.bytes = file.metadata()?.len();
            // A part of a frame would hide all later ones.
            file.write_all(frame).inspect_err(|_| drop(file.set_len(period.bytes)))?;
            period.bytes += frame.len() as u64;
            self.periods.insert(*number, period);
            self.unwritten.pop_front();
        }
        Ok(())
    }

    /// Coarsens one period or one hour, if it is old enough.
    fn coarsen_oldest(&mut self, age_of: impl Fn(u64) -> u64) -> io::Result<()> {
        let oldest = |resolution| Some(*self.periods.iter().find(|(_, it)| it.resolution == resolution)?.0);
        let fine = oldest(Resolution::Fine).filter(|number| age_of(*number) > FINE_FOR_MS + PERIOD_MS / 10);
        let coarse = oldest(Resolution::Coarse).filter(|number| age_of(*number) > COARSE_FOR_MS + HOUR_MS);
        if let Some(number) = fine {
            self.merge(number..=number, Resolution::Coarse, COARSE_INTERVAL_MS)?;
        } else if let Some(first) = coarse {
            let last = (first + 1).next_multiple_of(HOUR_MS / PERIOD_MS) - 1;
            self.merge(first..=last, Resolution::Hourly, HOUR_MS)?;
        }
        Ok(())
    }

    /// Replaces periods by one with the last number.
    fn merge(
        &mut self,
        numbers: RangeInclusive<u64>,
        resolution: Resolution,
        interval_ms: u64,
    ) -> io::Result<()> {
        let last = *numbers.end();
        let frames =
            self.periods.range(numbers.clone()).flat_map(|(number, period)| self.frames(*number, *period));
        let records = coarsen(frames.map(|(record, _)| record), interval_ms);
        let bytes: Vec<u8> = records.iter().flat_map(Record::to_frame).collect();
        let merged = Period { resolution, bytes: bytes.len() as u64 };
        let path = self.path(last, merged);
        fs::write(&path, bytes).inspect_err(|_| drop(fs::remove_file(&path)))?;
        // An interrupted merge has left a file with this name.
        self.periods.retain(|number, period| (*number, period.resolution) != (last, resolution));
        numbers.for_each(|number| self.remove(number));
        self.periods.insert(last, merged);
        Ok(())
    }

    fn remove(&mut self, number: u64) {
        if let Some(period) = self.periods.remove(&number) {
            // If the file remains, the next agent tries again.
            let _ = fs::remove_file(self.path(number, period));
        }
    }

    fn frames(&self, number: u64, period: Period) -> impl Iterator<Item = (Record, u64)> + use<> {
        let mut file = File::open(self.path(number, period)).ok().map(BufReader::new);
        std::iter::from_fn(move || Record::read(file.as_mut()?))
    }

    fn path(&self, number: u64, period: Period) -> PathBuf {
        self.folder.join(format!("{number}.{}", period.resolution.extension()))
    }
}

/// Returns the number and the period of a file. `None` for other files.
fn describe(file: fs::DirEntry) -> Option<(u64, Period)> {
    let name = file.file_name();
    let (number, extension) = name.to_str()?.split_once('.')?;
    let resolution = [Resolution::Hourly, Resolution::Coarse, Resolution::Fine]
        .into_iter()
        .find(|it| it.extension() == extension)?;
    Some((number.parse().ok()?, Period { resolution, bytes: file.metadata().ok()?.len() }))
}

/// Only the wall clock knows how long a host was off. If it is behind, at least the time since the boot has passed.
fn time_between(earlier: Moment, now: Moment) -> u64 {
    match earlier.boot == now.boot {
        true => now.uptime_ms.saturating_sub(earlier.uptime_ms),
        false => now.wall_ms.saturating_sub(earlier.wall_ms).max(now.uptime_ms),
    }
}

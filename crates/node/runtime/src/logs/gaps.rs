//! Turns the marks in an exact log into notices about missing lines.
//!
//! Each file but the first starts with an empty partial entry, which has the time of the last entry in the previous
//! file. Other readers of the CRI format ignore it. A null byte after the last entry means that the disk was full until
//! the container ended.
//!
//! Readers resume at a time and a count of entries with that time. So a notice is dated after the missing lines, and
//! the remaining entries with the time of a missing one are omitted.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use super::{LogLine, Stream};

const NOTICE: &str = "wharf: lines are missing here: ";
/// Part of the entry that the keeper stores in place of those that it could not write. It belongs to the format of logs.
const DROPPED: &str = " log entries before this one were dropped: ";

impl LogLine {
    /// Whether the entry stands for missing lines.
    pub fn is_gap(&self) -> bool {
        let has_mark = |text: &str| text.starts_with(NOTICE) || text.contains(DROPPED);
        self.stream == Stream::Stderr && str::from_utf8(&self.text).is_ok_and(has_mark)
    }
}

/// Compares the marks of a log with the entries that were read before them.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The time of the last entry; `None` if the earlier entries are not wanted.
    last_ns: Option<u64>,
    /// The time of the last missing entry.
    missing_ns: Option<u64>,
}

impl Gaps {
    pub(super) fn from_beginning() -> Gaps {
        Gaps { last_ns: Some(0), missing_ns: None }
    }

    /// Returns the next entries without marks, and with a notice for each gap.
    pub(super) fn resolve(&mut self, entries: Vec<LogLine>) -> Vec<LogLine> {
        let resolve = |entry: LogLine| {
            let before = self.last_ns.replace(entry.unix_ns);
            if !is_mark(&entry) {
                return (self.missing_ns != Some(entry.unix_ns)).then_some(entry);
            }
            before.filter(|before| *before != entry.unix_ns)?;
            self.missing_ns = Some(entry.unix_ns);
            Some(notice(entry.unix_ns + 1, "older log files were rotated away"))
        };
        entries.into_iter().filter_map(resolve).collect()
    }
}

pub(super) fn is_mark(entry: &LogLine) -> bool {
    !entry.complete && entry.text.is_empty()
}

/// Returns the notice for a file that ends with a null byte.
pub(super) fn notice_at_end(file: &Metadata) -> LogLine {
    // This is later than all entries, although file times come from a coarser clock.
    let unix_ns = (file.mtime().max(0) as u64 + 2) * 1_000_000_000;
    notice(unix_ns, "the log could not be written (is its disk full?)")
}

/// Returns a notice about missing lines.
pub(super) fn notice(unix_ns: u64, reason: &str) -> LogLine {
    let text = format!("{NOTICE}{reason}").into_bytes();
    LogLine { unix_ns, stream: Stream::Stderr, complete: true, text }
}

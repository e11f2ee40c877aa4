//! Reads the logs that keepers write: the current file and the rotated ones together.
//!
//! The format is that of the Container Runtime Interface, see `keeper/log.rs`. `log` is the current file, `log.1` the
//! previous one. Files may be rotated while they are read, so they are identified by inode instead of name.

mod entry;
mod follow;
mod gaps;
mod tail;

pub use entry::{LogLine, Stream};
pub use follow::{From, LogFollower};
pub use tail::last_lines;

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use gaps::Gaps;
use rustix::fs::OFlags;

/// A log file could not be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the log {path}", path = path.display())]
pub struct LogError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl LogError {
    fn of(path: &Path, source: io::Error) -> LogError {
        LogError { path: path.to_owned(), source }
    }
}

/// Returns the last `tail` lines, or all, that are not older than `since_unix_ms`; the oldest first. A missing log has
/// no lines. An exact log has a notice for each gap among these lines.
pub fn read(path: &Path, tail: Option<usize>, since_unix_ms: Option<u64>) -> Result<Vec<LogLine>, LogError> {
    let mut tail = tail::Tail::new(tail.unwrap_or(usize::MAX));
    let (mut newest_first, mut gaps) = (Vec::new(), Gaps::from_beginning());
    let failed = |source| LogError::of(path, source);
    let mut budget = MAX_READ_BYTES;
    'files: for mut log in open_chain(path)? {
        let mut bytes = Vec::new();
        log.read_rest(&mut bytes, &mut budget).map_err(failed)?;
        let end = match bytes[..] {
            [0] | [.., b'\n', 0] => Some(gaps::notice_at_end(&log.file.metadata().map_err(failed)?)),
            _ => None,
        };
        // A line without a newline is being written at the moment.
        let entries = bytes.split_inclusive(|byte| *byte == b'\n').rev().filter_map(entry::parse_whole);
        for line in end.into_iter().chain(entries) {
            let too_old = since_unix_ms.is_some_and(|since| line.unix_ns / 1_000_000 < since);
            if too_old || tail.is_full() {
                gaps = Gaps::default();
                break 'files;
            }
            if gaps::is_mark(&line) || tail.takes(&line) {
                newest_first.push(line);
            }
        }
    }
    newest_first.reverse();
    Ok(gaps.resolve(newest_first))
}

/// The number of attempts to list the files without an interfering rotation. If files rotate faster than they can be
/// opened, there is no consistent list.
const MAX_LIST_ATTEMPTS: u32 = 100;

/// Limits for one read, far above those of any writer. An unprivileged process writes access logs, and must not be able
/// to exhaust the memory or the descriptors of their reader.
const MAX_READ_BYTES: u64 = 128 << 20;
const MAX_FILES: u32 = 1_000;

/// A log file, identified by its inode, because a rotation changes its name.
#[derive(Debug)]
struct LogFile {
    file: File,
    inode: u64,
}

impl LogFile {
    fn open(path: &Path) -> Result<Option<LogFile>, LogError> {
        let failed = |source| LogError::of(path, source);
        // An unprivileged process writes access logs. It must not make root read other files, or wait for a pipe.
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        match File::options().read(true).custom_flags(flags.bits() as i32).open(path) {
            Ok(file) => {
                let found = file.metadata().map_err(failed)?;
                if !found.is_file() {
                    return Err(failed(io::Error::other("it is not a regular file")));
                }
                Ok(Some(LogFile { file, inode: found.ino() }))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// Appends the rest of the file to `bytes`, and subtracts its size from `budget`. Fails if that is used up.
    fn read_rest(&mut self, bytes: &mut Vec<u8>, budget: &mut u64) -> io::Result<()> {
        *budget -= (&self.file).take(*budget).read_to_end(bytes)? as u64;
        match *budget {
            0 => Err(io::Error::other(format!("the log exceeds {} MiB", MAX_READ_BYTES >> 20))),
            _ => Ok(()),
        }
    }
}

/// Opens the current file and the rotated ones, the newest first, each once.
fn open_chain(path: &Path) -> Result<Vec<LogFile>, LogError> {
    open_steady_chain(|number| LogFile::open(&numbered(path, number)))
}

/// Lists the files until none was created meanwhile: a file that is newer than those already listed would be in the
/// wrong place. `open` returns the file that has this number at the moment.
fn open_steady_chain(
    mut open: impl FnMut(u32) -> Result<Option<LogFile>, LogError>,
) -> Result<Vec<LogFile>, LogError> {
    let mut chain = Vec::new();
    for _ in 0..MAX_LIST_ATTEMPTS {
        chain = list_files(&mut open)?;
        // The listed files are open, so no other file has their inode.
        let newest = open(0)?.map(|newest| newest.inode);
        if newest == chain.first().map(|first: &LogFile| first.inode) {
            break;
        }
    }
    Ok(chain)
}

/// Opens the log files that exist at the moment. A rotation renames the files one by one, from the oldest to the
/// newest, so one name may be missing although further files exist.
fn list_files(
    open: &mut impl FnMut(u32) -> Result<Option<LogFile>, LogError>,
) -> Result<Vec<LogFile>, LogError> {
    let mut seen = HashSet::new();
    let mut chain = Vec::new();
    let mut missing = 0;
    for number in 0..=MAX_FILES {
        match open(number)? {
            // If a rotation happens between two opens, the same file appears again under the next name.
            Some(file) => {
                missing = 0;
                if seen.insert(file.inode) {
                    chain.push(file);
                }
            }
            None if missing == 0 => missing = 1,
            None => break,
        }
    }
    Ok(chain)
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 0 {
        name.push(format!(".{number}"));
    }
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn oversized_logs_and_special_files_are_errors() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let errors = || {
            let followed = LogFollower::open(&log, From::Beginning).and_then(|mut it| it.poll_lines());
            [read(&log, None, None), followed].map(|lines| lines.expect_err("no lines").source.to_string())
        };
        File::create(&log).and_then(|file| file.set_len(MAX_READ_BYTES + 1)).expect("a sparse file");
        assert_eq!(errors(), ["the log exceeds 128 MiB"; 2]);
        fs::remove_file(&log).expect("the file");
        rustix::fs::mkfifoat(rustix::fs::CWD, &log, rustix::fs::Mode::RWXU).expect("a pipe");
        assert_eq!(errors(), ["it is not a regular file"; 2]);
    }

    #[test]
    fn files_are_listed_in_order_despite_rotations_between_two_opens() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let rotate = |text: u32| {
            for old in (0..4).rev() {
                let _missing = fs::rename(numbered(&log, old), numbered(&log, old + 1));
            }
            fs::write(&log, text.to_string()).expect("a log");
        };
        for (rotations, after) in (0..4).flat_map(|rotations| (1..6).map(move |after| (rotations, after))) {
            (1..=5).for_each(rotate);
            let mut opened = 0;
            let chain = open_steady_chain(|number| {
                let file = LogFile::open(&numbered(&log, number));
                opened += 1;
                if opened == after {
                    (6..6 + rotations).for_each(rotate);
                }
                file
            });
            let texts = chain.expect("a chain").into_iter().map(|mut file| {
                let mut text = String::new();
                file.file.read_to_string(&mut text).expect("text");
                text.parse().expect("a number")
            });
            let expected: Vec<u32> = (1..6 + rotations).rev().take(5).collect();
            assert_eq!(texts.collect::<Vec<u32>>(), expected, "{rotations} rotations after {after} opens");
        }
    }
}

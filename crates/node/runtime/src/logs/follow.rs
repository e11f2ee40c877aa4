//! Follows a growing log over any number of rotations, without repeating lines. If files are deleted before a slow
//! reader has read them, it gets a notice with their number.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Seek, SeekFrom};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use super::{LogError, LogFile, LogLine, MAX_READ_BYTES, entry, gaps, gaps::Gaps, open_chain};

/// The position at which following starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// Starts with the oldest existing line.
    Beginning,
    /// Starts with the next line that is written.
    End,
}

/// A follower of one log. Wait until it is readable, then call `poll_lines`, which never blocks.
#[derive(Debug)]
pub struct LogFollower {
    path: PathBuf,
    notify: OwnedFd,
    current: Option<Current>,
    /// The number of created files that were not read yet. Negative if a file was read before the event of its
    /// creation.
    unread_files: i64,
    gaps: Gaps,
}

#[derive(Debug)]
struct Current {
    log: LogFile,
    /// The start of an incomplete line.
    rest: Vec<u8>,
}

impl LogFollower {
    /// Opens a follower. The log need not exist yet, but its directory must.
    pub fn open(path: &Path, from: From) -> Result<LogFollower, LogError> {
        let failed = |source: io::Error| LogError::of(path, source);
        let notify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)
            .map_err(|error| failed(error.into()))?;
        let directory = path.parent().unwrap_or(Path::new("/"));
        // The kernel merges equal consecutive events. Rotations move files between two creations, and these events keep
        // the creations apart.
        let events = WatchFlags::CREATE | WatchFlags::MOVED_FROM;
        inotify::add_watch(&notify, directory, events).map_err(|error| failed(error.into()))?;
        let gaps = match from {
            From::Beginning => Gaps::from_beginning(),
            From::End => Gaps::default(),
        };
        let mut follower =
            LogFollower { path: path.to_owned(), notify, current: None, unread_files: 0, gaps };
        let mut chain = open_chain(path)?;
        // These files are counted below, so the events of their creation are ignored.
        follower.count_created_files().map_err(failed)?;
        follower.unread_files = match from {
            From::Beginning => chain.len() as i64,
            From::End => chain.len().min(1) as i64,
        };
        let first = match from {
            From::Beginning => chain.pop(),
            From::End => chain.drain(..).next(),
        };
        if let Some(file) = first {
            follower.take(file)?;
        }
        if let (From::End, Some(current)) = (from, &mut follower.current) {
            current.log.file.seek(SeekFrom::End(0)).map_err(failed)?;
        }
        Ok(follower)
    }

    /// Returns every complete line since the last call, and a notice where lines are missing.
    pub fn poll_lines(&mut self) -> Result<Vec<LogLine>, LogError> {
        // Events are consumed before reading, so that later writes wake the caller again.
        self.unread_files += self.count_created_files().map_err(|source| LogError::of(&self.path, source))?;
        let mut lines = Vec::new();
        // Checked before reading: once a newer file exists, nothing more is written to the current one.
        let newer = self.newer_files()?;
        let incomplete = self.current.as_ref().map_or(0, |current| current.rest.len() as u64);
        let mut budget = MAX_READ_BYTES.saturating_sub(incomplete);
        self.read(&mut lines, &mut budget)?;
        let missed = self.unread_files - newer.len() as i64;
        let gap = lines.len();
        for file in newer {
            self.take(file)?;
            self.read(&mut lines, &mut budget)?;
        }
        if missed > 0 {
            self.unread_files = 0;
            // A mark gets a notice of its own.
            if !lines.get(gap).is_some_and(gaps::is_mark) {
                lines.insert(gap, notice(missed, lines.get(gap).or(lines.last())));
            }
        }
        Ok(self.gaps.resolve(lines))
    }

    fn read(&mut self, lines: &mut Vec<LogLine>, budget: &mut u64) -> Result<(), LogError> {
        match &mut self.current {
            Some(current) => current.read(lines, budget).map_err(|source| LogError::of(&self.path, source)),
            None => Ok(()),
        }
    }

    /// Consumes all events, and returns the number of new files of this log.
    fn count_created_files(&self) -> io::Result<i64> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.notify, &mut buffer);
        let mut created = 0;
        loop {
            match events.next() {
                Ok(event) => {
                    let name = event.file_name().map(|name| name.to_bytes());
                    let is_ours = name == self.path.file_name().map(OsStr::as_bytes);
                    created += i64::from(is_ours && event.events().contains(ReadFlags::CREATE));
                }
                Err(rustix::io::Errno::AGAIN) => return Ok(created),
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the files after the current one, the oldest first; all files if the current one was deleted.
    fn newer_files(&self) -> Result<Vec<LogFile>, LogError> {
        let inode = self.current.as_ref().map(|current| current.log.inode);
        // The usual case, checked by a single `stat`: the current file is still the newest.
        if inode.is_some() && fs::metadata(&self.path).is_ok_and(|newest| Some(newest.ino()) == inode) {
            return Ok(Vec::new());
        }
        let mut newer: Vec<LogFile> =
            open_chain(&self.path)?.into_iter().take_while(|log| Some(log.inode) != inode).collect();
        newer.reverse();
        Ok(newer)
    }

    fn take(&mut self, log: LogFile) -> Result<(), LogError> {
        // By descriptor, because the name may already refer to another file.
        let path = format!("/proc/self/fd/{}", log.file.as_raw_fd());
        inotify::add_watch(&self.notify, path, WatchFlags::MODIFY | WatchFlags::MOVE_SELF)
            .map_err(|error| LogError::of(&self.path, error.into()))?;
        self.current = Some(Current { log, rest: Vec::new() });
        self.unread_files -= 1;
        Ok(())
    }
}

/// Returns the notice about missing files. Its form matches the keeper's notice about entries that it could not write.
fn notice(files: i64, next: Option<&LogLine>) -> LogLine {
    let files = if files == 1 { "1 log file was".to_owned() } else { format!("{files} log files were") };
    let reason = format!("{files} rotated away before they could be read");
    gaps::notice(next.map_or(0, |next| next.unix_ns), &reason)
}

impl Current {
    fn read(&mut self, lines: &mut Vec<LogLine>, budget: &mut u64) -> io::Result<()> {
        self.log.read_rest(&mut self.rest, budget)?;
        let whole = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let ready: Vec<u8> = self.rest.drain(..whole).collect();
        lines.extend(ready.split_inclusive(|byte| *byte == b'\n').filter_map(entry::parse_whole));
        Ok(())
    }
}

impl AsFd for LogFollower {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.notify.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;

    use super::super::numbered;
    use super::*;

    fn write(file: &mut File, number: u32) {
        writeln!(file, "2026-11-23T05:00:00.000000000Z stdout F {number}").expect("a write");
    }

    fn texts(lines: Vec<LogLine>) -> Vec<String> {
        lines.into_iter().map(|line| String::from_utf8(line.text).expect("text")).collect()
    }

    #[test]
    fn rotations_between_two_reads_lose_and_repeat_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut follower = LogFollower::open(&log, From::Beginning).expect("a follower");
        let mut file = File::create(&log).expect("a log");
        let mut seen = Vec::new();
        for number in 0..40 {
            write(&mut file, number);
            if number % 3 == 0 {
                for old in (0..4).rev() {
                    let _missing = fs::rename(numbered(&log, old), numbered(&log, old + 1));
                }
                file = File::create(&log).expect("a log");
            }
            if number % 7 == 0 {
                seen.extend(texts(follower.poll_lines().expect("lines")));
            }
        }
        seen.extend(texts(follower.poll_lines().expect("lines")));
        let expected: Vec<String> = (0..40).map(|number: u32| number.to_string()).collect();
        assert_eq!(seen, expected);
    }

    #[test]
    fn a_slow_reader_gets_the_number_of_missed_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut follower = LogFollower::open(&log, From::Beginning).expect("a follower");
        let rotate = |number| {
            for old in (0..2).rev() {
                let _missing = fs::rename(numbered(&log, old), numbered(&log, old + 1));
            }
            write(&mut File::create(&log).expect("a log"), number);
        };
        rotate(0);
        assert_eq!(texts(follower.poll_lines().expect("lines")), ["0"]);
        // Three files are kept.
        (1..=3).for_each(rotate);
        assert_eq!(texts(follower.poll_lines().expect("lines")), ["1", "2", "3"]);
        (4..=8).for_each(rotate);
        let notice = "wharf: lines are missing here: 2 log files were rotated away before they could be read";
        assert_eq!(texts(follower.poll_lines().expect("lines")), [notice, "6", "7", "8"]);
        rotate(9);
        assert_eq!(texts(follower.poll_lines().expect("lines")), ["9"], "it is told once");
    }

    #[test]
    fn following_from_the_end_skips_existing_lines() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut file = File::create(&log).expect("a log");
        write(&mut file, 1);
        let mut follower = LogFollower::open(&log, From::End).expect("a follower");
        write(&mut file, 2);
        assert_eq!(texts(follower.poll_lines().expect("lines")), ["2"]);
        file.write_all(b"2026-11-23T05:00:00.000000000Z stdout F to").expect("half a line");
        assert!(follower.poll_lines().expect("lines").is_empty(), "half a line is none");
        file.write_all(b"rn\n").expect("the other half");
        assert_eq!(texts(follower.poll_lines().expect("lines")), ["torn"]);
    }

    /// Performs a rotation step by step, like a keeper: between two steps, one file name is missing.
    #[test]
    fn reading_during_a_rotation_loses_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        for steps in 0..=4 {
            for number in 0..4 {
                write(&mut File::create(numbered(&log, number)).expect("a log"), 9 - number);
            }
            // The current file is the oldest, and two rotations happened since.
            let mut follower = LogFollower::open(&log, From::Beginning).expect("a follower");
            let renames = (0..3).rev().map(|number| (numbered(&log, number), numbered(&log, number + 1)));
            let mut done = 0;
            for (from, to) in renames.take(steps) {
                fs::rename(from, to).expect("a rotation");
                done += 1;
            }
            if steps > done {
                write(&mut File::create(&log).expect("a log"), 10);
            }
            let mut seen = texts(follower.poll_lines().expect("lines"));
            let mut expected = vec!["6", "7", "8", "9"];
            expected.extend((steps > done).then_some("10"));
            assert_eq!(seen, expected, "after {steps} steps");
            // The same applies to reading the whole log; the oldest file was deleted.
            let all = super::super::read(&log, None, None).expect("lines");
            if steps > 0 {
                seen.remove(0);
            }
            assert_eq!(texts(all), seen, "after {steps} steps");
        }
    }

    /// A writer that rotates as often as possible, and a follower that keeps up because the writer waits for it.
    #[test]
    fn a_fast_follower_reads_every_line_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        let mut follower = LogFollower::open(&log, From::Beginning).expect("a follower");
        const LINES: u32 = 1_500;
        let seen_up_to = std::sync::atomic::AtomicU32::new(0);
        let order = std::sync::atomic::Ordering::SeqCst;
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut file = File::create(&log).expect("a log");
                for number in 0..LINES {
                    write(&mut file, number);
                    if number % 5 == 4 {
                        // Four files are kept, so up to two rotations since the last read lose nothing.
                        while number - seen_up_to.load(order) > 10 {
                            // The follower may have failed; its error is only reported when this thread ends, too.
                            assert!(std::time::Instant::now() < deadline, "the follower is behind {number}");
                            std::thread::yield_now();
                        }
                        for old in (0..4).rev() {
                            let _missing = fs::rename(numbered(&log, old), numbered(&log, old + 1));
                        }
                        file = File::create(&log).expect("a log");
                    }
                }
            });
            let mut expected = 0;
            while expected < LINES {
                assert!(std::time::Instant::now() < deadline, "seen last: {expected}");
                for text in texts(follower.poll_lines().expect("lines")) {
                    assert_eq!(text, expected.to_string());
                    expected += 1;
                }
                seen_up_to.store(expected.saturating_sub(1), order);
            }
        });
    }
}

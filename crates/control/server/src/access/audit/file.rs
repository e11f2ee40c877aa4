//! Appends lines to the file of the audit log, and rotates it. All functions block.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde_json::Value as Json;

use super::MAX_FILES;

/// The interval between messages about a lasting failure.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    max_file_bytes: u64,
    open: Option<(File, u64)>,
    /// The number of lines that could not be written since the last one that could.
    pub(super) lost: u64,
    failure_logged_at: Option<Instant>,
}

impl LogFile {
    pub(super) fn new(path: PathBuf, max_file_bytes: u64) -> LogFile {
        LogFile { path, max_file_bytes, open: None, lost: 0, failure_logged_at: None }
    }

    pub(super) fn write(&mut self, mut object: Json) {
        if self.lost > 0 {
            object["lost"] = self.lost.into();
        }
        match self.append(&format!("{object}\n")) {
            Ok(()) => {
                if self.lost > 0 {
                    tracing::warn!(
                        lost = self.lost,
                        "the audit log can be written again; it lacks some lines"
                    );
                }
                (self.lost, self.failure_logged_at) = (0, None);
            }
            Err(error) => {
                self.lost += 1;
                // Opening the file again may help.
                self.open = None;
                if self.failure_logged_at.is_none_or(|at| at.elapsed() >= FAILURE_LOG_INTERVAL) {
                    self.failure_logged_at = Some(Instant::now());
                    let (path, lost) = (self.path.display(), self.lost);
                    tracing::error!(%path, %error, lost, "the audit log cannot be written; requests are still executed");
                }
            }
        }
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        let bytes = line.len() as u64;
        if self.open.as_ref().is_some_and(|(_, length)| length + bytes > self.max_file_bytes) {
            self.open = None;
            rotate(&self.path)?;
        }
        if self.open.is_none() {
            let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
            let mut length = file.metadata()?.len();
            if ends_within_a_line(&self.path, length) {
                file.write_all(b"\n")?;
                length += 1;
            }
            self.open = Some((file, length));
        }
        let Some((file, length)) = &mut self.open else { return Ok(()) };
        file.write_all(line.as_bytes())?;
        *length += bytes;
        Ok(())
    }
}

/// Whether a crash or a full disk has left half a line, which would make the next line unreadable too.
fn ends_within_a_line(path: &Path, length: u64) -> bool {
    let mut last = [0];
    length > 0
        && File::open(path).and_then(|file| file.read_exact_at(&mut last, length - 1)).is_ok()
        && last != *b"\n"
}

/// Returns the path of the current file for 0, and those of older files for higher numbers.
pub(super) fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 0 {
        name.push(format!(".{number}"));
    }
    PathBuf::from(name)
}

/// Renames the files, and drops the oldest.
pub(super) fn rotate(path: &Path) -> io::Result<()> {
    // Renaming `/dev/stdout` would remove it for the whole host.
    if std::fs::symlink_metadata(path).is_ok_and(|found| !found.is_file() && path.starts_with("/dev"))
        || std::fs::metadata(path).is_ok_and(|found| !found.is_file())
    {
        return Ok(());
    }
    for number in (1..MAX_FILES).rev() {
        match std::fs::rename(numbered(path, number - 1), numbered(path, number)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

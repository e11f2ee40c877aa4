//! The files in a container's run directory, by which a later agent can take the container over.
//!
//! * `state`: the identity of the container, in JSON; written before the application is executed.
//! * `plan`: the original request, for exec; see `frame.rs`. It is renamed to this name after the application was
//!   executed, because until then the first process may still have access to the host's files.
//! * `stop`: the processes that got the stop signal, if the container was asked to stop; see `stop/mod.rs`.
//! * `exit`: the exit record; written by the keeper, see `keeper/exit.rs`.
//!
//! A crash of the host or a disk error may leave incomplete files. Their information is lost, for this container only.
//! A pid is valid for one boot of the host, and within it only together with the start time of the process.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::cgroup::Groups;
use crate::id::ContainerId;
use crate::process_id::ProcessId;

/// The length of an exit record in bytes, which is reserved when the container starts. The keeper defines the same
/// number.
pub(crate) const RECORD_BYTES: usize = 512;

/// The smallest value that means "no limit": cgroup v1 reports the largest number of whole pages.
const UNLIMITED_BYTES: u64 = 1 << 62;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The version of this format; a reader refuses a higher one.
    pub(crate) version: u32,
    pub(crate) id: ContainerId,
    pub(crate) boot: String,
    pub(crate) keeper: ProcessId,
    /// The container's first process; `None` until it exists.
    pub(crate) first: Option<ProcessId>,
    pub(crate) groups: Groups,
    pub(crate) log: PathBuf,
    pub(crate) created_ms: u64,
    /// Whether the first process is an init that stays during a stop until all other processes have ended.
    #[serde(default)]
    pub(crate) init_waits: bool,
}

impl State {
    pub(crate) const VERSION: u32 = 1;

    pub(crate) fn write(&self, run_dir: &Path) -> io::Result<()> {
        replace(run_dir, "state", self)
    }

    /// Reads the state; `None` if the file does not exist or is incomplete.
    pub(crate) fn read(run_dir: &Path) -> io::Result<Option<State>> {
        /// The only field that exists in all future formats.
        #[derive(Deserialize)]
        struct Format {
            version: u32,
        }
        let path = run_dir.join("state");
        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        match serde_json::from_slice(&text) {
            Ok(Format { version }) if version > State::VERSION => {
                let reason = format!("{} was written by a newer wharf (format {version})", path.display());
                Err(io::Error::new(io::ErrorKind::InvalidData, reason))
            }
            Ok(_) | Err(_) => Ok(serde_json::from_slice(&text).ok()),
        }
    }

    /// Opens the first process, if it is alive. After a reboot, its pid may belong to another process.
    pub(crate) fn first(&self, boot: &str) -> io::Result<Option<OwnedFd>> {
        match &self.first {
            Some(first) if self.boot == boot => first.open(),
            _ => Ok(None),
        }
    }

    /// Opens the keeper, if it is alive.
    pub(crate) fn keeper(&self, boot: &str) -> io::Result<Option<OwnedFd>> {
        if self.boot == boot { self.keeper.open() } else { Ok(None) }
    }
}

/// Replaces a file of the run directory by a JSON document, atomically.
pub(crate) fn replace(run_dir: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    let new = run_dir.join(format!("{name}.tmp"));
    fs::write(&new, serde_json::to_vec(content)?)?;
    fs::rename(&new, run_dir.join(name))
}

pub(crate) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// The exit status of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Code(i32),
    Signal(i32),
    /// The keeper died, or the host crashed, before the exit status was recorded.
    Unknown,
}

/// The exit record of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExitRecord {
    pub ending: Ending,
    /// Whether an OOM kill ended the application.
    pub oom_killed: bool,
    /// The number of OOM kills in the container, including those that the application survived.
    pub oom_kills: u64,
    pub memory_limit_bytes: Option<u64>,
    pub memory_peak_bytes: Option<u64>,
    pub started_ms: u64,
    /// `None` if the ending is unknown.
    pub finished_ms: Option<u64>,
    /// The number of log entries that could not be written.
    pub dropped_log_entries: u64,
}

impl ExitRecord {
    pub(crate) fn unknown(started_ms: u64) -> ExitRecord {
        ExitRecord {
            ending: Ending::Unknown,
            oom_killed: false,
            oom_kills: 0,
            memory_limit_bytes: None,
            memory_peak_bytes: None,
            started_ms,
            finished_ms: None,
            dropped_log_entries: 0,
        }
    }

    /// Reads the record of a container that was started at `started_ms`. An unreadable record gives an unknown ending.
    pub(crate) fn read(run_dir: &Path, started_ms: u64) -> io::Result<Option<ExitRecord>> {
        match fs::read(run_dir.join("exit")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
            Ok(bytes) => {
                let record = ExitRecord::parse(&String::from_utf8_lossy(&bytes));
                Ok(Some(record.unwrap_or_else(|| ExitRecord::unknown(started_ms))))
            }
        }
    }

    fn parse(text: &str) -> Option<ExitRecord> {
        let field = |key: &str| {
            text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse::<u64>().ok())
        };
        if field("version") != Some(1) || !text.lines().any(|line| line == "end") {
            return None;
        }
        let ending = match (field("code"), field("signal")) {
            (Some(code), None) => Ending::Code(code as i32),
            (None, Some(signal)) => Ending::Signal(signal as i32),
            _ => return None,
        };
        let oom_kills = field("oom_kills").unwrap_or(0);
        // A shell reports a killed child as 128 plus the signal number.
        let killed = matches!(ending, Ending::Signal(libc::SIGKILL) | Ending::Code(137));
        Some(ExitRecord {
            ending,
            oom_killed: oom_kills > 0 && killed,
            oom_kills,
            memory_limit_bytes: field("memory_limit").filter(|limit| *limit < UNLIMITED_BYTES),
            memory_peak_bytes: field("memory_peak"),
            started_ms: field("started_ms")?,
            finished_ms: Some(field("finished_ms")?),
            dropped_log_entries: field("dropped_entries").unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED: &str = "version 1\nsignal 9\nstarted_ms 5\nfinished_ms 7\ndropped_entries 0\noom_kills 1\n\
                          memory_peak 1000\nmemory_limit 1024\nend\n\n\n";

    #[test]
    fn oom_kills_are_recorded_with_limit_and_peak() {
        let record = ExitRecord::parse(KILLED).expect("a record");
        assert_eq!(record.ending, Ending::Signal(9));
        assert!(record.oom_killed);
        assert_eq!((record.memory_peak_bytes, record.memory_limit_bytes), (Some(1000), Some(1024)));
    }

    #[test]
    fn a_survived_oom_kill_does_not_explain_the_end() {
        let record = ExitRecord::parse(&KILLED.replace("signal 9", "code 0")).expect("a record");
        assert!(!record.oom_killed);
        assert_eq!(record.oom_kills, 1);
    }

    #[test]
    fn incomplete_records_are_ignored() {
        for len in 0..KILLED.find("end").expect("an end") {
            assert_eq!(ExitRecord::parse(&KILLED[..len]), None, "{:?}", &KILLED[..len]);
        }
    }

    #[test]
    fn newer_formats_are_refused_and_incomplete_files_ignored() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("state"), "{\"version\": 99, \"new\": 1}")?;
        let error = State::read(dir.path()).expect_err("a newer format").to_string();
        assert!(error.ends_with("was written by a newer wharf (format 99)"), "{error}");
        for torn in ["", "\0\0\0", "{\"version\": 1, \"id\": \"a"] {
            fs::write(dir.path().join("state"), torn)?;
            assert_eq!(State::read(dir.path())?, None, "{torn:?}");
        }
        Ok(())
    }
}

//! The command line of a daemon of `wharf dev`: this program with other arguments, on this machine or a simulated host.

use std::{
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use cli::{Failure, OrFail as _};
use tokio::process::Command;

/// The maximum number of log lines in an error.
const MAX_LOG_LINES: usize = 4;

/// The host on which a program runs.
#[derive(Clone, Debug)]
pub enum ProcessHost {
    Machine,
    /// A simulated host: a network namespace, and a host name.
    Host {
        name: String,
        netns: PathBuf,
    },
}

/// An invocation of this program.
#[derive(Clone, Debug)]
pub struct Program {
    pub process_host: ProcessHost,
    pub args: Vec<OsString>,
    /// The join token, for `wharf join`.
    pub token: Option<String>,
    /// The file to which output is appended.
    pub log: PathBuf,
}

impl Program {
    pub fn new(process_host: &ProcessHost, verb: &[&str], options: &[(&str, &OsStr)], log: &Path) -> Program {
        let verb = verb.iter().map(OsString::from);
        let options = options.iter().flat_map(|(name, value)| [OsString::from(name), (*value).to_owned()]);
        Program {
            process_host: process_host.clone(),
            args: verb.chain(options).collect(),
            token: None,
            log: log.to_owned(),
        }
    }

    pub fn command(&self) -> Result<Command, Failure> {
        let mut command = Command::new(std::env::current_exe().or_fail("cannot run the wharf program")?);
        // A separate process group, so that Ctrl-C in the terminal reaches only `wharf dev`, which stops the others in
        // order.
        command.args(&self.args).process_group(0).stdin(Stdio::null());
        command.envs(self.token.iter().map(|token| ("WHARF_JOIN_TOKEN", token)));
        command.stdout(self.log_file()?).stderr(self.log_file()?);
        if let ProcessHost::Host { name, netns } = &self.process_host {
            let moved = network::run_in_namespace(command.as_std_mut(), netns, name);
            moved.or_fail(format!("cannot run a program on {name}"))?;
        }
        Ok(command)
    }

    fn log_file(&self) -> Result<Stdio, Failure> {
        let file = fs::OpenOptions::new().create(true).append(true).open(&self.log);
        file.map(Stdio::from).or_cannot("write", &self.log)
    }

    /// Returns the current length of the log.
    pub fn log_length(&self) -> u64 {
        fs::metadata(&self.log).map_or(0, |log| log.len())
    }

    /// Returns the last log lines after this offset.
    pub fn last_log_lines(&self, after: u64) -> Vec<String> {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let new = bytes.get(after as usize..).unwrap_or(&bytes);
        let text = String::from_utf8_lossy(new);
        let lines: Vec<&str> = text.lines().collect();
        // Starts at the last error message, if there is one.
        let error = lines.iter().rposition(|line| line.starts_with("error: "));
        let from = error.unwrap_or(lines.len().saturating_sub(MAX_LOG_LINES));
        let bare = |line: &&str| {
            line.trim().trim_start_matches("error: ").trim_start_matches("because: ").to_owned()
        };
        lines[from..].iter().take(MAX_LOG_LINES).map(bare).collect()
    }
}

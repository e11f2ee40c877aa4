//! Exit codes and error messages of commands.
//!
//! A command returns a [`Failure`], which `main` prints once with all causes and a suggestion. Scripts and CI jobs rely
//! on the exit codes: see [`Code`].

use std::{error::Error, process::ExitCode};

use owo_colors::OwoColorize;
use proto::v1::Reason;

use crate::output;

/// The exit codes of commands. They are a stable interface: never renumber them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Code {
    Done = 0,
    UsageOrConnection = 1,
    InvalidManifest = 2,
    RolledBack = 3,
    FailedAndPaused = 4,
    DeadlinePassed = 5,
    Unplaceable = 6,
    Superseded = 7,
    /// Used only by `diff --exit-code`.
    Differs = 8,
    /// Used only by `rollout status` without `--wait`: the rollout is in progress.
    Unfinished = 9,
    /// Used only by `exec`, if the command could not be run. Otherwise `exec` ends with the exit code of the command.
    NotRun = 125,
    /// Ctrl-C while waiting: 128 plus the number of SIGINT, as in shells.
    Interrupted = 130,
}

impl Code {
    /// Printed at the end of `wharf --help`.
    pub const TABLE: &'static str = "\
Exit codes of commands that change services or wait:
  0  success                       4  rollout failed and paused
  1  usage, refusal or connection  5  timeout
  2  invalid manifest              6  no node can run a replica
  3  rolled back                   7  superseded by another change
`diff --exit-code` exits with 8 if there are differences, `rollout status` with 9 if the rollout is in progress.";
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> ExitCode {
        ExitCode::from(code as u8)
    }
}

/// An error for the user: a message, its causes, a suggestion and the exit code.
#[derive(Debug)]
pub struct Failure {
    message: String,
    causes: Vec<String>,
    help: Option<String>,
    code: Code,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), causes: Vec::new(), help: None, code: Code::UsageOrConnection }
    }

    /// The reader of the output has closed the pipe, as in `wharf get services | head -1`. Ends the command
    /// successfully and without a message.
    pub fn broken_pipe() -> Failure {
        Failure::new("").code(Code::Done)
    }

    /// Adds an error and its sources as causes. A cause that repeats the previous one is omitted.
    pub fn caused_by(mut self, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Failure {
        let cause = cause.into();
        let mut next: Option<&(dyn Error + 'static)> = Some(cause.as_ref());
        while let Some(error) = next {
            self = self.because(error.to_string());
            next = error.source();
        }
        self
    }

    /// Adds a cause that is a text.
    pub fn because(mut self, cause: impl Into<String>) -> Failure {
        let cause = cause.into();
        if self.causes.last() != Some(&cause) {
            self.causes.push(cause);
        }
        self
    }

    /// Sets the suggestion for the user.
    pub fn help(self, help: impl Into<String>) -> Failure {
        Failure { help: Some(help.into()), ..self }
    }

    pub fn code(self, code: Code) -> Failure {
        Failure { code, ..self }
    }

    /// Returns the message, each cause and the suggestion, on a line each.
    pub fn render(&self) -> String {
        let mut text = format!("{} {}\n", "error:".red().bold(), self.message);
        for cause in &self.causes {
            text.push_str(&format!("  {} {cause}\n", "because:".dimmed()));
        }
        if let Some(help) = &self.help {
            text.push_str(&format!("{} {help}\n", "help:".cyan()));
        }
        text
    }

    pub fn exit_code(&self) -> Code {
        self.code
    }

    pub fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            output::report(&self.render());
        }
        self.code.into()
    }
}

impl From<tonic::Status> for Failure {
    /// Refusals of a server are complete messages. A status without a [`Reason`] was created by the client, for example
    /// when the connection broke.
    fn from(status: tonic::Status) -> Failure {
        match proto::reason::reason(&status) {
            Some(Reason::Invalid) => Failure::new(status.message()).code(Code::InvalidManifest),
            Some(_) => Failure::new(status.message()),
            None if is_connection_lost(&status) => {
                let help =
                    "the request may or may not have been executed; check the server with `wharf version`";
                Failure::new("the connection to the server was lost").because(status.message()).help(help)
            }
            // Servers answer unknown calls without a message.
            None if status.code() == tonic::Code::Unimplemented && status.message().is_empty() => {
                Failure::new("the server is too old for this command")
                    .help("upgrade the servers; `wharf version` shows both versions")
            }
            None => Failure::new(status.message()),
        }
    }
}

/// Whether the client created the status because the connection broke.
pub fn is_connection_lost(status: &tonic::Status) -> bool {
    let made_here = Error::source(status).is_some() || status.message().contains("h2 protocol");
    made_here && proto::reason::reason(status).is_none()
}

/// Prints a usage error of clap. `--help` and `--version` are reported as errors too, but end successfully.
pub fn usage(error: &clap::Error, code: Code) -> ExitCode {
    // Fails only if the terminal is closed.
    let _ = error.print();
    if error.use_stderr() { code.into() } else { Code::Done.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explains_the_empty_answer_of_an_older_server_to_an_unknown_call() {
        let failure = Failure::from(tonic::Status::unimplemented(""));
        assert!(failure.render().contains("the server is too old for this command"), "{failure:?}");
    }

    #[test]
    fn renders_message_causes_and_help_without_repetitions() {
        let inner = std::io::Error::from_raw_os_error(2);
        let outer = std::io::Error::other(inner);
        let failure = Failure::new("cannot read x").caused_by(outer).help("write x");
        let text = anstream::adapter::strip_str(&failure.render()).to_string();
        let expected =
            "error: cannot read x\n  because: No such file or directory (os error 2)\nhelp: write x\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn keeps_the_message_of_a_refusal() {
        let refused = proto::reason::refuse(Reason::PortTaken, "port 80 is taken");
        assert_eq!(Failure::from(refused).message, "port 80 is taken");
        let invalid = proto::reason::refuse(Reason::Invalid, "replicas: 10001 is too many");
        assert_eq!(Failure::from(invalid).code, Code::InvalidManifest);
    }
}

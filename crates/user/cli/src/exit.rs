//! Exit codes and error messages of commands.
//!
//! A command returns a [`Failure`], which `main` prints once with all causes and a suggestion. Scripts and CI jobs rely
//! on the exit codes: see [`Code`].

use std::{error::Error, path::Path, process::ExitCode};

use client::{text::one_line, wait::Outcome};
use owo_colors::OwoColorize;
use proto::v1::Reason;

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
    /// A canary or blue-green rollout continues only after `wharf rollout promote`.
    AwaitsPromotion = 10,
    /// The replicas run, but a route has no certificate, or a proxy does not listen.
    RouteFailed = 11,
    /// Used only by `status` and `host loss`: there are problems, and none is critical.
    Warnings = 12,
    /// Used only by `status` and `host loss`.
    CriticalProblems = 13,
    /// Used only by `exec`, if the command could not be run. Otherwise `exec` ends with the exit code of the command.
    NotRun = 125,
    /// Ctrl-C while waiting: 128 plus the number of SIGINT, as in shells.
    Interrupted = 130,
}

impl Code {
    /// Printed at the end of `wharf --help`.
    pub const TABLE: &'static str = "\
Exit codes:
  0  success                        7  superseded by another change
  1  usage, refusal or connection   8  `diff --exit-code` found differences
  2  invalid manifest               9  `rollout status` found a rollout in progress
  3  rolled back                   10  rollout awaits promotion
  4  rollout paused or run failed  11  deployed, but a route does not work
  5  timeout                       12  `status` found warnings
  6  no node can run a replica     13  `status` found critical problems";

    /// Whether the replicas run as the manifest describes, up to a pause that it declares.
    pub fn is_deployed(self) -> bool {
        matches!(self, Code::Done | Code::AwaitsPromotion | Code::RouteFailed)
    }

    /// Each failure of a rollout counts more than the other results.
    pub fn severity(self) -> impl Ord {
        (!self.is_deployed(), self)
    }

    /// Returns the more severe of two results.
    pub fn worse(self, other: Code) -> Code {
        std::cmp::max_by_key(self, other, |code| code.severity())
    }
}

impl From<Outcome> for Code {
    fn from(outcome: Outcome) -> Code {
        match outcome {
            Outcome::Done => Code::Done,
            Outcome::RolledBack => Code::RolledBack,
            Outcome::FailedAndPaused => Code::FailedAndPaused,
            Outcome::DeadlinePassed => Code::DeadlinePassed,
            Outcome::Unplaceable => Code::Unplaceable,
            Outcome::Superseded => Code::Superseded,
            Outcome::AwaitsPromotion => Code::AwaitsPromotion,
            Outcome::RouteFailed => Code::RouteFailed,
        }
    }
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> ExitCode {
        ExitCode::from(code as u8)
    }
}

/// An error for the user, with the exit code of the command.
#[derive(Debug)]
pub struct Failure {
    error: client::Error,
    code: Code,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Failure {
        client::Error::new(message).into()
    }

    /// The reader of the output has closed the pipe, as in `wharf get services | head -1`. Ends the command
    /// successfully and without a message.
    pub fn broken_pipe() -> Failure {
        Failure::new("").code(Code::Done)
    }

    /// Adds an error and its sources as causes.
    pub fn caused_by(self, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Failure {
        Failure { error: self.error.caused_by(cause), ..self }
    }

    pub fn because(self, cause: impl Into<String>) -> Failure {
        Failure { error: self.error.because(cause), ..self }
    }

    pub fn help(self, help: impl Into<String>) -> Failure {
        Failure { error: self.error.help(help), ..self }
    }

    /// Replaces the help by the name in `known` that is similar to `wanted`, if there is one.
    pub fn suggest<'a>(self, wanted: &str, known: impl IntoIterator<Item = &'a str>) -> Failure {
        Failure { error: self.error.suggest(wanted, known), ..self }
    }

    pub fn code(self, code: Code) -> Failure {
        Failure { code, ..self }
    }

    /// Returns the message, each cause and the suggestion, on a line each. Empty for a broken pipe.
    pub fn render(&self) -> String {
        let client::Error { message, causes, help, .. } = &self.error;
        if message.is_empty() {
            return String::new();
        }
        // Further lines are indented, so that a quoted text cannot look like other output.
        let indented = |text: &str| text.lines().map(one_line).collect::<Vec<_>>().join("\n  ");
        let mut text = format!("{} {}\n", "error:".red().bold(), indented(message));
        for cause in causes {
            text.push_str(&format!("  {} {}\n", "because:".dimmed(), indented(cause)));
        }
        if let Some(help) = help {
            text.push_str(&format!("{} {help}\n", "help:".cyan()));
        }
        text
    }

    pub fn error(&self) -> &client::Error {
        &self.error
    }

    pub fn exit_code(&self) -> Code {
        self.code
    }
}

/// Turns the error of a result into the cause of a [`Failure`].
pub trait OrFail<T> {
    fn or_fail(self, message: impl Into<String>) -> Result<T, Failure>;

    /// Fails with a message such as `cannot read /etc/hosts`.
    fn or_cannot(self, verb: &str, path: &Path) -> Result<T, Failure>;
}

impl<T, E: Into<Box<dyn Error + Send + Sync>>> OrFail<T> for Result<T, E> {
    fn or_fail(self, message: impl Into<String>) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(message).caused_by(error))
    }

    fn or_cannot(self, verb: &str, path: &Path) -> Result<T, Failure> {
        self.or_fail(format!("cannot {verb} {}", path.display()))
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        let is_invalid = error.reason == Some(Reason::Invalid);
        Failure { error, code: if is_invalid { Code::InvalidManifest } else { Code::UsageOrConnection } }
    }
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Failure {
        client::Error::from(status).into()
    }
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
        assert_eq!(Failure::from(refused).error.message, "port 80 is taken");
        let invalid = proto::reason::refuse(Reason::Invalid, "replicas: 10001 is too many");
        assert_eq!(Failure::from(invalid).code, Code::InvalidManifest);
    }
}

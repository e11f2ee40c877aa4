//! Commands of the CLI on this host, for clusters that run elsewhere or under another name.

use std::{
    ffi::OsString,
    path::Path,
    process::{Command, Stdio},
};

use crate::cluster::{CommandOutput, output_with_stdin, program};

/// The CLI with a selected cluster.
#[derive(Clone, Debug)]
pub struct Cli {
    /// The environment variable that selects the cluster, and its value.
    cluster: (&'static str, OsString),
}

impl Cli {
    /// Uses the socket of a server on this host.
    pub fn at_socket(socket: &Path) -> Cli {
        Cli { cluster: ("WHARF_SOCKET", socket.into()) }
    }

    /// Uses the server addresses in an access token.
    pub fn with_token(token: &str) -> Cli {
        Cli { cluster: ("WHARF_TOKEN", token.into()) }
    }

    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_with_stdin(args, Stdio::null())
    }

    pub fn run_with_stdin(&self, args: &[&str], stdin: Stdio) -> CommandOutput {
        let (variable, value) = &self.cluster;
        output_with_stdin(Command::new(program()).args(args).env(variable, value), stdin)
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(output.code, 0, "wharf {args:?}: {output:#?}");
        output.stdout
    }
}

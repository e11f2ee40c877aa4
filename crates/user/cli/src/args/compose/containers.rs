//! Arguments of the commands for the containers of a Compose project.

use std::path::PathBuf;

use clap::{ArgAction, Args as ClapArgs};

use super::{Pull, Services, read_service, read_slot};
use crate::args::{
    self, completion,
    container::{Variable, read_variable},
    target::Target,
};

/// The connection of a command to the standard streams of wharf.
#[derive(Clone, Debug, ClapArgs)]
pub struct Streams {
    /// Do not allocate a terminal. By default, the command gets one if wharf runs in a terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY", overrides_with = "no_tty")]
    pub no_tty: bool,
    #[arg(short, long, hide = true)]
    pub tty: bool,
    /// With `false`, the command gets no standard input
    #[arg(short, long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", hide_possible_values = true)]
    pub interactive: bool,
    /// End when the command has started
    #[arg(short, long)]
    pub detach: bool,
}

/// The settings in which a command differs from the program of its service.
#[derive(Clone, Debug, ClapArgs)]
pub struct Process {
    /// Set an environment variable. Without a value, that of the shell or of .env is used (repeatable)
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = read_variable)]
    pub env: Vec<Variable>,
    /// User, optionally with a group
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR", value_parser = args::container::read_absolute)]
    pub workdir: Option<String>,
}

#[derive(Clone, Copy, Debug, ClapArgs)]
pub struct Index {
    /// Number of the replica
    #[arg(long, value_name = "N")]
    index: Option<u32>,
}

impl Index {
    /// Returns the target with this slot. Docker takes 0 for no choice.
    pub fn of(self, target: Target) -> Target {
        Target { slot: self.index.filter(|slot| *slot > 0).or(target.slot), ..target }
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The exit code is that of the command, or 1 if it could not be run. As under Docker, the command and \
its child processes continue when wharf ends."
)]
pub struct Exec {
    #[command(flatten)]
    pub streams: Streams,
    #[command(flatten)]
    pub process: Process,
    #[command(flatten)]
    pub index: Index,
    /// Container (default: that of the service)
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Service of the project
    #[arg(value_name = "SERVICE", value_parser = read_slot, add = completion::services())]
    pub target: Target,
    /// Command and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    pub command: Vec<String>,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "Dependencies are deployed first. The container is removed when the command ends. The exit code is \
that of the command, or 1 if it could not be run."
)]
pub struct Run {
    #[command(flatten)]
    pub consent: crate::args::Consent,
    #[command(flatten)]
    pub streams: Streams,
    #[command(flatten)]
    pub process: Process,
    /// Read environment variables from a file (repeatable)
    #[arg(long, value_name = "FILE")]
    pub env_from_file: Vec<PathBuf>,
    /// Run this command instead of the entrypoint
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub entrypoint: Option<String>,
    /// Mount a volume. A local path is copied into the container, and changed files are copied back (repeatable)
    #[arg(short, long = "volume", alias = "volumes", value_name = "SOURCE:TARGET[:ro]")]
    pub volumes: Vec<String>,
    /// Add a capability (repeatable)
    #[arg(long, value_name = "NAME")]
    pub cap_add: Vec<String>,
    /// Drop a capability (repeatable)
    #[arg(long, value_name = "NAME")]
    pub cap_drop: Vec<String>,
    /// Add a label (repeatable)
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = args::target::read_label)]
    pub labels: Vec<(String, String)>,
    /// Name of the job that has the container
    #[arg(long, value_parser = read_service)]
    pub name: Option<Target>,
    /// Deploy no dependencies
    #[arg(long)]
    pub no_deps: bool,
    /// Build the images, even if the cluster has them
    #[arg(long)]
    pub build: bool,
    /// always: look up the tags of the images again
    #[arg(long, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Delete the services that the project no longer contains
    #[arg(long)]
    pub remove_orphans: bool,
    /// Refused if the service publishes ports, which only replicas can do
    #[arg(short = 'P', long, hide = true)]
    pub service_ports: bool,
    /// Remove the container at its end. Without this option, a note says that it is removed too
    #[arg(long, overrides_with = "rm")]
    pub rm: bool,
    /// Accepted for users of Compose: pulls and builds are always quiet
    #[arg(long = "quiet-pull", alias = "quiet-build", hide = true, action = ArgAction::Count)]
    implied: u8,
    /// Service of the project, and the arguments of its entrypoint (default: the command of the service)
    // One argument for both, because clap would take an option after the service for one of wharf.
    #[arg(value_name = "SERVICE", trailing_var_arg = true, required = true, add = completion::services())]
    words: Vec<String>,
}

impl Run {
    pub fn service(&self) -> Result<Target, String> {
        read_service(self.words.first().map_or("", String::as_str))
    }

    pub fn command(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The local path - stands for a tar archive in the standard input or output. Without --index, files \
are copied to all replicas, and from the first."
)]
#[group(id = "compose_cp")]
pub struct Cp {
    #[command(flatten)]
    pub paths: args::Cp,
    #[command(flatten)]
    pub index: Index,
    /// Follow a symbolic link that is the local source
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Accepted for users of Compose: owners are always kept
    #[arg(short, long, hide = true)]
    archive: bool,
}

#[derive(Clone, Copy, Debug, Default, ClapArgs)]
pub struct LogStyle {
    /// Use no colours
    #[arg(long)]
    pub no_color: bool,
    /// Print lines without the name of their replica
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Whether the standard error of containers goes to that of wharf.
    #[arg(skip)]
    pub separates_streams: bool,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(mut_arg("names", |names| names.value_parser(read_slot)))]
#[command(mut_arg("follow", |follow| follow.help("Continue to print new lines until all containers have ended")))]
#[command(mut_arg("until", |until| until.help("Show lines before a time, or older than a duration")))]
#[group(id = "compose_logs")]
pub struct Logs {
    #[command(flatten)]
    pub own: args::Logs,
    #[command(flatten)]
    pub index: Index,
    #[command(flatten)]
    pub style: LogStyle,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Wait {
    #[command(flatten)]
    pub services: Services,
    /// Then delete the services of the project
    #[arg(long)]
    pub down_project: bool,
}

//! Arguments for Compose projects: the options of their files, and the commands that users of Compose expect.

use std::{path::PathBuf, time::Duration};

use clap::{ArgAction, Args as ClapArgs, Subcommand, ValueEnum};

use super::{
    Cp, Exec, Lifecycle, Logs, OutputFormat, Ps, Scale, Variables, completion,
    container::{Variable, read_variable},
    target::{Target, read_service},
    value::read_duration,
};

const HEADING: &str = "Options for Compose files";

/// The options with which `docker compose` reads a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, ClapArgs)]
pub struct ComposeOptions {
    /// Read variables from this file instead of .env (repeatable)
    #[arg(long = "env-file", value_name = "FILE", help_heading = HEADING)]
    pub env_files: Vec<PathBuf>,
    /// Also use the services of this profile (repeatable)
    #[arg(long = "profile", value_name = "NAME", help_heading = HEADING)]
    pub profiles: Vec<String>,
    /// Folder that paths are relative to (default: that of the first file)
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub project_directory: Option<PathBuf>,
    /// Name of the project, which is the namespace unless -n names another (default: `name`, or that of the folder)
    #[arg(short, long, value_name = "NAME", help_heading = HEADING)]
    pub project_name: Option<String>,
}

/// The files of one project.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct ProjectFiles {
    /// Compose files to merge, a folder, or - for standard input (default: the current folder)
    #[arg(short, long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub variables: Variables,
}

impl ProjectFiles {
    /// Adds the options that came earlier in the command line.
    pub fn follow(&mut self, earlier: ProjectFiles) {
        let ProjectFiles { files, variables: Variables { set, compose } } = earlier;
        let ComposeOptions { env_files, profiles, project_directory, project_name } = compose;
        self.files.splice(0..0, files);
        self.variables.set.splice(0..0, set);
        let own = &mut self.variables.compose;
        own.env_files.splice(0..0, env_files);
        own.profiles.extend(profiles);
        own.project_directory = own.project_directory.take().or(project_directory);
        own.project_name = own.project_name.take().or(project_name);
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = "Examples:
  wharf convert -f compose.yaml > shop.yaml   continue with manifests
  wharf convert --profile debug -o json       the project in this folder, as a list

The command needs no cluster, and builds no images. The output contains the values of secrets. The exit code is 2 if a \
file is invalid.")]
#[command(mut_arg("output", |output| output.alias("format").help("Output format: yaml (default), json, name or jsonpath=TEMPLATE")))]
#[command(mut_arg("files", |files| files.num_args(1..)))]
pub struct Convert {
    #[command(flatten)]
    pub project: ProjectFiles,
    #[command(flatten)]
    pub format: OutputFormat,
    /// `wharf compose config --quiet`.
    #[arg(skip)]
    pub only_checks: bool,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "Like `wharf apply --wait -f .`, with the same exit codes. Without -d, it then follows the logs; \
Ctrl-C ends that, and the services continue to run."
)]
pub struct Up {
    /// Deploy only these services and those that they depend on
    #[arg(value_name = "SERVICE", value_parser = read_service, add = completion::services())]
    pub services: Vec<Target>,
    #[command(flatten)]
    pub project: ProjectFiles,
    /// End after the rollouts, without following the logs
    #[arg(short, long)]
    pub detach: bool,
    /// The same as --detach
    #[arg(long)]
    pub wait: bool,
    /// If the deploy fails, take back all its changes (exit code 3), or say why that is not possible (4)
    #[arg(long)]
    pub atomic: bool,
    /// Accepted for users of Compose: images are built in any case
    #[arg(long, hide = true, conflicts_with = "no_build")]
    build: bool,
    /// Build no images, and use those that were pushed before
    #[arg(long)]
    pub no_build: bool,
    /// Accept changed mounts of a Compose project, even if a service loses access to its present volume or files
    #[arg(long)]
    pub change_mounts: bool,
    /// Deploy even if the namespace seems to belong to another Compose project, and take over its services and volumes
    #[arg(long)]
    pub take_over: bool,
    /// always: look up the tags of all images again, also with `imagePolicy: keep`, the default in Compose files
    #[arg(long, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Also delete the objects that the project no longer contains, but no volumes
    #[arg(long, alias = "prune", conflicts_with = "services")]
    pub remove_orphans: bool,
    /// Stop waiting after this time (exit code 5); the change itself continues
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
    pub timeout: Duration,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Down {
    #[command(flatten)]
    pub project: ProjectFiles,
    /// Also delete the project's named and anonymous volumes with their data. External volumes and those of data
    /// folders are kept
    #[arg(short, long)]
    pub volumes: bool,
    /// Also delete the services that the project no longer contains
    #[arg(long)]
    pub remove_orphans: bool,
    /// Stop waiting after this time (exit code 5); the deletion continues
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = read_duration)]
    pub timeout: Duration,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Compose {
    #[command(flatten)]
    pub project: ProjectFiles,
    #[command(subcommand)]
    pub verb: ComposeVerb,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ComposeVerb {
    /// Deploy the project, and follow its logs
    Up(Up),
    /// Delete the services of the project, but not their volumes
    Down(Down),
    /// Print the project as manifests
    #[command(alias = "convert")]
    Config(Convert),
    /// List the replicas of the project
    Ps(Ps),
    /// Print the logs of the project
    Logs(Logs),
    /// Run a command in a running container
    Exec(Exec),
    /// Run a command in a new container of a service, with its volumes
    Run(ComposeRun),
    /// Copy files between a replica and this host
    Cp(Cp),
    #[command(flatten)]
    Lifecycle(Lifecycle),
    /// Set the number of replicas of a service
    Scale(Scale),
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "Missing dependencies are deployed first. If the service is running, the command uses its deployed image \
                  and settings."
)]
pub struct ComposeRun {
    #[arg(skip)]
    pub project: ProjectFiles,
    /// Do not allocate a terminal. By default, the command gets one if wharf runs in a terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    pub no_tty: bool,
    /// Set an environment variable. Without a value, the value in the environment of wharf is used
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = read_variable)]
    pub env: Vec<Variable>,
    /// User, optionally with a group
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Run this instead of the entrypoint
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Deploy no dependencies
    #[arg(long)]
    pub no_deps: bool,
    /// Accepted for users of Compose: the container is always removed, and has the standard input
    #[arg(long = "rm", short = 'i', short_alias = 't', aliases = ["interactive", "tty"])]
    #[arg(hide = true, action = ArgAction::Count)]
    pub implied: u8,
    /// Service or job of the project
    #[arg(value_parser = read_service, add = completion::services())]
    pub service: Target,
    /// Arguments of the entrypoint (default: the command of the service)
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    Policy,
    Always,
}

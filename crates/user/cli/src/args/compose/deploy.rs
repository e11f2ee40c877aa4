//! Arguments of the commands that deploy and delete the services of a Compose project, and prepare their images.

use std::time::Duration;

use clap::{ArgAction, Args as ClapArgs, ValueEnum, builder::BoolishValueParser};
use model::{ImagePolicy, Instruction, Millis};

use super::{LogStyle, ProjectFiles, Services, read_service};
use crate::args::{
    container::{Variable, read_variable},
    target::Target,
    value::read_duration,
};

#[derive(Clone, Debug, Default, ClapArgs)]
#[command(
    after_help = crate::args::choices::deploy("Examples:
  wharf up -d       deploy the project in this folder
  wharf up -d web   deploy one service with its dependencies

The exit codes are those of `wharf apply`. Without -d, the command then follows the logs \
until all containers have ended. Ctrl-C ends that, and the services continue to run.

`wharf up` builds all images, and waits until the replicas are ready. Like Docker, `wharf compose up` builds only \
missing images, runs ended scripts again, and waits only for the start of a new service.

Unlike Docker, both keep waiting for a service that crashes, until it is ready or has missed its \
deadline (by default 5m). --wait-timeout shortens that.")
)]
#[group(id = "up_options")]
pub struct Up {
    #[command(flatten)]
    pub services: Services,
    #[command(flatten)]
    pub project: ProjectFiles,
    /// End after the rollouts, without following the logs
    #[arg(short, long)]
    pub detach: bool,
    /// Like --detach, and also wait until new services are ready, as `wharf up` always does
    #[arg(long)]
    pub wait: bool,
    /// Like --detach, but return as soon as the cluster has the deploy, without its result
    #[arg(long, conflicts_with_all = ["wait", "abort_on_container_exit", "abort_on_container_failure", "exit_code_from"])]
    pub no_wait: bool,
    /// Stop waiting after this number of seconds (exit code 5)
    #[arg(long, value_name = "SECONDS")]
    pub wait_timeout: Option<u64>,
    /// With a unit, such as 5m: the same as --wait-timeout (default: 15m)
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = Timeout::read)]
    pub timeout: Option<Timeout>,
    #[command(flatten)]
    pub atomicity: crate::args::Atomicity,
    /// With `folders: host`: stop the services whose data is in volumes, and put it into the project's folders
    #[arg(long, conflicts_with = "services")]
    pub move_data: bool,
    /// Deploy nothing if a newer Git commit is deployed (exit code 7)
    #[arg(long)]
    pub refuse_older: bool,
    #[command(flatten)]
    pub result: crate::args::ReleaseOutput,
    #[command(flatten)]
    pub creation: Creation,
    /// Like --detach, but new containers stay stopped until `wharf compose start`
    #[arg(long, conflicts_with_all = ["wait", "abort_on_container_exit", "abort_on_container_failure", "exit_code_from"])]
    pub no_start: bool,
    /// Deploy the named services without those that they depend on
    #[arg(long)]
    pub no_deps: bool,
    /// Replace the containers of dependencies even if they have not changed
    #[arg(long, conflicts_with = "no_recreate")]
    pub always_recreate_deps: bool,
    /// Replace the containers, and delete their anonymous volumes
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    pub renew_anon_volumes: bool,
    #[command(flatten)]
    pub attachment: Attachment,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Create {
    #[command(flatten)]
    pub services: Services,
    #[command(flatten)]
    pub creation: Creation,
}

/// The options that decide which containers are created, and from which images.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Creation {
    /// Build all images, as `wharf up` always does; `wharf compose` otherwise builds only missing ones
    #[arg(long, conflicts_with = "no_build")]
    pub build: bool,
    /// Build no images, and use those that were pushed before
    #[arg(long)]
    pub no_build: bool,
    /// Build all images without a cache, also those with `builds: reuse`
    #[arg(long, conflicts_with = "no_build")]
    pub no_cache: bool,
    /// always: look up the tags of all images again
    #[arg(long, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Replace the containers even if they have not changed
    #[arg(long, conflicts_with = "no_recreate")]
    pub force_recreate: bool,
    /// Leave the containers that exist as they are
    #[arg(long)]
    pub no_recreate: bool,
    /// Set the number of replicas of a service (repeatable)
    #[arg(long, value_name = "SERVICE=N", value_parser = read_scale)]
    pub scale: Vec<(Target, u32)>,
    /// Also delete the objects that the project no longer contains, but no volumes
    #[arg(long, alias = "prune", env = REMOVE_ORPHANS, hide_env_values = true, value_parser = BoolishValueParser::new())]
    pub remove_orphans: bool,
    /// Accept changed mounts, even if a service loses access to its present volume or files
    #[arg(long)]
    pub change_mounts: bool,
    /// Deploy even if the namespace seems to belong to another Compose project, and take over its services and volumes
    #[arg(long)]
    pub take_over: bool,
    #[command(flatten)]
    pub downgrade: crate::args::Downgrade,
    /// Hide the output of builds
    #[arg(long, hide = true)]
    pub quiet_build: bool,
    /// Accepted for users of Compose: the command shows no progress of pulls
    #[arg(long = "quiet-pull", hide = true, action = ArgAction::Count)]
    implied: u8,
    #[command(flatten)]
    pub consent: crate::args::Consent,
}

const REMOVE_ORPHANS: &str = "COMPOSE_REMOVE_ORPHANS";

/// The options for the time in which `up` follows the logs.
#[derive(Clone, Debug, Default, ClapArgs)]
#[command(next_help_heading = "Options without --detach")]
pub struct Attachment {
    /// Stop all services when a container ends, and return its exit code
    #[arg(long, conflicts_with_all = ["detach", "wait", "abort_on_container_failure"])]
    pub abort_on_container_exit: bool,
    /// The same, but only when a container fails
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    pub abort_on_container_failure: bool,
    /// Like --abort-on-container-exit, but return the exit code of this service
    #[arg(long, value_name = "SERVICE", value_parser = read_service, conflicts_with_all = ["detach", "wait"])]
    pub exit_code_from: Option<Target>,
    /// Follow only this service (repeatable)
    #[arg(long, value_name = "SERVICE", value_parser = read_service, conflicts_with_all = ["detach", "wait"])]
    pub attach: Vec<Target>,
    /// Do not follow this service (repeatable)
    #[arg(long, value_name = "SERVICE", value_parser = read_service)]
    pub no_attach: Vec<Target>,
    /// Also follow the dependencies of the named services
    #[arg(long, conflicts_with_all = ["detach", "wait", "attach"])]
    pub attach_dependencies: bool,
    /// Print the time of each line
    #[arg(long)]
    pub timestamps: bool,
    #[command(flatten)]
    pub style: LogStyle,
    /// Accepted for users of Compose: wharf has no menu
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    menu: Option<bool>,
}

impl Attachment {
    pub fn aborts(&self) -> bool {
        self.abort_on_container_exit || self.abort_on_container_failure || self.exit_code_from.is_some()
    }
}

/// The value of `--timeout`, which has two meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// A number of seconds, as under Docker: the time between the stop signal and SIGKILL.
    Stop(Millis),
    /// A duration with a unit: the time for which the command waits.
    Wait(Duration),
}

impl Timeout {
    pub(super) fn read(text: &str) -> Result<Timeout, String> {
        read_grace(text).map(Timeout::Stop).or_else(|_| read_duration(text).map(Timeout::Wait))
    }

    pub fn of_stop(self) -> Option<Millis> {
        if let Timeout::Stop(time) = self { Some(time) } else { None }
    }

    pub fn of_wait(self) -> Option<Duration> {
        if let Timeout::Wait(time) = self { Some(time) } else { None }
    }
}

/// Parses Docker's timeout of a stop: seconds, or a negative number for no limit.
pub(super) fn read_grace(text: &str) -> Result<Millis, String> {
    let seconds: i32 = text.parse().map_err(|_| format!("{text:?} is not a number of seconds"))?;
    Ok(u64::try_from(seconds).map_or(Instruction::MAX_GRACE, Millis::from_secs))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    #[default]
    Policy,
    Always,
    #[value(alias = "build")]
    Missing,
    Never,
}

impl Pull {
    /// Returns the policy that replaces those of the files.
    pub fn policy(self) -> Option<ImagePolicy> {
        match self {
            Pull::Policy => None,
            Pull::Always => Some(ImagePolicy::Always),
            Pull::Missing => Some(ImagePolicy::Missing),
            Pull::Never => Some(ImagePolicy::Never),
        }
    }
}

pub fn read_scale(text: &str) -> Result<(Target, u32), String> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=N, such as web=3")?;
    Ok((read_service(service)?, crate::args::change::read_replicas(number)?))
}

#[derive(Clone, Debug, ClapArgs)]
#[command(mut_arg("words", |words| words.num_args(1..).value_name("SERVICE=N").help("Services with their numbers of replicas")))]
#[group(id = "compose_scale")]
pub struct Scale {
    #[command(flatten)]
    pub own: crate::args::Scale,
    /// Deploy no dependencies
    #[arg(long)]
    pub no_deps: bool,
}

#[derive(Clone, Debug, Default, ClapArgs)]
#[command(after_help = "A service stops after those that depend on it, which are deleted with it.

Examples:
  wharf down      delete the services, and keep their data
  wharf down -v   delete their volumes too")]
pub struct Down {
    #[command(flatten)]
    pub services: Services,
    #[command(flatten)]
    pub project: ProjectFiles,
    /// Also delete the project's named and anonymous volumes with their data. External volumes and those of data
    /// folders are kept
    #[arg(short, long)]
    pub volumes: bool,
    /// Delete the data of these volumes at once. Otherwise `wharf volume adopt` can bring it back for a day
    #[arg(long, requires = "volumes")]
    pub now: bool,
    /// Also delete the services that the project no longer contains
    #[arg(long, env = REMOVE_ORPHANS, hide_env_values = true, value_parser = BoolishValueParser::new())]
    pub remove_orphans: bool,
    /// Also delete built images. local: those without `image`. Nodes remove pulled images by themselves
    #[arg(long, value_name = "WHICH")]
    pub rmi: Option<RemovedImages>,
    /// Seconds until containers are killed. With a unit, such as 1m: stop waiting then (exit code 5; default: 5m)
    #[arg(short, long, value_name = "TIME", allow_negative_numbers = true, value_parser = Timeout::read)]
    pub timeout: Option<Timeout>,
    #[command(flatten)]
    pub consent: crate::args::Consent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RemovedImages {
    Local,
    All,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Remove {
    #[command(flatten)]
    pub services: Services,
    /// Ask no question
    #[arg(short, long)]
    pub force: bool,
    /// Also delete services that run
    #[arg(short, long)]
    pub stop: bool,
    /// Also delete their anonymous volumes
    #[arg(short, long)]
    pub volumes: bool,
    /// Accepted for users of Compose, where it has no effect
    #[arg(short, long, hide = true)]
    all: bool,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct PullImages {
    #[command(flatten)]
    pub services: Services,
    /// Also pull the images of their dependencies
    #[arg(long)]
    pub include_deps: bool,
    /// Leave out the images that can be built
    #[arg(long)]
    pub ignore_buildable: bool,
    /// Succeed even if an image cannot be pulled
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// always: ignore `pull_policy`. missing: leave out the images that services already have
    #[arg(long, value_name = "WHEN", default_value = "policy")]
    pub policy: Pull,
    /// Accepted for users of Compose, where they have no effect
    #[arg(long = "no-parallel", alias = "parallel", hide = true, action = ArgAction::Count)]
    implied: u8,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Build {
    #[command(flatten)]
    pub services: Services,
    /// Also build their dependencies
    #[arg(long)]
    pub with_dependencies: bool,
    /// Set a build argument. Without a value, that of the shell or of .env is used (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = read_variable)]
    pub build_arg: Vec<Variable>,
    /// Do not use the builder's cache
    #[arg(long)]
    pub no_cache: bool,
    /// Pull newer base images
    #[arg(long)]
    pub pull: bool,
    /// Also push the images to the registries in their names
    #[arg(long)]
    pub push: bool,
    /// SSH agent or keys for the builder, such as `default`
    #[arg(long, value_name = "KEYS")]
    pub ssh: Option<String>,
    /// Builder of Docker's buildx
    #[arg(long, value_name = "NAME")]
    pub builder: Option<String>,
    /// Memory limit of the build
    #[arg(short, long, value_name = "SIZE")]
    pub memory: Option<String>,
    /// Accepted for users of Compose, where they have no effect
    #[arg(long = "parallel", aliases = ["compress", "force-rm", "no-rm"], hide = true, action = ArgAction::Count)]
    implied: u8,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Push {
    #[command(flatten)]
    pub services: Services,
    /// Also push the images of their dependencies
    #[arg(long)]
    pub include_deps: bool,
    /// Succeed even if an image cannot be pushed
    #[arg(long)]
    pub ignore_push_failures: bool,
}

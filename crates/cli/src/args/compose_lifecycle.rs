//! Arguments of the commands of `wharf compose` that stop, start, pause and signal containers in place.

use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand};
use model::{Instruction, Millis, observed::signal_number};

use super::{
    completion,
    target::{Target, check_service},
    value::read_duration,
    with_kind,
};
use crate::exit::Failure;

#[derive(Clone, Debug, Subcommand)]
pub enum Lifecycle {
    /// Stop containers, and keep them with their files
    Stop {
        #[command(flatten)]
        services: Services,
        /// Kill the programs after this time; -1 waits for a day (default: `stop_grace_period`)
        #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true, value_parser = read_grace)]
        timeout: Option<Millis>,
    },
    /// Start containers that were stopped or have ended, after their dependencies
    Start {
        #[command(flatten)]
        services: Services,
        /// Wait until the services are healthy
        #[arg(long)]
        wait: bool,
        /// Stop waiting after this time; 0 sets no limit
        #[arg(long, value_name = "SECONDS", default_value_t = 0)]
        wait_timeout: u32,
    },
    /// Stop containers and start them again, with their files
    Restart {
        #[command(flatten)]
        services: Services,
        /// Do not restart the services that depend on them with `restart: true`
        #[arg(long)]
        no_deps: bool,
        /// Kill the programs after this time. With a unit, as in 5m: stop waiting after this time (exit code 5)
        #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true, value_parser = read_timeout)]
        timeout: Option<RestartTimeout>,
        /// Wait until the replicas are available
        #[arg(long)]
        wait: bool,
    },
    /// Kill containers, or send their programs a signal
    Kill {
        #[command(flatten)]
        services: Services,
        /// Name or number of the signal
        #[arg(short, long, default_value = "SIGKILL", value_parser = read_signal)]
        signal: u8,
        /// Include the services that the project no longer contains
        #[arg(long)]
        remove_orphans: bool,
    },
    /// Freeze the processes of containers
    Pause {
        #[command(flatten)]
        services: Services,
    },
    /// Let paused containers continue
    Unpause {
        #[command(flatten)]
        services: Services,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Services {
    /// Names of the services (default: all of the project)
    #[arg(id = "services", value_name = "SERVICE", value_parser = check_service, add = completion::services())]
    words: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartTimeout {
    Grace(Millis),
    Wait(Duration),
}

impl Lifecycle {
    pub fn targets(&self) -> Result<Vec<Target>, Failure> {
        let (Lifecycle::Stop { services, .. }
        | Lifecycle::Start { services, .. }
        | Lifecycle::Restart { services, .. }
        | Lifecycle::Kill { services, .. }
        | Lifecycle::Pause { services }
        | Lifecycle::Unpause { services }) = self;
        with_kind(&services.words).iter().map(|word| word.parse().map_err(Failure::new)).collect()
    }
}

/// Parses Docker's timeout of a stop: seconds, or a negative number for no limit.
pub fn read_grace(text: &str) -> Result<Millis, String> {
    let seconds: i32 = text.parse().map_err(|_| format!("{text:?} is not a number of seconds"))?;
    Ok(u64::try_from(seconds).map_or(Instruction::MAX_GRACE, Millis::from_secs))
}

fn read_timeout(text: &str) -> Result<RestartTimeout, String> {
    read_grace(text).map(RestartTimeout::Grace).or_else(|_| read_duration(text).map(RestartTimeout::Wait))
}

fn read_signal(text: &str) -> Result<u8, String> {
    signal_number(text)
        .ok_or_else(|| format!("{text:?} is not a signal; expected a name such as HUP, or a number"))
}

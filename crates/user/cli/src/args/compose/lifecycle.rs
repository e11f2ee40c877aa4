//! Arguments of the commands of `wharf compose` that stop, start, pause and signal containers in place.

use clap::Subcommand;
use model::{Millis, observed::signal_number};

use super::{Services, Timeout, deploy::read_grace};
use crate::args::{Consent, target::Target};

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
    #[command(after_help = crate::args::choices::restart("Example:
  wharf compose restart web"))]
    Restart {
        #[command(flatten)]
        services: Services,
        /// Do not restart the services that depend on them with `restart: true`
        #[arg(long)]
        no_deps: bool,
        /// Kill the programs after this time. With a unit, as in 5m: stop waiting after this time (exit code 5)
        #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true, value_parser = Timeout::read)]
        timeout: Option<Timeout>,
        /// Wait until the replicas are available
        #[arg(long)]
        wait: bool,
        /// Deploy the services whose mounted files have changed, as `up` does, and restart the others
        #[arg(long)]
        deploy: bool,
        #[command(flatten)]
        consent: Consent,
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

impl Lifecycle {
    pub fn targets(&self) -> &[Target] {
        let (Lifecycle::Stop { services, .. }
        | Lifecycle::Start { services, .. }
        | Lifecycle::Restart { services, .. }
        | Lifecycle::Kill { services, .. }
        | Lifecycle::Pause { services }
        | Lifecycle::Unpause { services }) = self;
        &services.named
    }
}

fn read_signal(text: &str) -> Result<u8, String> {
    signal_number(text)
        .ok_or_else(|| format!("{text:?} is not a signal; expected a name such as HUP, or a number"))
}

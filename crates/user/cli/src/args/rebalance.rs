//! Arguments of `wharf rebalance`.

use std::time::Duration;

use clap::Args as ClapArgs;

use super::{
    OutputFormat, completion,
    target::{Target, read_service},
    value::read_duration,
};

#[derive(Clone, Debug, ClapArgs)]
#[command(
    long_about = "Move replicas so that each service is spread evenly over the nodes.

Replicas are replaced as in a rollout, with the order, maxSurge and maxUnavailable of their service. \
                  Replicas with volumes move only with --volumes. The command waits until the moves are done.",
    after_help = "Examples:
  wharf rebalance --dry-run      show what would move in this namespace
  wharf rebalance -A             rebalance the services of all namespaces
  wharf rebalance db --volumes   also move replicas with their data

Exit code 0 means that all listed moves are done. Replicas that have to stay are listed with the reason.
Ctrl-C stops waiting (exit code 130); the moves continue."
)]
pub struct Rebalance {
    /// Services to rebalance (default: all services of the namespace)
    #[arg(value_name = "SERVICE", value_parser = read_service, add = completion::services())]
    pub services: Vec<Target>,
    /// Rebalance the services of all namespaces
    #[arg(short = 'A', long, conflicts_with = "services")]
    pub all_namespaces: bool,
    /// Print what would move, without moving it
    #[arg(long)]
    pub dry_run: bool,
    /// Also move replicas with volumes; each stops while the last changes of its data are copied
    #[arg(long)]
    pub volumes: bool,
    /// Do not wait until the replicas have moved
    #[arg(long)]
    pub no_wait: bool,
    /// Stop waiting after this time (exit code 5); the moves continue
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub format: OutputFormat,
}

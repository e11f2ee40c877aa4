//! The arguments of `wharf audit`.

use clap::Args as ClapArgs;

use super::{ListOptions, value::Since};

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "Without -n, the entries of all namespaces and of the cluster are shown. The exit code is 1 if \
the entries of a server are missing.

Examples:
  wharf audit -n shop --verb apply         who has deployed in the namespace shop
  wharf audit --outcome refused -o wide    refused requests, with their addresses"
)]
pub struct Audit {
    /// Show only requests with this token (its name or ID), or those of `root`
    #[arg(long, value_name = "NAME")]
    pub who: Option<String>,
    /// Show only this kind of request, such as apply, exec or "read secret"
    #[arg(long, value_name = "VERB")]
    pub verb: Option<String>,
    /// Show only requests with this outcome
    #[arg(long, value_name = "OUTCOME", value_parser = client::audit::OUTCOMES)]
    pub outcome: Option<String>,
    /// Show entries after a time, such as 2026-01-31 or "2026-01-31 12:00", or younger than a duration, such as 10m
    #[arg(long, value_name = "WHEN", value_parser = Since::read)]
    pub since: Option<Since>,
    /// Number of the newest entries to show
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    #[command(flatten)]
    pub list: ListOptions,
}

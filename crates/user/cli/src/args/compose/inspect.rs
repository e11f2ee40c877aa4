//! Arguments of the commands that show a Compose project.

use clap::{Args as ClapArgs, ValueEnum};

use super::{Index, ProjectFiles, Services, read_slot};
use crate::{
    args::{SelectedObjects, completion, target::Target},
    output::records::Format,
};

#[derive(Clone, Debug, ClapArgs)]
#[command(mut_arg("all_namespaces", |all| all.short('a').short_alias(None).short_alias('A').long("all").alias("all-namespaces").help("Also list containers that have ended")))]
#[command(mut_arg("names", |names| names.value_name("SERVICE").help("Services of the project (default: all)")))]
pub struct Ps {
    #[command(flatten)]
    pub objects: SelectedObjects,
    /// Print only the names of the services
    #[arg(long)]
    pub services: bool,
    /// List only containers in this state (repeatable)
    #[arg(long, value_name = "STATE")]
    pub status: Vec<State>,
    /// The same as --status
    #[arg(long, value_name = "status=STATE", value_parser = read_filter)]
    pub filter: Vec<State>,
    /// Print Docker's fields: table, json, or a template such as '{{.Service}} {{.Health}}'
    #[arg(long, value_name = "FORMAT", value_parser = Format::read)]
    pub format: Option<Format>,
    /// With `false`, leave out the services that the project no longer contains
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", hide_possible_values = true)]
    pub orphans: bool,
    /// Accepted for users of Compose: nothing is truncated
    #[arg(long, hide = true)]
    no_trunc: bool,
}

/// The state of a container in Docker's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum State {
    Created,
    Running,
    Paused,
    Restarting,
    Removing,
    Exited,
    /// Its node reports nothing about it.
    Dead,
}

fn read_filter(text: &str) -> Result<State, String> {
    State::from_str(
        text.strip_prefix("status=").ok_or("expected status=STATE, such as status=running")?,
        false,
    )
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Listing {
    #[command(flatten)]
    pub services: Services,
    /// table, json, or a template
    #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = Format::read)]
    pub format: Format,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Projects {
    /// Also list projects in which nothing runs
    #[arg(short, long)]
    pub all: bool,
    /// List only projects whose names contain this text
    #[arg(long, value_name = "name=TEXT", value_parser = |text: &str| text.strip_prefix("name=").map(str::to_owned).ok_or("expected name=TEXT"))]
    pub filter: Option<String>,
    /// table, json, or a template
    #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = Format::read)]
    pub format: Format,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Port {
    #[command(flatten)]
    pub index: Index,
    /// Protocol of the port
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"])]
    pub protocol: String,
    /// Service of the project
    #[arg(value_name = "SERVICE", value_parser = read_slot, add = completion::services())]
    pub target: Target,
    /// Port in the container
    pub port: u16,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Stats {
    #[command(flatten)]
    pub services: Services,
    /// Print the list once, also on a terminal
    #[arg(long)]
    pub no_stream: bool,
    /// Accepted for users of Compose: all replicas are listed, and nothing is truncated
    #[arg(short = 'a', long = "all", alias = "no-trunc", hide = true, action = clap::ArgAction::Count)]
    implied: u8,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Events {
    #[command(flatten)]
    pub services: Services,
    /// Print each event as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Begin with the events after a time, or younger than a duration
    #[arg(long, value_name = "WHEN", value_parser = crate::args::value::Since::read)]
    pub since: Option<crate::args::value::Since>,
    /// End at this time
    #[arg(long, value_name = "WHEN", value_parser = crate::args::value::Since::read)]
    pub until: Option<crate::args::value::Since>,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The output contains the values of variables, which may be passwords. The command needs a cluster only for a \
project with `x-wharf.variables`, whose values it shows as ***."
)]
#[command(mut_arg("files", |files| files.num_args(1..)))]
pub struct Config {
    #[command(flatten)]
    pub named: Services,
    #[command(flatten)]
    pub project: ProjectFiles,
    /// Format of the Compose file: yaml or json
    #[arg(long, default_value = "yaml")]
    pub format: String,
    /// Write to this file. A format of `wharf convert`, such as json, prints manifests instead
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<String>,
    /// Print only the names of the services
    #[arg(id = "only_services", long = "services", group = "part")]
    pub services: bool,
    /// Print only the names of the volumes
    #[arg(long, group = "part")]
    pub volumes: bool,
    /// Print only the names of the networks
    #[arg(long, group = "part")]
    pub networks: bool,
    /// Print only the names of the models
    #[arg(long, group = "part")]
    pub models: bool,
    /// Print only the names of the profiles
    #[arg(id = "only_profiles", long = "profiles", group = "part")]
    pub profiles: bool,
    /// Print only the names of the images
    #[arg(long, group = "part")]
    pub images: bool,
    /// Print only the variables that the files can use
    #[arg(long, group = "part")]
    pub environment: bool,
    /// Leave the variables in the values, and read no `env_file`
    #[arg(long)]
    pub no_interpolate: bool,
    /// Read no `env_file`
    #[arg(long)]
    pub no_env_resolution: bool,
    /// Accept names of services, networks and volumes that the files lack
    #[arg(long)]
    pub no_consistency: bool,
}

#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Version {
    /// Print only the number
    #[arg(long)]
    pub short: bool,
    /// Output format
    #[arg(short, long, value_parser = ["pretty", "json"])]
    pub format: Option<String>,
}

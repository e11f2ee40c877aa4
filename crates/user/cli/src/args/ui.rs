//! The arguments of `wharf ui`.

use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand};

use super::value::read_duration;

#[derive(Debug, ClapArgs)]
#[command(after_help = "\
The dashboard runs until Ctrl-C, listens only on this machine, and acts with the credentials of the command line. The \
printed address contains a secret key: everybody who has it and reaches the port can do what you can do.")]
pub struct Ui {
    /// Port on this machine (default: 7380, or a free one if that is in use)
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Only print the address
    #[arg(long)]
    pub no_open: bool,
    #[command(subcommand)]
    pub verb: Option<UiVerb>,
}

#[derive(Debug, Subcommand)]
pub enum UiVerb {
    /// Run the dashboard as a service with a route, at which users sign in with an access token
    Publish(Publish),
    /// Delete the service of the published dashboard
    Unpublish,
    /// Serve the published dashboard of the cluster in WHARF_CLUSTER. Its replicas do this
    #[command(hide = true)]
    Serve {
        /// Host name of the route
        host: String,
    },
}

#[derive(Debug, ClapArgs)]
pub struct Publish {
    /// Host name, such as dash.example.com. Without it, the published dashboard keeps its settings, and gets the current
    /// version of wharf, the current CA and the current servers
    #[arg(value_name = "HOST", value_parser = read_host)]
    pub host: Option<String>,
    /// Number of replicas (default: 2, or 1 on a single host)
    #[arg(long, value_name = "N", requires = "host")]
    pub replicas: Option<u32>,
    /// Range of addresses whose clients may open the dashboard, such as 192.168.7.0/24 (repeatable; default: all)
    #[arg(long, value_name = "RANGE", requires = "host")]
    pub allow_from: Vec<String>,
    /// Take the certificate from the cluster's local CA, for a host name that is not public
    #[arg(long, requires = "host")]
    pub local_certificate: bool,
    /// Address at which replicas reach a server (repeatable). By default, the addresses that servers use among themselves
    #[arg(long = "address", value_name = "HOST:PORT")]
    pub addresses: Vec<String>,
    /// Print the manifest instead of applying it
    #[arg(long, requires = "host")]
    pub print: bool,
    /// Stop waiting for the route after this time (exit code 5); the change itself continues
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
    pub timeout: Duration,
}

fn read_host(text: &str) -> Result<String, &'static str> {
    // The manifest checks the rest.
    match text.contains(['*', ':', '/']) {
        true => Err("expected one host name such as dash.example.com, without https://, a port or a path"),
        false => Ok(text.to_ascii_lowercase()),
    }
}

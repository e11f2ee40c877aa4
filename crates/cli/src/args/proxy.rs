//! Arguments of `wharf proxy` and `wharf maintenance`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args as ClapArgs, Subcommand, ValueEnum, value_parser};
use model::{AddressRange, SubnetError};

use super::{OneService, OutputFormat, target::read_label};

#[derive(Clone, Debug, Subcommand)]
pub enum Proxy {
    /// Show the settings, and whether the proxy of each node listens
    Status(OutputFormat),
    /// Change settings of all proxies; the other settings stay as they are
    Configure(Box<ConfigureProxy>),
    /// Print the certificate of the local CA, which signs for names such as shop.localhost
    #[command(after_help = "Example:
  wharf proxy ca > ca.pem && curl --cacert ca.pem https://shop.localhost")]
    Ca,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "A list replaces the previous one. Each call, also without options, makes the cluster retry the
certificates that have failed.

Examples:
  wharf proxy configure --acme-email ops@example.com
  wharf proxy configure --nodes role=edge --trusted-proxies 10.0.0.0/24
  wharf proxy configure --reset nodes,trusted-proxies"
)]
pub struct ConfigureProxy {
    /// Port for HTTP (default: 80)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub http_port: Option<u16>,
    /// Port for HTTPS (default: 443)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub https_port: Option<u16>,
    /// Labels that a node needs to run a proxy (default: all nodes run one)
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = read_label)]
    pub nodes: Option<Vec<(String, String)>>,
    /// Addresses of proxies in front of wharf whose forwarding headers are accepted
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = read_range)]
    pub trusted_proxies: Option<Vec<AddressRange>>,
    /// Addresses of load balancers whose connections begin with a PROXY header
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = read_range)]
    pub proxy_protocol_from: Option<Vec<AddressRange>>,
    /// Directory of the ACME server that issues certificates (default: Let's Encrypt)
    #[arg(long, value_name = "URL")]
    pub acme_directory: Option<String>,
    /// Contact address of the ACME account
    #[arg(long, value_name = "ADDRESS")]
    pub acme_email: Option<String>,
    /// File with CA certificates in PEM, to verify an ACME server that has a private certificate
    #[arg(long, value_name = "FILE")]
    pub acme_ca: Option<PathBuf>,
    /// Restore the defaults of these settings, before the other options apply
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    pub reset: Vec<ProxySetting>,
    /// Move the proxies of existing routes even to ports that other programs use, or that cannot be checked
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub format: OutputFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProxySetting {
    HttpPort,
    HttpsPort,
    Nodes,
    TrustedProxies,
    ProxyProtocolFrom,
    AcmeDirectory,
    AcmeEmail,
    AcmeCa,
}

/// Parses a range in CIDR notation, or a single address.
fn read_range(text: &str) -> Result<AddressRange, SubnetError> {
    text.parse::<IpAddr>().map(AddressRange::of_one).or_else(|_| text.parse())
}

#[derive(Clone, Debug, Subcommand)]
pub enum Maintenance {
    /// Answer with status 503 after the access checks, except on the preview host; replicas continue to run, and
    /// deploys do not end it
    On {
        #[command(flatten)]
        service: OneService,
        /// Text of the page
        #[arg(short, long, value_name = "TEXT")]
        message: Option<String>,
    },
    /// Send requests to the replicas again
    Off {
        #[command(flatten)]
        service: OneService,
    },
}

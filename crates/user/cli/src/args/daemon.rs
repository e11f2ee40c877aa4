//! Arguments of the commands that run until they are stopped: `dev`, `server` and `agent`.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    time::Duration,
};

use clap::Args as ClapArgs;

use super::{DataKeys, Variables, value::read_duration};
use crate::output::options::LogFormat;

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = "Examples:
  wharf dev -f manifests/hello.yaml
  wharf dev --nodes 3 -f manifests/hello.yaml

With --nodes, each host is a network namespace with its own address, name and agent. Clusters of three or \
more hosts have three servers and tolerate the failure of one. Clusters of two hosts have one server, \
because two servers cannot tolerate a failure. The data of each host is in DIR/hosts. To run a command on a \
host: `nsenter --net=DIR/hosts/host-2/netns COMMAND`.

The command prints the address of the dashboard, which contains a secret key.

Access tokens work as in any cluster. Without --nodes, the server accepts them only at 127.0.0.1, on port 7400 \
or the next free one, which it keeps for later starts.

Ctrl-C stops all containers within their stopGrace. Services are stored in DIR and run again at the next start.")]
pub struct Dev {
    /// Manifests or Compose files to apply: files, folders, or - for standard input
    #[arg(short, long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub variables: Variables,
    /// Data folder for state, images and logs
    #[arg(long, value_name = "DIR", default_value = "/var/lib/wharf")]
    pub data: PathBuf,
    /// Number of hosts. From 2 to 9, hosts are simulated with network namespaces
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Delete the state of earlier runs first
    #[arg(long)]
    pub fresh: bool,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Server {
    /// Data folder, prepared by `wharf cluster init` or `wharf join`
    #[arg(long, value_name = "DIR", default_value = "/var/lib/wharf/server")]
    pub data: PathBuf,
    /// Socket for users and the agent on this host
    #[arg(long, value_name = "PATH", default_value = "/run/wharf/wharf.sock")]
    pub listen: PathBuf,
    #[command(flatten)]
    pub data_keys: DataKeys,
    /// Audit log: one line of JSON for each change and refusal, in four files of at most 64 MiB (default: `audit.log`
    /// in the data folder)
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    /// Additional DNS name or IP address in the server's certificate, for Prometheus and container tools (repeatable)
    #[arg(long, value_name = "NAME", value_parser = read_host)]
    pub also_known_as: Vec<String>,
    /// Certificate lifetime. Hosts renew their certificates after two thirds of it
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = read_duration)]
    pub certificate_lifetime: Duration,
    /// Without `wharf cluster init`: accept access tokens on a port of 127.0.0.1, also after later starts
    #[arg(long)]
    pub loopback: bool,
    /// End when the parent process ends
    #[arg(long, hide = true)]
    pub supervised: bool,
    #[command(flatten)]
    pub log: Log,
}

fn read_host(text: &str) -> Result<String, String> {
    let is_name = |text: &str| {
        let is_label = |label: &str| {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
            (1..=63).contains(&label.len())
                && label.bytes().all(allowed)
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // The last part of an IPv4 address is a number, the last label of a host name is not.
        let last = text.rsplit('.').next().unwrap_or_default();
        text.len() <= 253 && text.split('.').all(is_label) && !last.bytes().all(|byte| byte.is_ascii_digit())
    };
    match text.parse::<IpAddr>().is_ok() || is_name(text) {
        true => Ok(text.to_owned()),
        false => {
            Err("expected a host name or an IP address, such as wharf.example.com or 10.0.0.1".to_owned())
        }
    }
}

/// Options for the log on standard error.
#[derive(Clone, Copy, Debug, ClapArgs)]
pub struct Log {
    /// Log format
    #[arg(long = "log-format", value_name = "FORMAT", env = "WHARF_LOG_FORMAT", default_value = "text")]
    pub format: LogFormat,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Agent {
    /// Data folder for images, logs and the state of replicas
    #[arg(long, value_name = "DIR", default_value = "/var/lib/wharf/agent")]
    pub data: PathBuf,
    /// Folder for sockets and other files that are deleted at boot
    #[arg(long, value_name = "DIR", default_value = "/run/wharf/agent")]
    pub run: PathBuf,
    /// Socket of the server on this host, for a host that has not joined a cluster
    #[arg(long, value_name = "PATH", default_value = "/run/wharf/wharf.sock")]
    pub server: PathBuf,
    /// Name of the node (default: that of `wharf join --name`, or the host name)
    #[arg(long)]
    pub name: Option<String>,
    /// Subnet of the replicas on this node, instead of the one assigned by the cluster
    #[arg(long, value_name = "CIDR")]
    pub subnet: Option<model::Subnet>,
    /// Address at which other nodes reach this one (default: they try all its addresses, private ones first)
    #[arg(long, value_name = "IP")]
    pub address: Option<Ipv4Addr>,
    /// Name prefix of the bridge, firewall table and control groups
    #[arg(long, default_value = Agent::PREFIX)]
    pub prefix: String,
    /// Run each replica in a user namespace, so that root in a container is an unprivileged user on the host
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub user_namespaces: bool,
    /// Add rules to other firewalls on this host, such as Docker, ufw and firewalld, that accept the packets of
    /// replicas
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub open_firewalls: bool,
    /// Stop all containers when the agent stops, for local trials: the cluster counts them as running until the agent
    /// has ended. By default they continue to run, and the next agent adopts them
    #[arg(long)]
    pub stop_on_exit: bool,
    /// Adopt running containers only to stop them, then exit. With --stop-on-exit, remove the volumes of images too
    #[arg(long, hide = true)]
    pub stop_now: bool,
    /// End when the parent process ends
    #[arg(long, hide = true)]
    pub supervised: bool,
    #[command(flatten)]
    pub log: Log,
    #[command(flatten)]
    pub registries: Registries,
}

/// Options for pulling images. The agents of `wharf dev` read them from the environment.
#[derive(Clone, Debug, Default, ClapArgs)]
#[command(next_help_heading = "Registries")]
pub struct Registries {
    /// Registries from which images may be pulled, such as `docker.io,ghcr.io`; `none` disables pulling from registries
    #[arg(long = "registries", value_name = "DOMAIN", env = "WHARF_REGISTRIES", value_delimiter = ',')]
    pub allowed: Vec<String>,
    /// Mirror that is tried before the registry itself, such as `docker.io=https://mirror.example`
    #[arg(
        long = "registry-mirror",
        value_name = "DOMAIN=URL",
        env = "WHARF_REGISTRY_MIRRORS",
        value_delimiter = ','
    )]
    pub mirrors: Vec<String>,
    /// Registry to access without TLS. Registries on this host need no option
    #[arg(long = "registry-http", value_name = "DOMAIN", env = "WHARF_REGISTRY_HTTP", value_delimiter = ',')]
    pub plain_http: Vec<String>,
    /// Credential helper that provides logins for all namespaces, such as `gcr.io=gcr` for `docker-credential-gcr`
    #[arg(
        long = "registry-helper",
        value_name = "DOMAIN=NAME",
        env = "WHARF_REGISTRY_HELPERS",
        value_delimiter = ','
    )]
    pub helpers: Vec<String>,
    /// PEM file with additional CA certificates or self-signed certificates of registries
    #[arg(long = "registry-ca", value_name = "FILE", env = "WHARF_REGISTRY_CA")]
    pub authorities: Option<PathBuf>,
}

impl Agent {
    pub const PREFIX: &str = "wharf";
}

//! Arguments of `wharf cluster` and `wharf join`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use model::{HostRole, ReplicaRange, Subnet, TokenId};

use super::{Backup, ListOptions, LockKeys, OutputFormat, Recover, Restore, value::read_duration};

#[derive(Clone, Debug, Subcommand)]
pub enum Cluster {
    /// Create a cluster with this host as its first server
    Init(Init),
    /// Upgrade all hosts over SSH, one after the other; containers continue to run
    Upgrade(super::hosts::Upgrade),
    /// Show the leader, the members and how many servers can fail
    Status(OutputFormat),
    /// List the servers of the cluster
    Members(ListOptions),
    /// Make a server a voter
    Promote {
        /// Name or ID of the server
        server: String,
    },
    /// Make a server a learner: it continues to serve requests, without a vote
    Demote {
        /// Name or ID of the server
        server: String,
    },
    /// Remove a server permanently; its process stops
    Remove {
        /// Name or ID of the server
        server: String,
    },
    /// Transfer leadership to another server
    TransferLeader {
        /// Name or ID of the server (default: the most up-to-date one)
        server: Option<String>,
    },
    /// Back up the state of the cluster to a file, without downtime
    Backup(Backup),
    /// Restore a backup as a new cluster, with this host as its only server
    Restore(Restore),
    /// Restore quorum after the permanent loss of the other servers
    Recover(Recover),
    /// Create a new data key for the server on this host, which encrypts its log and snapshots from now on
    RotateDataKey,
    /// Protect the data keys of a server with another key file or a passphrase
    Lock(LockKeys),
    /// Show or change cluster settings
    Settings(ClusterSettings),
    /// Show or rotate the certificate authority (CA)
    #[command(subcommand)]
    Authority(Authority),
    /// Manage join tokens, with which hosts join the cluster
    #[command(subcommand)]
    Token(Token),
}

#[derive(Clone, Debug, ClapArgs)]
pub struct ClusterSettings {
    /// Time without heartbeats after which the replicas of a node are replaced on other nodes; 5s to 1h
    #[arg(long, value_name = "DURATION", value_parser = read_duration)]
    pub node_lost_after: Option<Duration>,
    /// Address range of replicas, such as 172.24.0.0/14. New nodes get 512 addresses each; existing nodes keep theirs.
    /// All services get new virtual addresses
    #[arg(long, value_name = "SUBNET", value_parser = read_range)]
    pub replica_range: Option<ReplicaRange>,
    #[command(flatten)]
    pub format: OutputFormat,
}

pub(super) fn read_range(text: &str) -> Result<ReplicaRange, String> {
    let range = text.parse::<Subnet>().map_err(|error| error.to_string())?;
    ReplicaRange::from_user(range).map_err(|error| error.to_string())
}

#[derive(Clone, Debug, Subcommand)]
pub enum Authority {
    /// Show the CA, its expiry date and the progress of a rotation
    Status(OutputFormat),
    /// Print the CA certificate, which container tools need to push images
    #[command(
        after_help = "Docker reads it from /etc/docker/certs.d/SERVER:7400/ca.crt, Podman, Buildah and Skopeo from
/etc/containers/certs.d/SERVER:7400/ca.crt. `wharf image push` does not need it."
    )]
    Certificate,
    /// Replace the CA without downtime
    #[command(
        after_help = "The rotation has three steps: all hosts trust the new CA, get certificates from it, and stop \
trusting the old CA. Each step waits for all hosts. Bring unreachable hosts back, or remove them from the cluster.

Existing join tokens and access tokens pin the old CA. They stop working during the rotation: create new \
ones afterwards. The same holds for the variable WHARF_CLUSTER of CI jobs."
    )]
    Rotate {
        /// Do not wait for the end of the rotation; see `wharf cluster authority status`
        #[arg(long)]
        no_wait: bool,
    },
    /// Cancel a rotation; possible until the new CA has signed certificates
    Abandon,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Token {
    /// Create a join token and print it; it cannot be shown again
    Create(NewToken),
    /// List join tokens, without their secrets
    Ls(ListOptions),
    /// Create a join token and revoke all others with the same role
    Rotate(NewToken),
    /// Revoke a join token; hosts that joined with it remain in the cluster
    Revoke {
        /// ID of the token, as listed by `wharf cluster token ls`
        id: TokenId,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub struct NewToken {
    /// Role of the hosts that join with the token
    #[arg(long)]
    pub role: Role,
    /// Lifetime of the token
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = read_duration)]
    pub expires: Duration,
    /// Number of hosts that can join with the token; unlimited by default
    #[arg(long, value_name = "N")]
    pub uses: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    Server,
    Agent,
}

impl From<Role> for HostRole {
    fn from(role: Role) -> HostRole {
        match role {
            Role::Server => HostRole::Server,
            Role::Agent => HostRole::Agent,
        }
    }
}

/// The addresses and the name of a server.
#[derive(Clone, Debug, ClapArgs)]
pub struct ServerAddress {
    /// Address at which other hosts reach this server (default: the address of the default route, port 7400)
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Address on which the server listens for other hosts
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:7400")]
    pub listen: SocketAddr,
    /// Name of this server; with the token of an agent, name of the node (default: the host name)
    #[arg(long)]
    pub name: Option<String>,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = "Example:
  wharf cluster init --advertise 10.0.0.1:7400
  wharf cluster token create --role server   create a token for `wharf join` on other hosts

If wharf was installed from a package, this command also starts the server and an agent as systemd services. \
Otherwise, start the server with `wharf server`.")]
pub struct Init {
    /// Data folder of the server
    #[arg(long, value_name = "DIR", default_value = "/var/lib/wharf/server")]
    pub data: PathBuf,
    /// Do not run containers on this host
    #[arg(long)]
    pub server_only: bool,
    /// Address range of replicas, if your network uses the default, 10.64.0.0/10. Each node gets 512 addresses
    #[arg(long, value_name = "SUBNET", value_parser = read_range)]
    pub replica_range: Option<ReplicaRange>,
    #[command(flatten)]
    pub address: ServerAddress,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = "Examples:
  wharf join --token wharf_join_server_... 10.0.0.1:7400   then run `wharf server`
  wharf join --token wharf_join_agent_... 10.0.0.1:7400    then run `wharf agent`

If wharf was installed from a package, this command also starts the server or agent as a systemd service.")]
pub struct Join {
    /// Join token, created by `wharf cluster token create`. Its role decides whether this host joins as a server or an
    /// agent
    #[arg(long, value_name = "TOKEN", env = "WHARF_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// Addresses of servers in the cluster; one reachable server is enough
    #[arg(required = true, value_name = "HOST:PORT")]
    pub addresses: Vec<String>,
    /// Data folder, also given as --data to `wharf server` or `wharf agent`
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Replace the expired certificate of a node. A removed node joins as a new one, with its volumes and images
    #[arg(long)]
    pub again: bool,
    /// With the token of a server, also run containers on this host
    #[arg(long, conflicts_with_all = ["again", "data"])]
    pub with_agent: bool,
    #[command(flatten)]
    pub address: ServerAddress,
}

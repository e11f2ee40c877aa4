//! The requests that `wharf host step` reads as one line of JSON, and its answers.
//!
//! The two sides can have different versions, so names never change, and new fields need defaults. Every step can be
//! repeated, and runs to its end if the connection breaks.

use std::{net::Ipv4Addr, path::PathBuf};

use serde::{Deserialize, Serialize};

/// The folder of the programs that were sent, by their SHA-256. Hardened hosts execute nothing in `/tmp`.
pub const UPLOADS: &str = "/usr/local/lib/wharf";

/// The answer is `null`, unless a step names another.
#[derive(Deserialize, Serialize)]
pub enum Step {
    /// Answers with [`Facts`].
    Examine {
        program: PathBuf,
    },
    /// Confirms probes with this secret on the free ports of wharf, from the answer until the end of the input.
    Listen {
        secret: u64,
    },
    /// Answers with those that succeed.
    Probe(Vec<Probe>),
    /// Lets these addresses reach the port of the server.
    Allow {
        firewall: Firewall,
        sources: Vec<Ipv4Addr>,
    },
    /// Stops a server that was removed from its cluster, and deletes its data.
    ForgetServer,
    Install {
        program: PathBuf,
    },
    /// Creates a cluster, and starts its server.
    Found {
        name: String,
        replica_range: Option<String>,
        advertise: Option<String>,
    },
    /// Answers with a new token of an administrator.
    CreateToken {
        user: String,
    },
    /// Joins in the role of the token, and starts that daemon.
    Join {
        token: String,
        addresses: Vec<String>,
        name: String,
        advertise: Option<String>,
    },
    Start(Daemon),
    /// Keeps the installed program, installs this one, and restarts the daemons. Reverts if one does not start.
    Upgrade {
        program: PathBuf,
        daemons: Vec<Daemon>,
        /// The feature level of the cluster, which the server then holds.
        level: u32,
    },
    Revert {
        daemons: Vec<Daemon>,
    },
    /// Deletes the kept program.
    Confirm,
    /// Lets the server raise the feature level again.
    ReleaseLevel,
    DeleteUploads,
    /// Removes the program and all data except volumes. Answers whether there are any.
    Erase,
}

/// Without the token.
impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::mem::discriminant(self).fmt(f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Daemon {
    Agent,
    Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Firewall {
    Ufw,
    Firewalld,
}

impl std::fmt::Display for Firewall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Firewall::Ufw => "ufw",
            Firewall::Firewalld => "firewalld",
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Facts {
    /// The name with which the host has joined, or else its host name.
    pub name: String,
    /// Tells whether two destinations are the same host.
    pub boot_id: String,
    pub unix_ms: u64,
    /// Private ones first.
    pub addresses: Vec<Ipv4Addr>,
    /// The address at which programs of the host reach its server.
    pub server_address: String,
    pub server: Option<Joined>,
    pub agent: Option<Joined>,
    /// Sentences with remedies, for a host that joins.
    pub obstacles: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether the host has a firewall in which the agent will open its port.
    pub has_firewall: bool,
    /// The active firewall, if [`Step::Allow`] knows it.
    pub firewall: Option<Firewall>,
    /// Whether no daemon runs on the host or has data there.
    pub is_unused: bool,
    /// Whether its server belongs to a working cluster.
    pub has_leader: bool,
    /// Whether a command has sent a program, and has not completed.
    pub has_uploads: bool,
    /// Whether the host lacks the program, although it may have data.
    pub is_uninstalled: bool,
    /// The version, the time of the commit in Unix seconds, and the feature level of the program that answers.
    pub version: String,
    pub committed_at: u64,
    pub level: u32,
    /// Whether that program is installed, and no daemon runs another.
    pub is_current: bool,
    /// The cluster's feature level at an upgrade that is neither confirmed nor reverted.
    pub upgraded_at: Option<u32>,
    /// Whether systemd runs a daemon whose data is not in the default folder.
    pub has_other_data: bool,
    pub holds_level: bool,
}

/// A daemon that has a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Joined {
    pub cluster: u64,
    pub id: u64,
    /// `None` unless systemd runs it.
    pub pid: Option<u32>,
}

impl Facts {
    pub fn clusters(&self) -> impl Iterator<Item = u64> {
        self.server.iter().chain(&self.agent).map(|daemon| daemon.cluster)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Probe {
    /// Host and port.
    pub address: String,
    pub is_udp: bool,
    /// Tells the host from others with the same private address. Without it, a TCP connection is enough.
    pub secret: Option<u64>,
}

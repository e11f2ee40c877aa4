//! The plan of `wharf host add`.
//!
//! A [`Situation`] decides which hosts replace lost ones. The ports are then tested, and [`preparation`] opens firewalls
//! if that is needed. Finally, a [`Plan`] gives each host its [`Part`].

mod plan;
pub mod preparation;

use std::{collections::BTreeSet, net::Ipv4Addr};

pub use self::plan::Plan;
use crate::{members::Members, steps::Facts};

/// An examined host: one that the user has named, or a member that takes part in the tests of ports.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub destination: String,
    /// The output of `uname -sm`.
    pub system: String,
    pub facts: Facts,
    /// The difference between the host's clock and that of the user's machine.
    pub clock_offset_ms: u64,
    /// The addresses at which `ssh` reaches it. Behind NAT, the host itself does not know them.
    pub public_addresses: Vec<Ipv4Addr>,
    pub is_named: bool,
    /// The name that the user has chosen, or that it inherits from a lost host.
    pub name: Option<String>,
    /// The member that has a destination on the same machine.
    pub member_at_destination: Option<String>,
    /// The name of its destination in the user's context. An interrupted command may have removed that member already.
    pub name_in_context: Option<String>,
}

/// The hosts and the cluster before the command.
#[derive(Debug)]
pub struct Situation {
    pub hosts: Vec<Host>,
    pub members: Members,
    /// The names of the lost hosts that are replaced.
    pub replaced: Vec<String>,
    /// The members without those.
    pub staying: Members,
    /// The number of servers that the cluster should have.
    servers: usize,
    pub obstacles: Vec<String>,
}

/// The place of a host in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has never joined, or was removed. It keeps the volumes that it has.
    Outside,
    /// It has not joined, and takes the name and the labels of a host that is down.
    Replacement,
    /// Only its server has joined.
    Server,
    Node,
    ServerAndNode,
}

/// The result for one host.
#[derive(Debug)]
pub struct Part {
    pub name: String,
    pub standing: Standing,
    pub is_server: bool,
    pub advertise: Option<String>,
    /// The addresses of the servers with which the host joins.
    pub servers: Vec<String>,
}

impl Situation {
    /// Gives new hosts the names of the lost ones that they replace. Without `servers`, a cluster of three or more hosts
    /// gets three servers, and none loses any.
    pub fn new(mut hosts: Vec<Host>, members: Members, servers: Option<usize>) -> Situation {
        let (mut replaced, mut obstacles) = (Vec::new(), Vec::new());
        for at in 0..hosts.len() {
            let Some(name) = hosts[at].predecessor(&members) else { continue };
            if members.named(&name).is_lost() {
                if hosts.iter().all(|host| host.name.as_ref() != Some(&name)) {
                    hosts[at].name = Some(name.clone());
                }
                replaced.push(name);
            } else if hosts[at].name.is_none() {
                obstacles.push(format!(
                    "{} was {name}, which does not count as lost yet; try again in a minute, or choose a --name",
                    hosts[at].destination
                ));
            }
        }
        let mut staying = members.clone();
        staying.nodes.retain(|node| !replaced.contains(&node.name));
        staying.servers.retain(|server| !replaced.contains(&server.name));
        let working = staying.names().filter(|name| !staying.named(name).is_lost());
        let examined = hosts.iter().map(|host| staying.name_of(&host.facts).unwrap_or(&host.destination));
        let count = BTreeSet::from_iter(working.chain(examined)).len();
        let servers = servers.unwrap_or(members.servers.len().max(if count < 3 { 1 } else { 3 }));
        Situation { hosts, members, replaced, staying, servers, obstacles }
    }

    /// Returns the obstacles that are known before the ports are tested.
    pub fn early_obstacles(&self) -> Vec<String> {
        let of_hosts = self.hosts.iter().flat_map(|host| plan::host_obstacles(host, &self.staying));
        self.obstacles.iter().cloned().chain(of_hosts).collect()
    }
}

impl Host {
    /// Returns the name of the member whose place an unused host would take.
    fn predecessor(&self, members: &Members) -> Option<String> {
        // Other providers use the same private addresses, and other hosts the same names.
        let namesake = members.named(&self.facts.name).node.filter(|node| {
            node.addresses.first().is_some_and(|address| self.facts.addresses.contains(address))
        });
        let names = [
            &self.name,
            &self.member_at_destination,
            &namesake.map(|node| node.name.clone()),
            &self.name_in_context,
        ];
        names.into_iter().flatten().next().filter(|_| self.facts.is_unused).cloned()
    }
}

impl Standing {
    /// `name` is the one that the host gets.
    fn of(host: &Facts, name: &str, members: &Members) -> Standing {
        match (members.server_of(host), members.node_of(host)) {
            (Some(_), Some(_)) => Standing::ServerAndNode,
            (Some(_), None) => Standing::Server,
            (None, Some(_)) => Standing::Node,
            (None, None) if members.names().any(|taken| taken == name) => Standing::Replacement,
            (None, None) => Standing::Outside,
        }
    }
}

impl Part {
    /// Returns whether the command leaves a host alone, because it has only helped to test the ports.
    pub fn is_bystander(&self, host: &Host) -> bool {
        let was_server = matches!(self.standing, Standing::Server | Standing::ServerAndNode);
        !host.is_named && self.is_server == was_server
    }

    /// Returns whether a host gets the program. Members change theirs only in upgrades.
    pub fn installs(&self, host: &Facts) -> bool {
        match self.standing {
            Standing::Outside | Standing::Replacement => host.server.is_none() || host.is_uninstalled,
            Standing::Server | Standing::Node | Standing::ServerAndNode => host.is_uninstalled,
        }
    }

    /// Returns the line of a host in the plan.
    pub fn describe(&self, Host { destination, system, facts, .. }: &Host) -> String {
        let roles = if self.is_server { "a server and a node" } else { "a node" };
        let is_agent_off = facts.agent.is_some_and(|agent| agent.pid.is_none());
        let action = match self.standing {
            Standing::Outside => &format!("becomes {roles}"),
            Standing::Replacement => &format!("becomes {roles} in place of the lost host of that name"),
            Standing::Server => "is a server, and becomes a node too",
            Standing::Node if self.is_server => "becomes a server too",
            Standing::Node | Standing::ServerAndNode if facts.is_uninstalled => "gets wharf again",
            Standing::Node | Standing::ServerAndNode if is_agent_off => "starts its agent",
            Standing::Node | Standing::ServerAndNode => "stays as it is",
        };
        format!("  {} ({destination}, {system}) {action}", self.name)
    }
}

//! The servers and nodes of a cluster, and which of them run on an examined host.

use std::{collections::BTreeMap, net::Ipv4Addr};

use model::{ClusterId, NodeId, NodeReadiness};

use crate::steps::{Daemon, Facts};

/// The servers and nodes, as the leader sees them. The default is a cluster that does not exist yet.
#[derive(Clone, Debug, Default)]
pub struct Members {
    pub cluster: u64,
    pub level: u32,
    pub servers: Vec<Server>,
    pub removed_servers: Vec<u64>,
    pub nodes: Vec<Node>,
}

/// The node and the server of one host.
#[derive(Debug)]
pub struct Member<'a> {
    pub name: &'a str,
    pub node: Option<&'a Node>,
    pub server: Option<&'a Server>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    pub readiness: NodeReadiness,
    /// The one for other nodes is first.
    pub addresses: Vec<Ipv4Addr>,
    pub ssh_address: Option<String>,
    /// The version of its agent.
    pub version: String,
    /// The labels that users have set.
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub id: u64,
    pub name: String,
    pub addresses: Vec<String>,
    pub votes: bool,
    /// Whether it answers the leader, and has its desired role.
    pub is_healthy: bool,
}

impl<'a> Member<'a> {
    pub fn ssh_address(&self) -> Option<&'a str> {
        self.node?.ssh_address.as_deref()
    }

    /// Returns whether the cluster has lost contact with all daemons of the host.
    pub fn is_lost(&self) -> bool {
        self.node.is_none_or(|node| node.readiness == NodeReadiness::Down)
            && self.server.is_none_or(|server| !server.is_healthy)
    }
}

impl Members {
    pub fn named<'a>(&'a self, name: &'a str) -> Member<'a> {
        let node = self.nodes.iter().find(|node| node.name == name);
        Member { name, node, server: self.servers.iter().find(|server| server.name == name) }
    }

    pub fn of(&self, host: &Facts) -> Option<Member<'_>> {
        Some(Member { name: self.name_of(host)?, node: self.node_of(host), server: self.server_of(host) })
    }

    pub fn server_of(&self, host: &Facts) -> Option<&Server> {
        self.servers.iter().find(|server| host.server.is_some_and(|it| it.id == server.id))
    }

    pub fn node_of(&self, host: &Facts) -> Option<&Node> {
        self.nodes.iter().find(|node| host.agent.is_some_and(|it| it.id == node.id.0))
    }

    pub fn name_of(&self, host: &Facts) -> Option<&str> {
        self.node_of(host)
            .map(|node| node.name.as_str())
            .or(self.server_of(host).map(|server| server.name.as_str()))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes
            .iter()
            .map(|node| node.name.as_str())
            .chain(self.servers.iter().map(|server| server.name.as_str()))
    }

    pub fn daemons_of(&self, host: &Facts) -> Vec<Daemon> {
        self.node_of(host)
            .map(|_| Daemon::Agent)
            .into_iter()
            .chain(self.server_of(host).map(|_| Daemon::Server))
            .collect()
    }

    /// Describes a daemon of a host that does not work.
    pub fn fault_of(&self, host: &Facts) -> Option<String> {
        let server = self.server_of(host).filter(|server| !server.is_healthy);
        let node = self.node_of(host).filter(|node| node.readiness != NodeReadiness::Ready);
        server
            .map(|it| format!("server {} is not up to date with the leader", it.name))
            .or(node.map(|it| format!("node {} is not ready", it.name)))
    }

    /// Returns whether systemd runs all daemons with which a host is a member.
    pub fn are_supervised(&self, host: &Facts) -> bool {
        let (server, agent) = (self.server_of(host).and(host.server), self.node_of(host).and(host.agent));
        server.into_iter().chain(agent).all(|daemon| daemon.pid.is_some())
    }

    /// Returns why a host belongs to another cluster, or to none that this command can manage.
    pub fn refuse_foreign(&self, destination: &str, host: &Facts) -> Option<String> {
        if host.has_other_data {
            return Some(format!(
                "{destination} runs a daemon without a certificate in /var/lib/wharf; manage that host by hand"
            ));
        }
        let other = ClusterId(host.clusters().find(|id| *id != self.cluster)?);
        Some(format!(
            "{destination} belongs to another cluster, {other}: remove it there with `wharf host rm`. If that cluster is gone, run \
             `wharf host uninstall` on the host, and move /var/lib/wharf away"
        ))
    }

    /// Returns why the cluster cannot do without a server.
    pub fn quorum_obstacle(&self, leaving: &Server) -> Option<String> {
        let staying = || self.servers.iter().filter(|server| server.votes && server.id != leaving.id);
        match (staying().count(), staying().filter(|server| server.is_healthy).count()) {
            (0, _) => Some(format!(
                "{} is the only server; add another with `wharf host add --servers 2 HOST`, or end the cluster with `wharf host \
             uninstall` on each host",
                leaving.name
            )),
            (all, working) if working <= all / 2 => Some(format!(
                "the cluster would lose its quorum: {working} of the other {all} servers work; repair them first"
            )),
            _ => None,
        }
    }
}

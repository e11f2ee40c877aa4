//! Checks new proxy settings for port conflicts on the nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{Name, Node, Protocol, ProxySettings};
use proto::v1::apply_result::PortConflict;
use store::State;

use crate::agents::{
    listeners::{self, Ports},
    relay::Relays,
};

/// How long the nodes may take to list the programs on the new ports.
const PATIENCE: Duration = Duration::from_secs(5);

/// Port conflicts and silent agents, as texts for an error or a warning.
#[derive(Default)]
pub(super) struct Obstacles {
    /// The obstacles at ports that a present route needs.
    pub(super) for_routes: Vec<String>,
    pub(super) others: Vec<String>,
}

impl Obstacles {
    fn add(&mut self, is_for_routes: bool, text: String) {
        if is_for_routes { self.for_routes.push(text) } else { self.others.push(text) }
    }
}

/// Asks the nodes only if the settings change the ports of one.
pub(super) async fn obstacles(relays: &Relays, state: &State, new: &ProxySettings) -> Obstacles {
    let old = state.routing().settings();
    let changed = state.nodes().filter(|node| ports_on(node, old) != ports_on(node, new));
    let added: BTreeMap<&Name, Ports> =
        changed.map(|node| (&node.info.name, added(node, old, new))).collect();
    let mut obstacles = Obstacles::default();
    if added.is_empty() {
        return obstacles;
    }
    let all = added.values().flatten().copied().collect();
    let answers = listeners::ask_all(relays, state, &all, PATIENCE).await;
    let needed = state.routes().flat_map(|(_, route)| route.needed_ports(&new.listeners));
    let needed: BTreeSet<u32> = needed.map(u32::from).collect();
    for (node, ports) in added {
        if answers.silent.contains(node) {
            let is_needed = ports.iter().any(|(port, _)| needed.contains(&u32::from(*port)));
            let result =
                if ports.is_empty() { "its proxy may still serve" } else { "its ports were not checked" };
            obstacles.add(is_needed, format!("the agent of {node} did not answer, so {result}"));
        }
        let lists = answers.lists.iter().filter(|(name, _)| name == node);
        for conflict in lists.flat_map(|(_, list)| listeners::conflicts(node, list, &ports)) {
            obstacles.add(needed.contains(&conflict.port), described(conflict));
        }
    }
    obstacles
}

/// Returns the ports for HTTP and HTTPS that the proxy takes on a node while routes exist.
fn ports_on(node: &Node, settings: &ProxySettings) -> [Option<u16>; 2] {
    let ports = [settings.listeners.http_port, settings.listeners.https_port];
    ports.map(|port| settings.runs_on(node).then_some(port))
}

/// A port that changes between HTTP and HTTPS counts too, because other routes depend on it then.
fn added(node: &Node, old: &ProxySettings, new: &ProxySettings) -> Ports {
    let changed = ports_on(node, new).into_iter().zip(ports_on(node, old)).filter(|(new, old)| new != old);
    changed.filter_map(|(new, _)| Some((new?, Protocol::Tcp))).collect()
}

fn described(PortConflict { node_name, port, program, pid, .. }: PortConflict) -> String {
    match program.zip(pid) {
        Some((program, pid)) => format!("{program} (process {pid}) uses port {port} on {node_name}"),
        None => format!("another program uses port {port} on {node_name}"),
    }
}

//! Finds programs and firewalls on the nodes that conflict with published ports, or with the ports of the proxy.
//!
//! A published port silently takes connections away from a program of the host that listens on the same port, and other
//! firewalls may drop connections to replicas. So a dry run asks every node about both; stored reports would be
//! outdated. The result is only a warning, so it names the nodes that do not answer in time instead of waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{Declaration, Name, Protocol, ServiceDeclaration, ServiceKey};
use proto::v1::{
    self,
    apply_result::{BlockingFirewall, PortConflict},
    open,
    relay_frame::{BlockingChain, Frame, Listener, ListenerList},
};

use super::Control;

/// How long all nodes together may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The ports of hosts that each service needs.
pub(super) type Published = BTreeMap<ServiceKey, Needs>;

#[derive(Debug)]
pub(super) struct Needs {
    ports: Ports,
    has_routes: bool,
}

type Ports = BTreeSet<(u16, Protocol)>;

pub(super) fn published(declarations: &[Declaration]) -> Published {
    let needs = |declared: &ServiceDeclaration| Needs {
        ports: declared
            .spec
            .template
            .ports
            .iter()
            .flat_map(|it| it.published().into_iter().flatten().map(|port| (port, it.protocol)))
            .collect(),
        has_routes: !declared.spec.routes.is_empty(),
    };
    let services = declarations.iter().filter_map(Declaration::as_service);
    services.map(|declared| (declared.key.clone(), needs(declared))).collect()
}

impl Control {
    /// Adds the obstacles for the service's ports to each result.
    pub(super) async fn add_port_obstacles(&self, published: &Published, results: &mut [v1::ApplyResult]) {
        let has_routes = published.values().any(|needs| needs.has_routes);
        let (of_proxy, proxy_nodes) = if has_routes { self.proxy_ports() } else { Default::default() };
        let ports: Ports =
            published.values().flat_map(|needs| &needs.ports).chain(&of_proxy).copied().collect();
        if ports.is_empty() {
            return;
        }
        let on_the_wire = |(port, protocol): &(u16, Protocol)| v1::HostPort {
            port: u32::from(*port),
            protocol: v1::Protocol::from(*protocol).into(),
        };
        let wanted = open::ListListeners { ports: ports.iter().map(on_the_wire).collect() };
        let read = |frame| match frame {
            Frame::Listeners(list) => Some(list),
            _ => None,
        };
        let found = self.relays.request_all(open::Request::ListListeners(wanted), PATIENCE, read).await;
        let silent = self.nodes_missing_in(&found);
        for result in results {
            let service = result.service.clone().and_then(|service| service.try_into().ok());
            let Some(needs) = service.and_then(|service: ServiceKey| published.get(&service)) else {
                continue;
            };
            let needs_proxy = |node: &Name| needs.has_routes && proxy_nodes.contains(node);
            let unchecked = silent.iter().filter(|node| !needs.ports.is_empty() || needs_proxy(node));
            result.unchecked_nodes = unchecked.map(Name::to_string).collect();
            for (node, list) in &found {
                result.port_conflicts.extend(conflicts(node, list, &needs.ports));
                if needs_proxy(node) {
                    let taken = conflicts(node, list, &of_proxy).into_iter();
                    result.port_conflicts.extend(taken.map(|it| PortConflict { is_for_proxy: true, ..it }));
                }
                if !needs.ports.is_empty() {
                    result.blocking_firewalls.extend(firewalls(node, list));
                }
            }
        }
    }

    /// Leaves out nodes that are down, which `wharf status` reports.
    fn nodes_missing_in(&self, answers: &[(Name, ListenerList)]) -> BTreeSet<Name> {
        let view = self.event_loop.local_view();
        let names = view.state.nodes().filter(|node| node.down_since.is_none()).map(|node| &node.info.name);
        names.filter(|name| answers.iter().all(|(node, _)| node != *name)).cloned().collect()
    }

    /// Returns the ports of the proxies, and the names of the nodes that run one.
    fn proxy_ports(&self) -> (Ports, BTreeSet<Name>) {
        let view = self.event_loop.local_view();
        let settings = view.state.routing().settings();
        let ports = [settings.listeners.http_port, settings.listeners.https_port];
        let nodes = view.state.nodes().filter(|node| settings.runs_on(node));
        (ports.map(|port| (port, Protocol::Tcp)).into(), nodes.map(|node| node.info.name.clone()).collect())
    }
}

fn conflicts(node: &Name, list: &ListenerList, ports: &Ports) -> Vec<PortConflict> {
    let conflict = |listener: &Listener| {
        let port = listener.port?;
        let is_of_service = |(number, protocol): &(u16, Protocol)| {
            u32::from(*number) == port.port && v1::Protocol::from(*protocol) == port.protocol()
        };
        ports.iter().any(is_of_service).then(|| PortConflict {
            node_name: node.to_string(),
            port: port.port,
            protocol: port.protocol,
            program: listener.program.clone(),
            pid: listener.pid,
            is_for_proxy: false,
        })
    };
    list.listeners.iter().filter_map(conflict).collect()
}

fn firewalls(node: &Name, list: &ListenerList) -> Vec<BlockingFirewall> {
    let firewall = |chain: &BlockingChain| BlockingFirewall {
        node_name: node.to_string(),
        chain: chain.name.clone(),
        remedy: chain.remedy.clone(),
    };
    list.blocking_chains.iter().map(firewall).collect()
}

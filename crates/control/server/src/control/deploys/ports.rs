//! Finds programs and firewalls on the nodes that conflict with published ports, or with the ports of the proxy.
//!
//! A published port silently takes connections away from a program of the host that listens on the same port, and other
//! firewalls may drop connections to replicas. So a dry run asks every node about both. The result is only a warning.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{Declaration, Listeners, Name, Protocol, ServiceDeclaration, ServiceKey, Tls};
use proto::v1::{
    self,
    apply_result::{BlockingFirewall, PortConflict},
    relay_frame::{BlockingChain, ListenerList},
};

use crate::{
    agents::listeners::{self, Ports, conflicts},
    control::Control,
};

/// How long each apply may be delayed by nodes that do not answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The ports of hosts that each service needs.
pub(super) type Published = BTreeMap<ServiceKey, Needs>;

#[derive(Debug)]
pub(super) struct Needs {
    ports: Ports,
    has_routes: bool,
    has_tls: bool,
}

impl Needs {
    /// Returns the ports of the proxy that the routes use. Routes with TLS also redirect HTTP.
    fn of_proxy(&self, listeners: &Listeners) -> Ports {
        let used = [(self.has_routes, listeners.http_port), (self.has_tls, listeners.https_port)];
        used.into_iter().filter_map(|(is_used, port)| is_used.then_some((port, Protocol::Tcp))).collect()
    }
}

pub(crate) fn published(declarations: &[Declaration]) -> Published {
    let needs = |declared: &ServiceDeclaration| Needs {
        ports: declared
            .spec
            .template
            .ports
            .iter()
            .flat_map(|it| it.published().into_iter().flatten().map(|port| (port, it.protocol)))
            .collect(),
        has_routes: !declared.spec.routes.is_empty(),
        has_tls: declared.spec.all_routes().any(|route| route.tls != Tls::Off),
    };
    let services = declarations.iter().filter_map(Declaration::as_service);
    services.map(|declared| (declared.key.clone(), needs(declared))).collect()
}

impl Control {
    /// Adds the obstacles for the service's ports to each result. As in the state of the proxies, a caller that is
    /// limited to namespaces does not learn which programs have their ports.
    pub(super) async fn add_port_obstacles(
        &self,
        published: &Published,
        is_limited: bool,
        results: &mut [v1::ApplyResult],
    ) {
        let view = self.event_loop.local_view();
        let settings = view.state.routing().settings();
        let all = |needs: &Needs| &needs.ports | &needs.of_proxy(&settings.listeners);
        let ports: Ports = published.values().flat_map(all).collect();
        if ports.is_empty() {
            return;
        }
        let answers = listeners::ask_all(&self.relays, &view.state, &ports, PATIENCE).await;
        let proxy_nodes: BTreeSet<&Name> =
            view.state.nodes().filter(|node| settings.runs_on(node)).map(|node| &node.info.name).collect();
        for result in results {
            let service = result.service.clone().and_then(|service| service.try_into().ok());
            let Some(needs) = service.and_then(|service: ServiceKey| published.get(&service)) else {
                continue;
            };
            let needs_proxy = |node: &Name| needs.has_routes && proxy_nodes.contains(node);
            let unchecked = answers.silent.iter().filter(|node| !needs.ports.is_empty() || needs_proxy(node));
            result.unchecked_nodes = unchecked.map(Name::to_string).collect();
            for (node, list) in &answers.lists {
                result.port_conflicts.extend(conflicts(node, list, &needs.ports));
                if needs_proxy(node) {
                    let taken = conflicts(node, list, &needs.of_proxy(&settings.listeners)).into_iter();
                    result.port_conflicts.extend(taken.map(|it| {
                        let (program, pid) = if is_limited { (None, None) } else { (it.program, it.pid) };
                        PortConflict { is_for_proxy: true, program, pid, ..it }
                    }));
                }
                if !needs.ports.is_empty() {
                    result.blocking_firewalls.extend(firewalls(node, list));
                }
            }
        }
    }
}

fn firewalls(node: &Name, list: &ListenerList) -> Vec<BlockingFirewall> {
    let firewall = |chain: &BlockingChain| BlockingFirewall {
        node_name: node.to_string(),
        chain: chain.name.clone(),
        remedy: chain.remedy.clone(),
    };
    list.blocking_chains.iter().map(firewall).collect()
}

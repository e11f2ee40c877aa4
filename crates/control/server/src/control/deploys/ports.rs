//! Finds programs and firewalls on the nodes that conflict with published ports, or with the ports of the proxy.
//!
//! wharf publishes a port by address translation, so the kernel does not refuse one that is in use. An apply therefore
//! asks every node before it publishes a new port. A dry run also warns of programs that keep the ports of the proxy,
//! and of firewalls that drop connections to replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use model::{Declaration, Listeners, Name, Port, Protocol, ServiceDeclaration, ServiceKey, Tls};
use proto::v1::{
    self,
    apply_result::{BlockingFirewall, PortConflict},
    relay_frame::{BlockingChain, Listener, ListenerList},
};
use tonic::Status;

use crate::{
    agents::listeners::{self, Ports, conflicts},
    control::Control,
};

/// How long each apply may be delayed by nodes that do not answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The same for an apply with a new port. A node that is only busy must not lose the connections of its programs.
const PATIENCE_FOR_NEW_PORTS: Duration = Duration::from_secs(5);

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
        ports: declared.spec.template.ports.iter().flat_map(numbers).collect(),
        has_routes: !declared.spec.routes.is_empty(),
        has_tls: declared.spec.all_routes().any(|route| route.tls != Tls::Off),
    };
    let services = declarations.iter().filter_map(Declaration::as_service);
    services.map(|declared| (declared.key.clone(), needs(declared))).collect()
}

fn numbers(port: &Port) -> impl Iterator<Item = (u16, Protocol)> {
    port.published().into_iter().flatten().map(|number| (number, port.protocol))
}

fn socket_of(listener: &Listener) -> Option<(Protocol, SocketAddr)> {
    let (port, address) = (listener.port?, listener.address.parse().ok()?);
    Some((port.protocol().try_into().ok()?, SocketAddr::new(address, port.port.try_into().ok()?)))
}

impl Control {
    /// Returns the refusal of a new port on which a program of a host listens. It names the program only to a caller
    /// that is not limited to namespaces.
    pub(super) async fn port_in_use(&self, declarations: &[Declaration], is_limited: bool) -> Option<Status> {
        let services = declarations.iter().filter_map(Declaration::as_service);
        let declared = services.flat_map(|it| it.spec.template.ports.iter().map(move |port| (it, port)));
        let mut new = Vec::from_iter(declared.filter(|(_, port)| port.publish.is_some()));
        if new.is_empty() {
            return None;
        }
        let state = self.event_loop.local_view().state;
        let templates = state.services().filter_map(|service| state.target_template(service));
        let present = Vec::from_iter(templates.flat_map(|it| &it.ports).filter(|it| it.publish.is_some()));
        new.retain(|(_, port)| !present.contains(port));
        let ports: Ports = new.iter().flat_map(|(_, port)| numbers(port)).collect();
        if ports.is_empty() {
            return None;
        }
        let answers = listeners::ask_all(&self.relays, &state, &ports, PATIENCE_FOR_NEW_PORTS).await;
        let mut all =
            answers.lists.iter().flat_map(|(node, list)| list.listeners.iter().map(move |it| (node, it)));
        all.find_map(|(node, listener)| {
            let (protocol, bound) = socket_of(listener)?;
            let labels = state.nodes().find(|it| it.info.name == *node)?.effective_labels();
            let (service, _) = new.iter().find(|(service, port)| {
                let is_published_here = !port.local || service.spec.placement.lacking(&labels).is_none();
                let was_taken = |old: &&Port| old.takes(protocol, bound) && (port.local || !old.local);
                is_published_here && port.takes(protocol, bound) && !present.iter().any(was_taken)
            })?;
            let known = listener.program.as_ref().zip(listener.pid).filter(|_| !is_limited);
            let program = known.map_or("a program".to_owned(), |(name, pid)| format!("{name} (process {pid})"));
            let message = format!(
                "service {} cannot publish port {}/{}, because {program} on {node} listens on it; stop that program, \
                 or publish another port",
                service.key,
                bound.port(),
                protocol.as_str()
            );
            Some(proto::reason::refuse(v1::Reason::PortTaken, message))
        })
    }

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

//! Lists routes with the state of their certificates, and asks the proxies whether they serve them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use manager::View;
use model::{
    ContentId, Name, Node, RolloutPhase, Route, Service, Timestamp, ValueSetKey, ValueSetKind, basic_auth,
};
use proto::v1;
use store::State;
use tonic::Status;

use super::Control;
use crate::{
    access::Authorized,
    agents::proxies::{self, Answer},
    clock,
    leader::certificates,
};

pub(crate) const NO_PROXY: &str =
    "no node runs a proxy; compare the labels of the nodes with those in `wharf proxy status`";

impl Control {
    pub(super) async fn do_list_routes(
        &self,
        asked: Authorized<v1::ListRoutesRequest>,
    ) -> Result<v1::ListRoutesResponse, Status> {
        let view = self.leaders_view().await?;
        let visible = asked.visible_namespaces();
        let has_routes = view.state.routed_services().next().is_some();
        let answers = if has_routes { proxies::ask_all(&view, &self.relays).await } else { Vec::new() };
        let is_meant = |namespace: &Name| {
            visible.as_ref().is_none_or(|visible| visible.contains(namespace))
                && (asked.namespaces.is_empty() || asked.namespaces.iter().any(|it| it == namespace.as_str()))
        };
        let now = clock::wall();
        let services = view.state.routed_services().filter(|service| is_meant(&service.key.namespace));
        let routes = route_statuses(&view, services, &answers, now);
        let mut proxies: Vec<v1::NodeProxy> =
            answers.iter().map(|(node, answer)| proxy(node, answer)).collect();
        if visible.is_some() {
            proxies.iter_mut().zip(&answers).for_each(|(proxy, (_, answer))| hide_details(proxy, answer));
        }
        add_taken_ports(&view.state, visible.as_ref(), &mut proxies);
        let listeners = &view.state.routing().settings().listeners;
        let narrowed_to = visible.filter(|_| asked.namespaces.is_empty());
        Ok(v1::ListRoutesResponse {
            routes,
            proxies,
            http_port: listeners.http_port.into(),
            https_port: listeners.https_port.into(),
            now_unix_ms: now.0,
            narrowed_to: narrowed_to.unwrap_or_default().texts(),
        })
    }
}

/// The routes and contents that the proxy of one node has in effect.
struct InEffect<'a> {
    node: &'a Name,
    routes: BTreeSet<&'a str>,
    contents: BTreeSet<u64>,
}

fn in_effect((node, answer): &(Arc<Node>, Answer)) -> Option<InEffect<'_>> {
    let (routes, contents) = match answer {
        Answer::Status(status) if status.is_listening || !status.open_ports.is_empty() => {
            (status.routes.iter().map(String::as_str).collect(), status.contents.iter().copied().collect())
        }
        // The proxy is starting.
        Answer::Status(status) if status.problem.is_none() => Default::default(),
        Answer::Status(_) | Answer::Silent | Answer::Disconnected | Answer::Down | Answer::TooOld => {
            return None;
        }
    };
    Some(InEffect { node: &node.info.name, routes, contents })
}

/// Returns the routes of the services, sorted by host and path.
fn route_statuses<'a>(
    view: &View,
    services: impl Iterator<Item = &'a Arc<Service>>,
    answers: &[(Arc<Node>, Answer)],
    now: Timestamp,
) -> Vec<v1::RouteStatus> {
    let running: Vec<InEffect<'_>> = answers.iter().filter_map(in_effect).collect();
    let no_proxy = answers.is_empty().then(|| NO_PROXY.to_owned());
    let (mut certificates, mut found) = (BTreeMap::new(), BTreeMap::new());
    for service in services {
        let (namespace, ready_replicas) = (&service.key.namespace, view.counts(&service.key, now).ready);
        for (index, route) in service.spec.all_routes().enumerate() {
            let (certificate, content) = certificates
                .entry(route.host.clone())
                .or_insert_with(|| certificates::of_route(&view.state, namespace, &route, now))
                .clone();
            let users = users(&view.state, namespace, &route);
            let needed: Vec<ContentId> = content.into_iter().chain(users.clone().ok().flatten()).collect();
            let name = format!("{}{}", route.host, route.path);
            let lacks_it = |proxy: &&InEffect<'_>| {
                !proxy.routes.contains(name.as_str())
                    || needed.iter().any(|id| !proxy.contents.contains(&id.0))
            };
            let is_preview = index >= service.spec.routes.len();
            let missing_port = missing_port(&view.state, service, &route, is_preview);
            let status = v1::RouteStatus {
                service: Some((&service.key).into()),
                route: Some((&route).into()),
                is_preview,
                certificate: Some(certificate),
                ready_replicas: if missing_port.is_some() { 0 } else { ready_replicas },
                is_in_maintenance: service.maintenance.is_some() && !is_preview,
                pending_nodes: running.iter().filter(lacks_it).map(|proxy| proxy.node.to_string()).collect(),
                problem: users.err().or(missing_port).or_else(|| no_proxy.clone()),
            };
            found.insert((route.host, route.path), status);
        }
    }
    found.into_values().collect()
}

/// Describes a route whose port does not exist in the revision that gets the requests.
pub(crate) fn missing_port(
    state: &State,
    service: &Service,
    route: &Route,
    is_preview: bool,
) -> Option<String> {
    let unreleased = service.split().filter(|split| split.percent == 0 && !is_preview);
    let serving = unreleased.map_or(service.revision, |split| split.old);
    let ports = &state.revision(&service.key, serving)?.template.ports;
    if route.redirect.is_some() || route.port_in(&service.spec.template.ports, ports).is_some() {
        return None;
    }
    let remedy = match serving == service.revision {
        true => "deploy a revision that has the port, or remove the route".to_owned(),
        false => format!("that ends when revision {} gets traffic", service.revision),
    };
    Some(format!("revision {serving} lacks the port of this route, so requests get status 503; {remedy}"))
}

/// Reports the ports of the proxies that a service still publishes, like ports that another program has. While a rollout
/// or a deletion is about to free the port, the proxies count as listening.
pub(crate) fn add_taken_ports(
    state: &State,
    visible: Option<&model::NamespaceSet>,
    proxies: &mut [v1::NodeProxy],
) {
    let settings = state.routing().settings();
    for (port, key) in state.taken_proxy_ports() {
        let Some(service) = state.service(key) else { continue };
        let who = match visible.is_none_or(|visible| visible.contains(&key.namespace)) {
            true => format!("service {key}"),
            false => "a service of another namespace".to_owned(),
        };
        let is_passing =
            service.deleting_since.is_some() || service.rollout.phase == RolloutPhase::Progressing;
        let remedy = match is_passing {
            true => "that ends when its rollout or deletion is complete",
            false => "deploy it successfully without that `publish`, or delete it",
        };
        let problem = format!(
            "{who} still publishes port {port} and gets its connections instead of the proxy; {remedy}"
        );
        let is_needed =
            state.routes().any(|(_, route)| route.needed_ports(&settings.listeners).contains(&port));
        for proxy in proxies.iter_mut() {
            if !is_passing {
                proxy.is_listening &= !is_needed;
                proxy.open_ports.retain(|open| *open != u32::from(port));
            }
            proxy.problem =
                Some(proxy.problem.take().map_or_else(|| problem.clone(), |own| format!("{own}; {problem}")));
        }
    }
}

/// Returns the content with the users of a route, or why nobody can log in.
pub(crate) fn users(state: &State, namespace: &Name, route: &Route) -> Result<Option<ContentId>, String> {
    let Some(name) = &route.basic_auth else { return Ok(None) };
    let key = ValueSetKey { kind: ValueSetKind::Secret, namespace: namespace.clone(), name: name.clone() };
    let problem = match state.value_sets().current(&key) {
        Some(content) => match basic_auth::credentials(&content.values) {
            Ok(_) => return Ok(Some(content.id)),
            Err(error) => error.to_string(),
        },
        None => "it does not exist".to_owned(),
    };
    Err(format!("basicAuth cannot use the secret {name}: {problem}; see `wharf secret set --help`"))
}

fn proxy(node: &Node, answer: &Answer) -> v1::NodeProxy {
    let (node_name, address_ipv4) = (node.info.name.to_string(), node.info.address.to_bits());
    let named = v1::NodeProxy { node_name, address_ipv4, ..Default::default() };
    let (is_unknown, problem) = match answer {
        Answer::Status(v1::ProxyStatus { is_listening, problem, open_ports, .. }) => {
            let (problem, open_ports) = (problem.clone(), open_ports.clone());
            return v1::NodeProxy { is_listening: *is_listening, problem, open_ports, ..named };
        }
        Answer::Silent => (true, "the agent did not answer in time"),
        Answer::Disconnected => (true, "the agent is not connected"),
        Answer::Down => (true, "the node is down"),
        Answer::TooOld => (false, "the agent is too old to run a proxy; upgrade it"),
    };
    v1::NodeProxy { is_unknown, problem: Some(problem.to_owned()), ..named }
}

/// Removes the text of a proxy, which may name hosts and secrets of other namespaces.
fn hide_details(proxy: &mut v1::NodeProxy, answer: &Answer) {
    if let Answer::Status(status) = answer {
        let hint = "ask an administrator, who can see the reason";
        proxy.problem = (status.problem.is_some() && !status.is_listening).then(|| hint.to_owned());
    }
}

//! Routes: the checks of requests that change them, and their form in the directory.

use std::collections::BTreeSet;

use model::{
    ListedProxies, ListedRoute, Name, ObjectKey, ProxyReport, RevisionNumber, Route, Service, ServiceKey,
    Timestamp, Tls, ValueSetKey, ValueSetKind,
};
use store::State;

use crate::{Codec, Manager, RequestError, SessionId, ValueError};

impl<C: Codec> Manager<C> {
    pub(crate) fn proxy_reported(&mut self, now: Timestamp, session: SessionId, report: ProxyReport) {
        if let Some(node) = self.sessions.heard(session, now) {
            self.observed
                .change_if(|observed| observed.route_errors.record(&self.state, now, node, report.routes));
            self.sessions.set_draining(session, report.draining);
            self.responses_reported(now, report.responses);
        }
    }
}

/// Checks the routes of the objects that a request changes, in the state after the whole request.
pub(crate) fn check<'a>(
    (before, after): (&State, &State),
    changed: impl Iterator<Item = &'a ObjectKey>,
) -> Result<(), RequestError> {
    let changed: BTreeSet<&ObjectKey> = changed.collect();
    let is_changed = |key: &ServiceKey| {
        changed.contains(&ObjectKey::Service(key.clone()))
            || (after.settings_of(&key.namespace))
                .is_some_and(|settings| changed.contains(&ObjectKey::Namespace(settings.name.clone())))
    };
    let mut missing = Vec::new();
    for service in
        after.routed_services().take_while(|_| !changed.is_empty()).filter(|it| is_changed(&it.key))
    {
        after.check_routes(&service.key)?;
        let names: BTreeSet<&Name> = service.spec.routes.iter().flat_map(Route::secrets).collect();
        let sets = names.into_iter().map(|name| secret(service, name));
        let sets = sets.filter(|set| after.value_sets().get(set).is_none());
        missing.extend(sets.map(|set| {
            let is_certificate = service.spec.routes.iter().any(|it| it.tls == Tls::Secret(set.name.clone()));
            ValueError::NoRouteSecret { service: service.key.clone(), set, is_certificate }
        }));
    }
    after.check_proxy_ports(before)?;
    if missing.is_empty() { Ok(()) } else { Err(RequestError::Values(missing)) }
}

fn secret(service: &Service, name: &Name) -> ValueSetKey {
    ValueSetKey { kind: ValueSetKind::Secret, namespace: service.key.namespace.clone(), name: name.clone() }
}

/// Returns the routes of a service for the directory.
pub(crate) fn listed(state: &State, service: &Service) -> Vec<ListedRoute> {
    if service.spec.routes.is_empty() || service.deleting_since.is_some() {
        return Vec::new();
    }
    let running = state.replicas_of(&service.key).map(|replica| replica.revision);
    let running: BTreeSet<RevisionNumber> = running.chain([service.revision]).collect();
    let newest = BTreeSet::from([service.revision]);
    let declared =
        service.spec.routes.iter().map(|route| listed_route(state, service, route.clone(), &running));
    let previews = service.spec.preview_routes().map(|route| listed_route(state, service, route, &newest));
    declared.chain(previews.map(|listed| ListedRoute { is_preview: true, ..listed })).collect()
}

fn listed_route(
    state: &State,
    service: &Service,
    route: Route,
    revisions: &BTreeSet<RevisionNumber>,
) -> ListedRoute {
    let port = |number: &RevisionNumber| {
        let ports = &state.revision(&service.key, *number)?.template.ports;
        Some((*number, route.port_in(&service.spec.template.ports, ports)?))
    };
    let content = |name: &Name| state.value_sets().get(&secret(service, name)).map(|set| set.content);
    let stored = state.routing().certificate(&route.host);
    let (certificate, challenge) = match &route.tls {
        Tls::Auto | Tls::Local => (
            stored.and_then(|stored| Some(stored.issued.as_ref()?.content)),
            stored.and_then(|stored| stored.order.as_ref()?.challenge.clone()),
        ),
        Tls::Secret(name) => (content(name), None),
        Tls::Off => (None, None),
    };
    let (ports, users) =
        (revisions.iter().filter_map(port).collect(), route.basic_auth.as_ref().and_then(content));
    ListedRoute { route, ports, is_preview: false, certificate, users, challenge }
}

/// Returns the proxies for the directory.
pub(crate) fn listed_proxies(state: &State) -> ListedProxies {
    let settings = state.routing().settings();
    let nodes = (!settings.nodes.is_empty()).then(|| state.nodes()).into_iter().flatten();
    let except = nodes.filter(|node| !settings.runs_on(node)).map(|node| node.info.id).collect();
    ListedProxies { listeners: settings.listeners.clone(), except }
}

//! Traefik's labels as routes.
//!
//! A router that cannot be translated is left out with a warning, which closes its URLs. If it restricts access, it is
//! an error instead, because another route could serve the same URLs without the restriction.
//!
//! Source: the reference of Traefik's Docker provider, versions 1.7, 2.11 and 3. Start reading at [`Traefik::translate`].

mod middlewares;
mod routers;
mod rule;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use model::{HostName, ValueSetKind};
use serde_json::{Value as Json, json};

use super::draft::Draft;
use super::field::Field;
use super::value_sets::ValueSets;
use super::workloads::Workload;
use super::{Context, names};
use middlewares::{Effects, Middlewares};
use routers::Router;
use settings::Settings;

const OWN_ROUTES: &str = "write `x-wharf: { routes: [{ host: shop.example.com, port: 8080 }] }` in the routed service; \
                          these replace all its labels, so repeat each restriction as `basicAuth`, `forwardAuth` or \
                          `allowFrom`";

/// A label whose key is in lower case, and without the parts that have been matched.
#[derive(Clone)]
struct Label<'a> {
    key: String,
    value: &'a str,
    field: Field<'a>,
}

pub(super) fn is_label(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("traefik.")
}

/// Returns the labels of a service without `traefik.`, or none if it has `traefik.enable=false`.
fn labels_of<'a>(service: Field<'a>) -> Vec<Label<'a>> {
    let label = |field: Field<'a>| {
        let key = field.key.to_ascii_lowercase().strip_prefix("traefik.")?.to_owned();
        Some(Label { key, value: field.text().unwrap_or_default().trim(), field })
    };
    let labels: Vec<Label<'_>> =
        service.map("labels").chain(service.map("deploy.labels")).filter_map(label).collect();
    let is_disabled =
        labels.iter().any(|label| label.key == "enable" && label.value.eq_ignore_ascii_case("false"));
    if is_disabled { Vec::new() } else { labels }
}

/// Groups the labels `PREFIX.NAME.REST` by their names. Their keys are then the rest.
fn grouped<'a>(labels: &[Label<'a>], prefix: &str) -> BTreeMap<String, Vec<Label<'a>>> {
    let mut groups: BTreeMap<String, Vec<Label<'a>>> = BTreeMap::new();
    for label in labels {
        let Some((name, rest)) = label.key.strip_prefix(prefix).and_then(|key| key.split_once('.')) else {
            continue;
        };
        groups.entry(name.to_owned()).or_default().push(Label { key: rest.to_owned(), ..label.clone() });
    }
    groups
}

fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The labels and settings that apply across services.
pub(super) struct Traefik<'a> {
    settings: Settings<'a>,
    middlewares: Middlewares<'a>,
    /// The hosts that a router of any service offers with HTTPS. A host has one setting in wharf.
    secure_hosts: BTreeSet<String>,
}

/// A route, with the properties that choose between two routers for the same URL.
struct Candidate<'a> {
    rank: (bool, bool),
    route: Json,
    field: Field<'a>,
}

impl<'a> Traefik<'a> {
    pub(super) fn of(root: Field<'a>) -> Traefik<'a> {
        let labels: Vec<Vec<Label<'a>>> = root.map("services").map(labels_of).collect();
        let routers =
            labels.iter().flat_map(|labels| routers::read(labels).0).filter(|router| !router.is_plain());
        let secure_hosts = routers
            .filter_map(|router| router.matches.ok())
            .flatten()
            .filter_map(|found| found.host)
            .collect();
        Traefik { settings: Settings::of(root), middlewares: Middlewares::of(&labels.concat()), secure_hosts }
    }

    /// Adds the routes of a workload, unless `x-wharf` states them.
    pub(super) fn translate(
        &self,
        context: &Context<'a>,
        workload: &Workload<'a>,
        sets: &mut ValueSets,
        spec: &mut Draft<'a>,
    ) {
        if workload.owner.map("x-wharf").any(|field| field.key == "routes") {
            return self.warn_about_lost_guards(workload);
        }
        let mut routes: BTreeMap<String, Candidate<'a>> = BTreeMap::new();
        for member in workload.members() {
            for router in self.routers_of(member) {
                for candidate in self.routes_of(context, &router, sets, spec) {
                    let url = format!("{}{}", candidate.route["host"], candidate.route["path"]);
                    let Some(other) = routes.remove(&url) else {
                        routes.insert(url, candidate);
                        continue;
                    };
                    let (kept, lost) =
                        if candidate.rank > other.rank { (candidate, other) } else { (other, candidate) };
                    // The usual pair of routers for HTTP and HTTPS needs no message.
                    if lost.rank.1 == kept.rank.1 && lost.route != kept.route {
                        lost.field.warn(
                            "the router is left out, because another one has the same host and path",
                            "",
                        );
                    }
                    routes.insert(url, kept);
                }
            }
        }
        routes.into_values().for_each(|candidate| spec.add("routes", candidate.route, candidate.field));
    }

    /// Reports the restrictions of routers whose URLs get a route without any.
    fn warn_about_lost_guards(&self, workload: &Workload<'a>) {
        let is_open = |route: Field<'a>| {
            ["basicAuth", "forwardAuth", "allowFrom", "redirect"].iter().all(|key| route.get(key).is_none())
        };
        let path = |route: &Field<'a>| route.text_at("path").unwrap_or_default().trim_end_matches('/');
        let routes = || workload.owner.list("x-wharf.routes");
        let is_exposed = |found: &rule::Match| {
            let of_host =
                routes().filter(|it| found.host.is_none() || it.text_at("host") == found.host.as_deref());
            of_host
                .filter(|it| found.path.starts_with(path(it)))
                .max_by_key(|it| path(it).len())
                .is_some_and(is_open)
        };
        let routers = workload.members().flat_map(|member| routers::read(&labels_of(member)).0);
        let exposed = routers.filter(|router| match &router.matches {
            Ok(matches) => matches.iter().any(is_exposed),
            Err(_) => routes().any(is_open),
        });
        for guard in exposed.filter_map(|router| self.middlewares.guard(&router)) {
            guard.warn(
                "everybody has access without this restriction, because `x-wharf.routes` replaces all labels",
                "add `basicAuth`, `forwardAuth` or `allowFrom` to the route; if it should be public, remove the label",
            );
        }
    }

    /// Returns the routers of a service, with the restrictions of Traefik's own settings.
    fn routers_of(&self, service: Field<'a>) -> Vec<Router<'a>> {
        let labels = labels_of(service);
        let (mut routers, unused) = routers::read(&labels);
        if let Some(first) = routers.first() {
            self.settings.check();
            if let Some(reason) = self.settings.ignores(service, &labels) {
                first.field.warn(format!("as under Traefik, the service gets no route: {reason}"), "");
                return Vec::new();
            }
        }
        for Label { field, .. } in unused {
            let help = "wharf's proxy serves HTTP by hosts and paths; `ports` publishes other protocols";
            field.warn_at_key(format!("`{}` is ignored: routes have no such setting", field.key), help);
        }
        routers
            .iter_mut()
            .filter(|router| router.matches.is_ok())
            .for_each(|router| self.settings.apply(router));
        routers
    }

    fn routes_of(
        &self,
        context: &Context<'a>,
        router: &Router<'a>,
        sets: &mut ValueSets,
        spec: &Draft<'a>,
    ) -> Vec<Candidate<'a>> {
        let effects = self.middlewares.effects(router);
        let leave_out = |reason: &str| match effects.restricts() {
            true => router.field.refuse(
                format!("the router restricts access, and cannot become a route: {reason}"),
                OWN_ROUTES,
            ),
            false => router.field.warn(format!("the router does not become a route: {reason}"), OWN_ROUTES),
        };
        let matches = match &router.matches {
            Ok(matches) => matches,
            Err(reason) => {
                leave_out(reason);
                return Vec::new();
            }
        };
        router.check_entry_points();
        let mut candidates = Vec::new();
        for found in matches {
            let Some(host) = found.host.as_deref().and_then(|host| HostName::new(host).ok()) else {
                leave_out("its rule has no valid host name");
                continue;
            };
            let path = Some(found.path.trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/");
            if found.is_exact {
                router.field.warn(format!("the route also serves the paths below `{path}`"), "");
            }
            let mut route = router.backend.clone();
            route["host"] = host.as_str().into();
            route["path"] = path.into();
            if route["port"].is_null() {
                route["port"] = default_port(router.field, spec).into();
            }
            if !found.host.as_ref().is_some_and(|host| self.secure_hosts.contains(host))
                && !effects.redirects_to_https
            {
                route["tls"] = "none".into();
            }
            effects.apply(found, router.field, &mut route);
            if let Some(secret) = login_secret(context, &effects, sets) {
                route["basicAuth"] = json!({ "secret": secret });
            }
            if let Some(gate) = &effects.gate {
                match forward_auth(context, gate.value, &effects.identity) {
                    Some(auth) => route["forwardAuth"] = auth,
                    None => gate.field.refuse(
                        "the address has to be `http://SERVICE:PORT/PATH`, with a service of this project",
                        OWN_ROUTES,
                    ),
                }
            }
            let is_restricted = effects.restricts() || !found.clients.is_empty();
            candidates.push(Candidate {
                rank: (is_restricted, !router.is_plain()),
                route,
                field: router.field,
            });
        }
        candidates
    }
}

fn forward_auth(context: &Context<'_>, url: &str, headers: &[&str]) -> Option<Json> {
    let rest = url.strip_prefix("http://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
    let is_meant =
        |service: Field<'_>| service.key == host || service.text_at("container_name") == Some(host);
    let asked = context.workloads.all.iter().find(|workload| workload.members().any(is_meant))?;
    let (port, path) = (port.parse::<u16>().ok()?, format!("/{}", path.trim_start_matches('/')));
    Some(json!({ "service": asked.name.as_str(), "port": port, "path": path, "headers": headers }))
}

/// Traefik uses the lowest port of a container, which can also be one that only the image declares.
fn default_port(router: Field<'_>, spec: &Draft<'_>) -> u64 {
    let known = spec
        .list("ports")
        .iter()
        .filter(|port| port["protocol"] == "tcp")
        .filter_map(|port| port["port"].as_u64());
    known.min().unwrap_or_else(|| {
        router.warn(
            "the route leads to the port 80, because the file names no port",
            "name the program's port in `expose`",
        );
        80
    })
}

/// Declares the secret with the users of a route. Traefik's labels have only hashes, which wharf does not accept.
fn login_secret(context: &Context<'_>, effects: &Effects<'_>, sets: &mut ValueSets) -> Option<String> {
    let (middleware, field) = effects.login.as_ref()?;
    let wanted = names::label_or_unnamed(&format!("{middleware}-users"));
    let name = sets.name(ValueSetKind::Secret, &format!("users of {middleware}"), wanted.as_str());
    sets.declare(ValueSetKind::Secret, &name, None, *field, "");
    field.warn_at_key(
        format!(
            "the route takes its users from the secret `{name}`, because wharf cannot use hashes of passwords"
        ),
        format!(
            "pass lines of `user:password` to `wharf secret set {}/{name}` before the first apply",
            context.namespace
        ),
    );
    Some(name.to_string())
}

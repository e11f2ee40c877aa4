//! Reads routers from labels: those of versions 2 and 3, and the frontends of version 1.

use model::{HostName, Name};
use serde_json::{Value as Json, json};

use super::{Label, grouped, has_own_routes, middlewares::local_name, rule, settings::Settings, split_list};
use crate::translate::{Context, field::Field, names, workloads::Mode};

/// Priorities stay far from the limits of their type.
const MAX_PRIORITY: i64 = 1 << 50;

pub(super) struct Router<'a> {
    pub(super) name: String,
    /// The label with the rule.
    pub(super) field: Field<'a>,
    /// In the notation of version 2 or 3.
    pub(super) rule: String,
    /// The hosts that the rule names.
    pub(super) hosts: Vec<HostName>,
    pub(super) priority: i64,
    pub(super) entry_points: Option<Label<'a>>,
    pub(super) has_tls: bool,
    pub(super) offer: Offer,
    /// The deployed service with its labels.
    pub(super) defined_in: Option<Name>,
    /// Whether that service has `x-wharf.routes`.
    pub(super) is_replaced: bool,
    /// The name of Traefik's service, if the router states one.
    service: Option<&'a str>,
    /// The settings of the backend, with keys such as `server.port`.
    balancer: Vec<Label<'a>>,
    /// The error says why no replica can get its requests.
    pub(super) backend: Result<Backend, String>,
    /// The lists of middlewares: those of its entry points, and its own.
    pub(super) middlewares: Vec<Label<'a>>,
    /// The settings of a frontend, with the keys that middlewares have for them.
    pub(super) options: Vec<Label<'a>>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Backend {
    pub(super) workload: Name,
    /// The fields of a route that describe the replicas.
    pub(super) fields: Json,
}

/// The way in which clients reach a router. The usual names of entry points decide.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    Https,
    Http,
    Unstated,
    OtherPort,
}

type Labelled<'a> = (Field<'a>, Vec<Label<'a>>);

/// Returns the routers of all services and of Traefik's files, with the restrictions of its settings.
pub(super) fn read_all<'a>(
    context: &Context<'a>,
    services: &[Labelled<'a>],
    of_files: &[Label<'a>],
    settings: &Settings<'a>,
) -> Vec<Router<'a>> {
    let mut all = Vec::new();
    for own @ (service, labels) in services {
        let workload = context
            .workloads
            .all
            .iter()
            .find(|workload| workload.members().any(|member| member.key == service.key));
        let is_replaced = workload.is_some_and(|workload| has_own_routes(workload.owner));
        let (routers, unused) = read(labels);
        if let Some((first, reason)) =
            routers.first().filter(|_| !is_replaced).zip(settings.ignores(*service, labels))
        {
            first.field.warn(format!("as under Traefik, the service gets no route: {reason}"), "");
            continue;
        }
        unused.iter().filter(|_| !is_replaced).for_each(warn_unused);
        for mut router in routers {
            router.defined_in =
                workload.filter(|workload| workload.mode != Mode::Job).map(|workload| workload.name.clone());
            router.is_replaced = is_replaced;
            router.backend = router.find_backend(context, Some(own), services);
            router.hosts = rule::hosts(&router.rule);
            all.push(router);
        }
    }
    // These guard the hosts of the labels, and add none.
    for mut router in read(of_files).0 {
        router.field = router.field.with_report_of(context.inactive);
        router.backend = router.find_backend(context, None, services);
        all.push(router);
    }
    for router in &mut all {
        settings.apply(router);
        router.offer = router.find_offer();
    }
    all
}

fn warn_unused(Label { field, .. }: &Label<'_>) {
    let help = "wharf's proxy serves HTTP by hosts and paths; `ports` publishes other protocols";
    field.warn_at_key(format!("`{}` is ignored: routes have no such setting", field.key), help);
}

fn is_usual(entry_point: &str) -> bool {
    ["web", "http", "secure"].iter().any(|word| entry_point.contains(word))
}

impl<'a> Router<'a> {
    fn new(name: String, field: Field<'a>) -> Router<'a> {
        Router {
            name,
            field,
            rule: String::new(),
            hosts: Vec::new(),
            priority: 0,
            entry_points: None,
            has_tls: false,
            offer: Offer::Unstated,
            defined_in: None,
            is_replaced: false,
            service: None,
            balancer: Vec::new(),
            backend: Err(String::new()),
            middlewares: Vec::new(),
            options: Vec::new(),
        }
    }

    /// The default priority is the length of the rule as it is written.
    fn set_rule(&mut self, label: &Label<'a>, rule: String) {
        (self.field, self.rule) = (label.field, rule);
        if self.priority == 0 {
            self.priority = label.value.len() as i64;
        }
    }

    fn set_priority(&mut self, label: &Label<'a>) {
        match label.value.parse::<i64>() {
            Ok(0) => {}
            Ok(priority) => self.priority = priority.clamp(-MAX_PRIORITY, MAX_PRIORITY),
            Err(_) => label.field.warn("the priority is ignored, because it is no number", ""),
        }
    }

    /// A router without a list has all entry points.
    pub(super) fn has_entry_point_of(&self, other: &Router<'_>) -> bool {
        let both = self.entry_points.as_ref().zip(other.entry_points.as_ref());
        both.is_none_or(|(own, theirs)| {
            split_list(own.value).any(|name| split_list(theirs.value).any(|other| other == name))
        })
    }

    fn find_offer(&self) -> Offer {
        let names = Vec::from_iter(
            self.entry_points.iter().flat_map(|label| split_list(label.value)).map(str::to_ascii_lowercase),
        );
        match names.as_slice() {
            [_, ..] if !names.iter().any(|name| is_usual(name)) => Offer::OtherPort,
            _ if self.has_tls => Offer::Https,
            [] => Offer::Unstated,
            _ if names.iter().all(|name| name == "web" || name == "http") => Offer::Http,
            _ => Offer::Https,
        }
    }

    /// Returns the container to which the router leads, with the settings of its service.
    fn find_service(
        &self,
        project: &str,
        own: Option<&Labelled<'a>>,
        all: &[Labelled<'a>],
    ) -> Option<Labelled<'a>> {
        let Some(written) = self.service else {
            let (service, labels) = own?;
            let defined = grouped(labels, "http.services.");
            let chosen = defined.get(&self.name).or(defined.values().next()).unwrap_or(&self.balancer);
            return Some((*service, chosen.clone()));
        };
        let wanted = local_name(written, own.is_none());
        let defining = |(service, labels): &Labelled<'a>| {
            Some((*service, grouped(labels, "http.services.").remove(&wanted)?))
        };
        // A container without such labels has a service that is named after it.
        let named = |(service, _): &Labelled<'a>| {
            let is_it = [service.key, &format!("{}-{project}", service.key)]
                .iter()
                .any(|name| names::label_or_unnamed(name).as_str() == wanted);
            is_it.then(|| (*service, Vec::new()))
        };
        own.into_iter().chain(all).find_map(defining).or_else(|| all.iter().find_map(named))
    }

    fn find_backend(
        &self,
        context: &Context<'a>,
        own: Option<&Labelled<'a>>,
        all: &[Labelled<'a>],
    ) -> Result<Backend, String> {
        let found = self.find_service(&context.project.name, own, all);
        let (service, labels) = found.ok_or_else(|| {
            format!("the service `{}` is no part of the project", self.service.unwrap_or_default())
        })?;
        let mut routed = context
            .workloads
            .all
            .iter()
            .filter(|workload| workload.mode != Mode::Job && !has_own_routes(workload.owner));
        let workload = routed.find(|workload| workload.members().any(|member| member.key == service.key));
        let workload = workload
            .ok_or_else(|| format!("`{}` is left out, is a job, or has `x-wharf.routes`", service.key))?;
        let mut fields = json!({});
        for label in labels {
            match (label.key.trim_start_matches("loadbalancer."), label.value) {
                ("server.port" | "port", port) => {
                    fields["port"] = port.parse::<u16>().map_err(|_| "its port is no number")?.into()
                }
                ("server.scheme" | "protocol", "http") | ("passhostheader", "true") => {}
                ("server.scheme" | "protocol", "h2c") => fields["protocol"] = "http2".into(),
                ("server.scheme" | "protocol", "https") => fields["scheme"] = "https".into(),
                ("server.scheme" | "protocol", _) => {
                    return Err("its scheme is none of http, https and h2c".into());
                }
                ("server.url", _) => return Err("it leads to a URL, and routes lead to replicas".into()),
                ("sticky.cookie.name" | "backend.loadbalancer.stickiness.cookiename", name) => {
                    fields["stickyCookie"] = name.into()
                }
                ("sticky" | "sticky.cookie" | "backend.loadbalancer.stickiness", "true")
                    if fields["stickyCookie"].is_null() =>
                {
                    fields["stickyCookie"] = "replica".into()
                }
                ("sticky" | "sticky.cookie" | "backend.loadbalancer.stickiness", _) => {}
                _ => warn_unused(&label),
            }
        }
        Ok(Backend { workload: workload.name.clone(), fields })
    }
}

/// Returns the routers, and the labels that have no equivalent.
fn read<'a>(labels: &[Label<'a>]) -> (Vec<Router<'a>>, Vec<Label<'a>>) {
    let (mut routers, mut unused) = (Vec::new(), Vec::new());
    for (name, group) in grouped(labels, "http.routers.") {
        let mut router = Router::new(name, group[0].field);
        for label in group {
            match label.key.as_str() {
                "rule" => router.set_rule(&label, label.value.to_owned()),
                "priority" => router.set_priority(&label),
                // The notations of both versions are read.
                "rulesyntax" => {}
                "entrypoints" => router.entry_points = Some(label),
                "middlewares" => router.middlewares.push(label),
                "service" => router.service = Some(label.value).filter(|name| !name.is_empty()),
                "tls" => router.has_tls |= !label.value.eq_ignore_ascii_case("false"),
                key if key.starts_with("tls.") => {
                    router.has_tls = true;
                    // The options can require certificates of clients.
                    router.options.extend((key == "tls.options").then(|| label.clone()));
                }
                _ => unused.push(label),
            }
        }
        routers.push(router);
    }
    let others = labels.iter().filter(|label| {
        let is_read = ["http.routers.", "http.services.", "http.middlewares."]
            .iter()
            .any(|prefix| label.key.starts_with(prefix));
        let selects = [
            "enable",
            "docker.network",
            "swarm.network",
            "docker.lbswarm",
            "swarm.lbswarm",
            "backend",
            "constraint-label",
            "tags",
        ];
        !is_read && !selects.contains(&label.key.as_str())
    });
    frontends(&others.cloned().collect::<Vec<_>>(), &mut routers, &mut unused);
    (routers, unused)
}

/// Reads the labels of version 1: `frontend.rule` and `port`, also after the name of a segment.
fn frontends<'a>(labels: &[Label<'a>], routers: &mut Vec<Router<'a>>, unused: &mut Vec<Label<'a>>) {
    let segments: Vec<&str> =
        labels.iter().filter_map(|label| label.key.strip_suffix("frontend.rule")).collect();
    let segment_of = |label: &Label<'a>| {
        segments.iter().filter(|name| label.key.starts_with(**name)).max_by_key(|name| name.len()).copied()
    };
    for segment in &segments {
        // A segment inherits the labels without a name, and its own come later.
        let inherited = labels
            .iter()
            .filter(|label| segment_of(label).is_none_or(str::is_empty))
            .map(|label| (label, ""));
        let own = labels.iter().filter(|label| !segment.is_empty() && segment_of(label) == Some(segment));
        let mut router = Router::new(format!("{segment}frontend"), labels[0].field);
        let mut priority = None;
        for (label, prefix) in inherited.chain(own.map(|label| (label, *segment))) {
            let key = &label.key[prefix.len()..];
            let option = |key: &str| Label { key: key.to_owned(), ..label.clone() };
            match key.strip_prefix("frontend.") {
                Some("rule") => {
                    router.priority = 0;
                    router.set_rule(label, rule::of_first_version(label.value));
                    let stripped = label.value.split(';').find_map(|part| Some(part.split_once("Strip:")?.1));
                    router.options.retain(|inherited| inherited.key != "stripprefix.prefixes");
                    router
                        .options
                        .extend(stripped.map(|value| Label { value, ..option("stripprefix.prefixes") }));
                }
                Some("entrypoints") => router.entry_points = Some(label.clone()),
                Some("priority") => priority = Some(label),
                Some("passhostheader") => {}
                Some("redirect.entrypoint") => router.options.push(option("redirectscheme.scheme")),
                Some("whitelist.sourcerange" | "whitelistsourcerange") => {
                    router.options.push(option("ipallowlist.sourcerange"))
                }
                Some("auth.basic") => router.options.push(option("basicauth.users")),
                Some(key) if key.starts_with("auth.basic.") => {
                    router.options.push(option(&key.replace("auth.basic", "basicauth")))
                }
                Some(key) if key.starts_with("auth.") || key.starts_with("headers.") => {
                    router.options.push(option(key))
                }
                Some(_) => unused.push(label.clone()),
                None => router.balancer.push(option(key)),
            }
        }
        priority.inspect(|label| router.set_priority(label));
        routers.push(router);
    }
    if segments.is_empty() {
        unused.extend(labels.iter().cloned());
    }
}

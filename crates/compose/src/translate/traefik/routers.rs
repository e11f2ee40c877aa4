//! Reads the routers of one service from its labels: those of versions 2 and 3, and the frontends of version 1.

use serde_json::{Value as Json, json};

use super::rule::{self, Matches};
use super::{Label, grouped, split_list};
use crate::translate::field::Field;

pub(super) struct Router<'a> {
    /// The label with the rule.
    pub(super) field: Field<'a>,
    pub(super) matches: Matches,
    pub(super) entry_points: Option<Label<'a>>,
    has_tls: bool,
    /// The fields of a route that describe the replicas.
    pub(super) backend: Json,
    /// The lists of middlewares: its own, and those of its entry points.
    pub(super) middlewares: Vec<Label<'a>>,
    /// The settings of a frontend, with the keys that middlewares have for them.
    pub(super) options: Vec<Label<'a>>,
}

impl Router<'_> {
    /// Whether the router offers only HTTP. The usual names of entry points decide.
    pub(super) fn is_plain(&self) -> bool {
        let is_http = |name: &str| ["web", "http"].contains(&name.to_ascii_lowercase().as_str());
        !self.has_tls && self.entry_points.as_ref().is_some_and(|label| split_list(label.value).all(is_http))
    }

    /// Reports entry points that may be other ports or addresses than the public ones.
    pub(super) fn check_entry_points(&self) {
        const PRIVATE: [&str; 7] = ["internal", "private", "lan", "local", "vpn", "admin", "tailscale"];
        let Some(label) = &self.entry_points else { return };
        let names: Vec<String> = split_list(label.value).map(str::to_ascii_lowercase).collect();
        let is_private = |name: &String| PRIVATE.iter().any(|word| name.contains(word));
        let is_usual = |name: &String| ["web", "http", "secure"].iter().any(|word| name.contains(word));
        if !names.is_empty() && names.iter().all(is_private) {
            let help = "state the route with the addresses of its clients: `x-wharf: { routes: [{ host: …, allowFrom: […] }] }`";
            label.field.refuse("a route would be public, and the router has only private entry points", help);
        } else if !names.iter().all(is_usual) {
            label.field.warn("the route is served at the ports 80 and 443 of all addresses", "");
        }
    }
}

/// Returns the routers, and the labels that have no equivalent.
pub(super) fn read<'a>(labels: &[Label<'a>]) -> (Vec<Router<'a>>, Vec<Label<'a>>) {
    let mut unused = Vec::new();
    let services = grouped(labels, "http.services.");
    let mut routers = Vec::new();
    for group in grouped(labels, "http.routers.").into_values() {
        let mut router = Router::new(group[0].field);
        let (mut service, mut is_foreign) = (services.values().next(), false);
        for label in group {
            match label.key.as_str() {
                "rule" => (router.field, router.matches) = (label.field, rule::parse(label.value)),
                "entrypoints" => router.entry_points = Some(label),
                "middlewares" => router.middlewares.push(label),
                "service" => {
                    let name = label.value.to_ascii_lowercase();
                    service = services.get(name.trim_end_matches("@docker").trim_end_matches("@swarm"));
                    is_foreign = service.is_none() && name.contains('@');
                }
                "tls" => router.has_tls |= !label.value.eq_ignore_ascii_case("false"),
                // The options can require certificates of clients.
                "tls.options" if !label.value.starts_with("default") => router.options.push(label),
                key if key.starts_with("tls.") => router.has_tls = true,
                _ => unused.push(label),
            }
        }
        if is_foreign {
            router.matches = Err("it leads to a service of Traefik's own configuration".to_owned());
        }
        for label in service.into_iter().flatten() {
            unused.extend(router.set_backend(label.key.trim_start_matches("loadbalancer."), label));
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
        let mut router = Router::new(labels[0].field);
        for (label, prefix) in inherited.chain(own.map(|label| (label, *segment))) {
            let key = &label.key[prefix.len()..];
            let option = |key: &str| Label { key: key.to_owned(), ..label.clone() };
            match key.strip_prefix("frontend.") {
                Some("rule") => {
                    (router.field, router.matches) = (label.field, rule::parse_first_version(label.value))
                }
                Some("entrypoints") => router.entry_points = Some(label.clone()),
                Some("passhostheader") => {}
                Some("redirect.entrypoint") => router.options.push(option("redirectscheme.scheme")),
                Some("whitelist.sourcerange" | "whitelistsourcerange") => {
                    router.options.push(option("ipallowlist.sourcerange"))
                }
                Some(key) if key.starts_with("auth.basic") => router.options.push(option("basicauth.users")),
                Some(key) if key.starts_with("auth.") || key.starts_with("headers.") => {
                    router.options.push(option(key))
                }
                Some(_) => unused.push(label.clone()),
                None => unused.extend(router.set_backend(key, label)),
            }
        }
        routers.push(router);
    }
    if segments.is_empty() {
        unused.extend(labels.iter().cloned());
    }
}

impl<'a> Router<'a> {
    fn new(field: Field<'a>) -> Router<'a> {
        let matches = Err("it has no rule".to_owned());
        Router {
            field,
            matches,
            entry_points: None,
            has_tls: false,
            backend: json!({}),
            middlewares: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Applies a setting of the backend. Returns the label if routes have no such setting.
    fn set_backend(&mut self, key: &str, label: &Label<'a>) -> Option<Label<'a>> {
        match (key, label.value) {
            ("server.port" | "port", port) => match port.parse::<u16>() {
                Ok(port) => self.backend["port"] = port.into(),
                Err(_) => self.matches = Err("its port is no number".to_owned()),
            },
            ("server.scheme" | "protocol", "http") | ("passhostheader", "true") => {}
            ("server.scheme" | "protocol", "h2c") => self.backend["protocol"] = "http2".into(),
            ("server.scheme" | "protocol", "https") => self.backend["scheme"] = "https".into(),
            ("server.scheme" | "protocol", _) => {
                self.matches = Err("its scheme is none of http, https and h2c".to_owned())
            }
            ("sticky.cookie.name" | "backend.loadbalancer.stickiness.cookiename", name) => {
                self.backend["stickyCookie"] = name.into()
            }
            ("sticky" | "sticky.cookie" | "backend.loadbalancer.stickiness", "true")
                if self.backend["stickyCookie"].is_null() =>
            {
                self.backend["stickyCookie"] = "replica".into();
            }
            ("sticky" | "sticky.cookie" | "backend.loadbalancer.stickiness", _) => {}
            _ => return Some(label.clone()),
        }
        None
    }
}

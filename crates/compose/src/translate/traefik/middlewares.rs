//! Traefik's middlewares as options of a route. Those that may restrict access are never dropped.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::routers::Router;
use super::rule::Match;
use super::{Label, OWN_ROUTES, grouped, split_list};
use crate::translate::field::Field;

const CHAIN: &str = "chain.middlewares";

/// The middlewares that the labels of all services define.
pub(super) struct Middlewares<'a>(BTreeMap<String, Vec<Label<'a>>>);

/// The combined meaning of the middlewares of a router.
#[derive(Default)]
pub(super) struct Effects<'a> {
    pub(super) redirects_to_https: bool,
    /// The name of the middleware that asks for a password, and one of its labels.
    pub(super) login: Option<(String, Field<'a>)>,
    /// The URL of `forwardauth`, and the headers that it passes on.
    pub(super) gate: Option<Label<'a>>,
    pub(super) identity: Vec<&'a str>,
    clients: Vec<&'a str>,
    stripped: Vec<(Field<'a>, &'a str)>,
    headers: BTreeMap<String, String>,
    /// The parameters of `Strict-Transport-Security` besides its age.
    transport_options: Vec<&'static str>,
    compresses: bool,
    max_body: Option<u64>,
}

impl<'a> Middlewares<'a> {
    pub(super) fn of(labels: &[Label<'a>]) -> Middlewares<'a> {
        Middlewares(grouped(labels, "http.middlewares."))
    }

    pub(super) fn effects(&self, router: &Router<'a>) -> Effects<'a> {
        let mut effects = Effects::default();
        router.options.iter().for_each(|label| effects.add("basic-auth", label));
        for (name, field) in self.used_by(router) {
            match self.0.get(&name) {
                Some(labels) => {
                    labels.iter().filter(|it| it.key != CHAIN).for_each(|it| effects.add(&name, it))
                }
                None => effects.add_unknown(&name, field),
            }
        }
        effects
    }

    /// Returns a label with which a router seems to restrict access. Reports nothing.
    pub(super) fn guard(&self, router: &Router<'a>) -> Option<Field<'a>> {
        let is_guard = |label: &Label<'a>| label.key.split('.').next().is_some_and(may_restrict);
        let used = self.used_by(router).into_iter().find(|(name, _)| match self.0.get(name) {
            Some(labels) => labels.iter().any(is_guard),
            None => may_restrict(name),
        });
        used.map(|(_, field)| field).or(router.options.iter().find(|it| is_guard(it)).map(|it| it.field))
    }

    /// Returns the middlewares of a router and of its chains, each with the label that names it.
    fn used_by(&self, router: &Router<'a>) -> Vec<(String, Field<'a>)> {
        let mut lists: Vec<&Label<'a>> = router.middlewares.iter().collect();
        let mut used: Vec<(String, Field<'a>)> = Vec::new();
        while let Some(list) = lists.pop() {
            for written in split_list(list.value).map(str::to_ascii_lowercase) {
                let name = written.trim_end_matches("@docker").trim_end_matches("@swarm");
                if used.iter().all(|(known, _)| known != name) {
                    lists.extend(self.0.get(name).into_iter().flatten().filter(|label| label.key == CHAIN));
                    used.push((name.to_owned(), list.field));
                }
            }
        }
        used
    }
}

/// Whether the name or the kind of a middleware suggests that it restricts access.
fn may_restrict(name: &str) -> bool {
    ["auth", "allow", "white", "sso", "login"].iter().any(|word| name.contains(word))
}

impl<'a> Effects<'a> {
    pub(super) fn restricts(&self) -> bool {
        self.login.is_some() || self.gate.is_some() || !self.clients.is_empty()
    }

    /// Judges a middleware of Traefik's own configuration by its name.
    fn add_unknown(&mut self, name: &str, field: Field<'a>) {
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        let may_restrict = may_restrict(name);
        if !may_restrict && has(&["redirect"]) && has(&["https", "ssl", "tls", "secure"]) {
            self.redirects_to_https = true;
        } else if !may_restrict
            && has(&["redirect", "compress", "gzip", "header", "hsts", "cors", "ratelimit", "rate-limit"])
        {
            field.warn(format!("the middleware `{name}` is ignored, because no label defines it"), "");
        } else {
            field.refuse(
                format!("the middleware `{name}` may restrict access, and no label defines it"),
                OWN_ROUTES,
            );
        }
    }

    fn add(&mut self, middleware: &str, label: &Label<'a>) {
        let Label { value, field, .. } = *label;
        let (kind, setting) = label.key.split_once('.').unwrap_or((&label.key, ""));
        let is_translated = match (kind, setting) {
            ("redirectscheme", _) => {
                self.redirects_to_https = true;
                true
            }
            ("basicauth", _) => {
                self.login.get_or_insert((middleware.to_owned(), field));
                true
            }
            ("ipallowlist" | "ipwhitelist", "sourcerange")
                if self.clients.is_empty() && split_list(value).next().is_some() =>
            {
                self.clients.extend(split_list(value));
                true
            }
            ("forwardauth", "address") if self.gate.is_none() => {
                self.gate = Some(label.clone());
                true
            }
            ("forwardauth", "authresponseheaders") => {
                self.identity.extend(split_list(value));
                true
            }
            // The list of trusted proxies and a fixed limit take their place.
            ("forwardauth", "trustforwardheader" | "maxresponsebodysize") => true,
            ("stripprefix", "prefixes") => {
                self.stripped.extend(split_list(value).map(|prefix| (field, prefix.trim_end_matches('/'))));
                true
            }
            ("compress", _) => {
                self.compresses = value != "false";
                setting.is_empty()
            }
            ("buffering", "maxrequestbodybytes") => {
                self.max_body = value.parse().ok().filter(|bytes| *bytes > 0);
                true
            }
            ("headers", _) => self.add_header(setting, label),
            (
                "stripprefix" | "stripprefixregex" | "addprefix" | "replacepath" | "replacepathregex"
                | "redirectregex" | "buffering" | "retry" | "ratelimit" | "inflightreq" | "circuitbreaker"
                | "errors" | "contenttype" | "grpcweb",
                _,
            ) => false,
            _ => {
                return field.refuse_key(
                    format!("`{}` may restrict access, and routes have no such setting", field.key),
                    OWN_ROUTES,
                );
            }
        };
        if !is_translated {
            field.warn_at_key(
                format!("`{}` is ignored: the route passes requests on without it", field.key),
                "",
            );
        }
    }

    /// Returns whether the setting of the middleware `headers` has an equivalent.
    fn add_header(&mut self, setting: &str, label: &Label<'a>) -> bool {
        let is_on = label.value.eq_ignore_ascii_case("true");
        let (name, value) = match setting {
            "stsseconds" => ("Strict-Transport-Security", format!("max-age={}", label.value)),
            "stsincludesubdomains" | "stspreload" => {
                self.transport_options.extend(is_on.then_some(if setting == "stspreload" {
                    "preload"
                } else {
                    "includeSubDomains"
                }));
                return true;
            }
            "sslredirect" => {
                self.redirects_to_https |= is_on;
                return true;
            }
            "framedeny" | "contenttypenosniff" | "browserxssfilter" if !is_on => return true,
            // wharf's proxy does both by itself.
            "forcestsheader" | "customrequestheaders.x-forwarded-proto" => return true,
            "framedeny" => ("X-Frame-Options", "DENY".to_owned()),
            "contenttypenosniff" => ("X-Content-Type-Options", "nosniff".to_owned()),
            "browserxssfilter" => ("X-XSS-Protection", "1; mode=block".to_owned()),
            "customframeoptionsvalue" => ("X-Frame-Options", label.value.to_owned()),
            "contentsecuritypolicy" => ("Content-Security-Policy", label.value.to_owned()),
            "referrerpolicy" => ("Referrer-Policy", label.value.to_owned()),
            "permissionspolicy" => ("Permissions-Policy", label.value.to_owned()),
            _ if setting.starts_with("customresponseheaders.") => {
                (label.field.key.rsplit('.').next().unwrap_or_default(), label.value.to_owned())
            }
            _ => return false,
        };
        self.headers.insert(name.to_owned(), value);
        true
    }

    /// Sets the options of the route for one alternative of the router's rule.
    pub(super) fn apply(&self, found: &Match, router: Field<'a>, route: &mut Json) {
        let path = found.path.trim_end_matches('/');
        let strips = found.strips || self.stripped.iter().any(|(_, prefix)| *prefix == path);
        if strips && !path.is_empty() {
            route["stripPrefix"] = true.into();
        } else if let Some((field, _)) = self.stripped.first() {
            field.warn(
                format!("the route for `{path}/` removes no prefix: it can remove only its own path"),
                "",
            );
        }
        if !self.clients.is_empty() && !found.clients.is_empty() {
            router
                .refuse("a route has only one list of allowed addresses, and the router has two", OWN_ROUTES);
        }
        let clients = self.clients.iter().copied().chain(found.clients.iter().map(String::as_str));
        let range = |client: &str| match (client.contains('/'), client.contains(':')) {
            (true, _) => client.to_owned(),
            (false, true) => format!("{client}/128"),
            (false, false) => format!("{client}/32"),
        };
        let ranges: Vec<String> = clients.map(range).collect();
        if !ranges.is_empty() {
            route["allowFrom"] = ranges.into();
        }
        for (name, value) in &self.headers {
            let options = if name == "Strict-Transport-Security" { &self.transport_options[..] } else { &[] };
            route["headers"][name] = [&[value.as_str()], options].concat().join("; ").into();
        }
        if self.compresses {
            route["compress"] = true.into();
        }
        if let Some(bytes) = self.max_body {
            route["maxBody"] = bytes.into();
        }
    }
}

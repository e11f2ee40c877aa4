//! Writes one route in the form of a manifest.

use model::{AddressRange, ValueSetKind, Values, basic_auth, route_rule::Rule, value_set::UNNAMED};
use serde_json::{Value as Json, json};

use super::{
    Label,
    effects::{Gate, Step, setting},
    files,
    hosts::Planned,
    routers::Router,
    rule,
    settings::{Settings, is_true},
    split_list,
};
use crate::translate::{
    Context, draft::Draft, field::Field, names, value_sets::ValueSets, workloads::Workload,
};

/// The ends of the names of the secrets with the hashes of a middleware, and with the passwords that users set instead.
pub const HASHES_SUFFIX: &str = "-hashes";
pub const USERS_SUFFIX: &str = "-users";

pub(super) struct Writer<'w, 'a> {
    pub(super) context: &'w Context<'a>,
    pub(super) workload: &'w Workload<'a>,
    pub(super) settings: &'w Settings<'a>,
    pub(super) router: &'w Router<'a>,
    pub(super) planned: &'w Planned<'a>,
}

impl<'a> Writer<'_, 'a> {
    pub(super) fn route(&self, sets: &mut ValueSets, spec: &Draft<'a>) -> Json {
        let Planned { host, rule, priority, effects, is_closed, is_secure, .. } = self.planned;
        let backend = self.router.backend.as_ref().ok().filter(|_| !is_closed);
        let mut route = backend.map_or(json!({ "closed": true }), |backend| backend.fields.clone());
        route["host"] = host.as_str().into();
        route["path"] = rule::path_of(rule).into();
        if *rule != Rule::ALWAYS {
            route["rule"] = rule.to_string().into();
            route["priority"] = (*priority).into();
        }
        if !is_secure {
            route["tls"] = "none".into();
        }
        self.add_steps(&mut route);
        if *is_closed {
            return route;
        }
        self.settings.check_public(self.router);
        if route["port"].is_null() {
            self.add_default_port(&mut route, spec);
        }
        // Traefik has no such limits, and these are the longest of a route.
        route["timeouts"] = json!({ "response": "24h", "idle": "24h" });
        for (name, value) in &effects.headers {
            let options =
                if name == "strict-transport-security" { &effects.transport_options[..] } else { &[] };
            route["headers"][name] = [&[value.as_str()], options].concat().join("; ").into();
        }
        route["requestHeaders"] = json!(effects.request_headers);
        route["compress"] = effects.compresses.into();
        if let Some(bytes) = effects.max_body {
            route["maxBody"] = bytes.into();
        }
        if let Some(limit) = effects.rate_limit {
            route["rateLimit"] = json!({ "rate": limit.rate.to_string(), "burst": limit.burst });
        }
        match self.clients() {
            Some(none) if none.is_empty() => route["closed"] = true.into(),
            Some(ranges) => route["allowFrom"] = ranges.iter().map(ToString::to_string).collect(),
            None => {}
        }
        if let Some((name, settings)) = &effects.login {
            route["basicAuth"] =
                json!({ "secret": self.users(name.trim_end_matches("@file"), settings, sets) });
            route["passAuthorization"] = (!is_true(setting(settings, "removeheader"))).into();
            if let Some(header) = Some(setting(settings, "headerfield")).filter(|name| !name.is_empty()) {
                route["userHeader"] = header.into();
            }
        }
        if let Some(gate) = &effects.gate {
            match self.forward_auth(gate) {
                Some(auth) => route["forwardAuth"] = auth,
                None => gate.address.field.refuse(
                    "the address has to be `http://SERVICE:PORT/PATH`, with a service of this project",
                    "for another project, write `x-wharf: { routeSettings: { forwardAuth: { namespace: NAME } } }`",
                ),
            }
        }
        route
    }

    /// The first step becomes `stripPrefix` if it can, because that also tells replicas the prefix.
    fn add_steps(&self, route: &mut Json) {
        let (path, mut steps) = (rule::path_of(&self.planned.rule), &self.planned.effects.steps[..]);
        let strips_path = |step: &Step<'a>| {
            let first =
                step.stripped.iter().find(|prefix| prefix.starts_with(path) || path.starts_with(**prefix));
            let is_in_rule = |prefix: &&str| self.planned.rule.to_string().contains(&format!("(`{prefix}"));
            first.is_some_and(|prefix| prefix.trim_end_matches('/') == path && is_in_rule(prefix))
        };
        if steps.first().is_some_and(strips_path) {
            route["stripPrefix"] = true.into();
            steps = &steps[1..];
        }
        route["rewrites"] = steps
            .iter()
            .map(|step| json!({ "pattern": step.pattern, "to": step.to, "kind": step.kind }))
            .collect();
    }

    /// Returns the addresses that the middlewares and the rule allow. `None`: all.
    fn clients(&self) -> Option<Vec<AddressRange>> {
        let range = |rule: &Rule| if let Rule::Client(range) = rule { Some(*range) } else { None };
        let of_rule = self
            .planned
            .rule
            .conditions()
            .iter()
            .filter_map(|condition| condition.alternatives().iter().map(range).collect());
        self.planned
            .effects
            .clients
            .clone()
            .into_iter()
            .chain(of_rule)
            .reduce(|left, right| AddressRange::common(&left, &right))
    }

    /// Traefik uses the lowest port of a container, which can also be one that only the image declares.
    fn add_default_port(&self, route: &mut Json, spec: &Draft<'a>) {
        let tcp = spec.list("ports").iter().filter(|port| port["protocol"] == "tcp");
        let lowest = tcp.filter_map(|port| port["port"].as_u64()).min();
        route["port"] = lowest.unwrap_or(80).into();
        if self.workload.attached.is_empty() {
            route["imagePort"] = if lowest.is_some() { "ifLower" } else { "always" }.into();
        } else if lowest.is_none() {
            self.router.field.warn(
                "the route leads to the port 80, because the file names no port",
                "name the program's port in `expose`",
            );
        }
    }

    fn forward_auth(&self, gate: &Gate<'a>) -> Option<Json> {
        let rest = gate.address.value.strip_prefix("http://")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
        let is_meant =
            |service: Field<'_>| service.key == host || service.text_at("container_name") == Some(host);
        let own = self.context.workloads.all.iter().find(|workload| workload.members().any(is_meant));
        let is_elsewhere = crate::translate::routes::settings(self.workload)
            .iter()
            .any(|one| one.get("forwardAuth").is_some());
        let service = own.map(|workload| workload.name.as_str()).or(is_elsewhere.then_some(host))?;
        let (port, path) = (port.parse::<u16>().ok()?, format!("/{}", path.trim_start_matches('/')));
        Some(
            json!({ "service": service, "port": port, "path": path, "headers": gate.headers, "afterRewrites": gate.position }),
        )
    }

    /// Declares the secret with the users of a middleware, and returns its name.
    fn users(&self, middleware: &str, settings: &[Label<'a>], sets: &mut ValueSets) -> String {
        let file = match setting(settings, "usersfile") {
            "" => Some(String::new()),
            path => self.settings.proxies.iter().find_map(|proxy| {
                files::text(self.context.files, &files::local(self.context.root, *proxy, path)?.0).ok()
            }),
        };
        let hashes = file.map(|file| {
            let lines = file
                .lines()
                .filter(|line| !line.starts_with('#'))
                .chain(split_list(setting(settings, "users")));
            Values::from([(UNNAMED.to_owned(), Vec::from_iter(lines).join("\n").as_str().into())])
        });
        let hashes = hashes.filter(|values| {
            basic_auth::credentials(values).is_ok_and(|all| all.iter().all(|user| user.hash.is_some()))
        });
        let wanted = names::label_or_unnamed(&format!(
            "{middleware}{}",
            if hashes.is_some() { HASHES_SUFFIX } else { USERS_SUFFIX }
        ));
        let source = format!("users of {middleware} in {:?}", settings[0].field.node.place());
        let name = sets.name(ValueSetKind::Secret, &source, wanted.as_str());
        if hashes.is_none() {
            settings[0].field.warn_at_key(
                format!("the route takes its users from the secret `{name}`, because the hashes are missing or damaged"),
                format!(
                    "pass lines of `user:password` to `wharf secret set {}/{name}`; labels need `$$` for each `$`",
                    self.context.namespace
                ),
            );
        }
        sets.declare(ValueSetKind::Secret, &name, hashes, settings[0].field, "");
        name.to_string()
    }
}

//! The parts of Traefik's own configuration that restrict access: from the `command`, `environment` and `ports` of its
//! service, and from its files. If a project has several such services, the restrictions of all apply.

use std::{collections::BTreeSet, net::IpAddr};

use super::effects::setting;
use super::routers::Router;
use super::{Label, NAME_FILES, OWN_ROUTES, files::Configuration, grouped, split_list};
use crate::translate::field::Field;

pub(super) struct Settings<'a> {
    pub(super) proxies: Vec<Field<'a>>,
    /// The options, with keys such as `entrypoints.web.address`.
    options: Vec<Label<'a>>,
    files: &'a Configuration<'a>,
}

/// Returns the services that run Traefik.
pub(super) fn proxies<'a>(root: Field<'a>, inactive: Field<'a>) -> Vec<Field<'a>> {
    let is_traefik = |service: &Field<'_>| {
        let image = service.node.get("image").and_then(|image| image.text()).unwrap_or_default();
        image.rsplit('/').next().and_then(|name| name.split([':', '@']).next()) == Some("traefik")
            || service.key == "traefik" && !options_of(*service).is_empty()
    };
    let active = Vec::from_iter(root.map("services").filter(is_traefik));
    if active.is_empty() { inactive.entries().filter(is_traefik).collect() } else { active }
}

impl<'a> Settings<'a> {
    pub(super) fn of(files: &'a Configuration<'a>) -> Settings<'a> {
        let proxies = files.proxies.clone();
        let options = proxies.iter().copied().flat_map(options_of).chain(files.labels()).collect();
        Settings { proxies, options, files }
    }

    /// Whether an entry point redirects all requests, so that routers for HTTP alone get none.
    pub(super) fn redirects_http(&self) -> bool {
        self.options.iter().any(|option| option.key.contains(".http.redirections."))
    }

    fn provider_options(&self, name: &str) -> impl Iterator<Item = &Label<'a>> {
        let keys = ["providers.docker", "providers.swarm", "docker"].map(|prefix| format!("{prefix}.{name}"));
        self.options.iter().filter(move |option| keys.contains(&option.key))
    }

    /// Reports the settings that cannot be translated. They matter only if a project has routers.
    pub(super) fn check(&self, router: Field<'a>) {
        let help = format!("{NAME_FILES}; if it restricts nothing, write an empty list");
        if self.proxies.is_empty() && !self.files.is_complete {
            router.warn(
                "Traefik is no part of the project, so restrictions of access at its entry points are lost",
                &help,
            );
        }
        for (field, reason) in self.files.unread.iter().filter(|_| !self.files.is_complete) {
            field.warn(
                format!(
                    "Traefik's configuration is not read, so its restrictions of access are lost: {reason}"
                ),
                &help,
            );
        }
        let constraints =
            self.provider_options("constraints").filter(|it| required_label(it.value).is_none());
        for option in self.global_guards().chain(constraints) {
            option
                .field
                .refuse("this option of Traefik restricts access, and has no translation", OWN_ROUTES);
        }
    }

    /// Iterates over the options that restrict all routers, and have no translation.
    pub(super) fn global_guards(&self) -> impl Iterator<Item = &Label<'a>> {
        // Version 1 has all settings of an entry point in one text.
        let restricts = |option: &&Label<'a>| {
            let text = option.value.to_ascii_lowercase();
            option.key == "entrypoints"
                && [" auth.", " whitelist", " ca:"].iter().any(|key| text.contains(key))
                || option.key.starts_with("entrypoints.")
                    && [".auth.", ".whitelist", ".clientca"].iter().any(|key| option.key.contains(key))
                || option.key.starts_with("tls.options.default.clientauth")
        };
        self.options.iter().filter(restricts)
    }

    /// Returns the reason why Traefik ignores the labels of a service, if it does.
    pub(super) fn ignores(&self, service: Field<'a>, labels: &[Label<'a>]) -> Option<&'static str> {
        let is_enabled = labels.iter().any(|label| label.key == "enable" && is_true(label.value));
        if !is_enabled && self.provider_options("exposedbydefault").any(|option| !is_true(option.value)) {
            return Some("it has no label `traefik.enable=true`");
        }
        let has = |(key, value): (&str, &str)| {
            let mut all = service.map("labels").chain(service.map("deploy.labels"));
            all.any(|label| label.key == key && label.text() == Some(value))
        };
        let mut required = self.provider_options("constraints").filter_map(|it| required_label(it.value));
        (!required.all(has)).then_some("it lacks the label of Traefik's `constraints`")
    }

    /// Returns the options of each entry point of a router. Without a list of them, it has the default ones.
    fn entry_points(&self, router: &Router<'a>) -> Vec<Vec<Label<'a>>> {
        let mut defined = grouped(&self.options, "entrypoints.");
        let Some(label) = &router.entry_points else {
            let (defaults, others): (Vec<_>, Vec<_>) =
                defined.into_values().partition(|options| is_true(setting(options, "asdefault")));
            return if defaults.is_empty() { others } else { defaults };
        };
        let names = BTreeSet::from_iter(split_list(label.value).map(str::to_ascii_lowercase));
        names.iter().map(|name| defined.remove(name).unwrap_or_default()).collect()
    }

    /// Gives a router the restrictions of its entry points.
    pub(super) fn apply(&self, router: &mut Router<'a>) {
        for option in self.entry_points(router).into_iter().flatten() {
            router.has_tls |= option.key.starts_with("http.tls") && option.value != "false";
            match option.key.as_str() {
                "http.middlewares" if router.middlewares.iter().all(|list| list.value != option.value) => {
                    router.middlewares.insert(0, option)
                }
                "http.tls.options" => router.options.push(Label { key: "tls.options".to_owned(), ..option }),
                _ => {}
            }
        }
        let defined = grouped(&self.options, "tls.options.");
        let admits_all = |name: &str| {
            name == "default"
                || defined
                    .get(name)
                    .is_some_and(|options| options.iter().all(|option| !option.key.starts_with("clientauth")))
        };
        router.options.retain(|option| {
            option.key != "tls.options"
                || !admits_all(option.value.to_ascii_lowercase().trim_end_matches("@file"))
        });
    }

    /// Refuses a router that Traefik may not offer to everybody, because routes are public.
    pub(super) fn check_public(&self, router: &Router<'a>) {
        if let Some(label) = &router.entry_points {
            self.check_entry_points(label);
        }
        let mut addresses =
            Vec::from_iter(self.entry_points(router).iter().map(|options| setting(options, "address")));
        // Entry points of an unknown configuration have the usual ports.
        if addresses.is_empty() || addresses.contains(&"") {
            addresses.extend([":80", ":443"]);
        }
        addresses.retain(|address| !address.is_empty());
        if !addresses.iter().any(|address| self.is_public(address)) {
            router.field.refuse(
                "a route would be public, and Traefik does not publish the router's port on all addresses",
                OWN_ROUTES,
            );
        }
    }

    /// Only a usual name or a usual port shows that an entry point is meant for everybody.
    fn check_entry_points(&self, label: &Label<'a>) {
        const PRIVATE: [&str; 7] = ["internal", "private", "lan", "local", "vpn", "admin", "tailscale"];
        let defined = grouped(&self.options, "entrypoints.");
        let is_public = |name: &String| {
            let address = defined.get(name).map_or("", |options| setting(options, "address"));
            match address.trim_end_matches("/tcp").rsplit_once(':') {
                _ if PRIVATE.iter().any(|word| name.contains(word)) => false,
                Some((_, "80" | "443")) => true,
                _ => ["web", "websecure", "http", "https"].contains(&name.replace(['-', '_'], "").as_str()),
            }
        };
        let names = split_list(label.value).map(str::to_ascii_lowercase);
        let (public, others): (Vec<_>, Vec<_>) = names.partition(is_public);
        match others.first() {
            Some(name) if public.is_empty() => label.field.refuse(
                format!("a route would be public, and the entry point `{name}` is not known to be"),
                "if it is, write `websecure`; otherwise state the route with the addresses of its clients: \
                 `x-wharf: { routes: [{ host: …, allowFrom: […] }] }`",
            ),
            Some(_) => label.field.warn("the route is served at the ports 80 and 443 of all addresses", ""),
            None => {}
        }
    }

    /// Whether all addresses of the host lead to an address of Traefik such as `:443`.
    fn is_public(&self, address: &str) -> bool {
        let is_any = |host: &str| {
            host.is_empty()
                || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
        };
        let (host, port) = address.trim_end_matches("/tcp").rsplit_once(':').unwrap_or(("", address));
        let leads_there = |entry: Field<'a>| {
            entry.text_at("target") == Some(port) && is_any(entry.text_at("host_ip").unwrap_or_default())
        };
        is_any(host)
            && (self.proxies.is_empty()
                || self.proxies.iter().any(|proxy| {
                    proxy.text_at("network_mode") == Some("host") || proxy.list("ports").any(leads_there)
                }))
    }
}

/// Reads `--key=value`, `--key value` and `--flag`, and variables such as `TRAEFIK_PROVIDERS_DOCKER`.
pub(super) fn options_of<'a>(proxy: Field<'a>) -> Vec<Label<'a>> {
    // The argument of `sh -c` has several words.
    let split = |(field, word): (Field<'a>, &'a str)| {
        let is_script = !word.starts_with('-') && word.contains("--");
        let parts = word.split(move |c: char| is_script && c.is_whitespace());
        parts
            .filter(|part| !["", "\\"].contains(part))
            .map(move |part| (field, if is_script { part.trim_matches(['"', '\'']) } else { part }))
    };
    let mut words = proxy.words("entrypoint").chain(proxy.words("command")).flat_map(split).peekable();
    let mut options = Vec::new();
    while let Some((field, word)) = words.next() {
        let Some(option) = word.strip_prefix("--") else { continue };
        let (key, value) = option.split_once('=').unwrap_or_else(|| {
            (option, words.next_if(|(_, next)| !next.starts_with('-')).map_or("true", |(_, next)| next))
        });
        options.push(Label { key: key.to_ascii_lowercase(), value, field });
    }
    options.extend(proxy.map("environment").filter_map(|field| {
        let key = field.key.strip_prefix("TRAEFIK_")?.to_ascii_lowercase().replace('_', ".");
        Some(Label { key, value: field.text()?, field })
    }));
    options
}

/// The spellings of Go's `strconv.ParseBool`.
pub(super) fn is_true(value: &str) -> bool {
    ["true", "t", "1"].iter().any(|word| word.eq_ignore_ascii_case(value))
}

/// Reads the constraint ``Label(`key`, `value`)``.
fn required_label(constraint: &str) -> Option<(&str, &str)> {
    match constraint.split(['`', '"']).map(str::trim).collect::<Vec<_>>()[..] {
        ["Label(", key, ",", value, ")"] => Some((key, value)),
        _ => None,
    }
}

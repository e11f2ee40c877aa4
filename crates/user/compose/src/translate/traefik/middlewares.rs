//! Finds the middlewares of a router, in labels and in Traefik's files.

use std::collections::BTreeMap;

use super::effects::Effects;
use super::routers::Router;
use super::{Label, NAME_FILES, grouped, split_list};
use crate::translate::field::Field;

const CHAIN: &str = "chain.middlewares";
/// Also ends cycles of chains.
const MAX_PER_ROUTER: usize = 64;

/// The settings of each middleware, by [`local_name`].
pub(super) struct Middlewares<'a>(BTreeMap<String, Vec<Label<'a>>>);

/// Returns a name as labels would write it: with `@file`, and without `@docker`.
pub(super) fn local_name(written: &str, is_in_file: bool) -> String {
    let name = written.to_ascii_lowercase();
    match name.split_once('@') {
        Some((name, "docker" | "swarm")) => name.to_owned(),
        None if is_in_file => format!("{name}@file"),
        Some(_) | None => name,
    }
}

impl<'a> Middlewares<'a> {
    pub(super) fn of(labels: &[Label<'a>], of_files: &[Label<'a>]) -> Middlewares<'a> {
        let of_files = grouped(of_files, "http.middlewares.")
            .into_iter()
            .map(|(name, labels)| (local_name(&name, true), labels));
        Middlewares(grouped(labels, "http.middlewares.").into_iter().chain(of_files).collect())
    }

    /// A file can also stand in for the labels of another project.
    fn get(&self, name: &str) -> Option<&[Label<'a>]> {
        self.0.get(name).or_else(|| self.0.get(&local_name(name, true))).map(Vec::as_slice)
    }

    /// A router without replicas gets no messages about restrictions, because it is closed.
    pub(super) fn effects(&self, router: &Router<'a>) -> Effects<'a> {
        let mut effects = Effects::default();
        let used = self.used_by(router);
        if used.len() == MAX_PER_ROUTER {
            effects.obstacle = Some("its chains of middlewares do not end".to_owned());
        }
        let of_frontend = ("basic-auth", router.field, Some(&router.options[..]));
        for (name, field, labels) in
            used.iter().map(|(name, field)| (name.as_str(), *field, self.get(name))).chain([of_frontend])
        {
            for (kind, settings) in by_kind(labels.unwrap_or_default()) {
                if router.backend.is_ok() || kind.starts_with("redirect") {
                    effects.add(name, &kind, &settings);
                }
            }
            match Guess::of(name) {
                _ if labels.is_some() => {}
                Guess::HttpsRedirect => effects.redirects_to_https = true,
                Guess::Harmless | Guess::Guard if router.backend.is_err() => {}
                Guess::Harmless => field.warn(
                    format!("the middleware `{name}` is ignored, because the project does not define it"),
                    NAME_FILES,
                ),
                Guess::Guard => field.refuse(
                    format!(
                        "the middleware `{name}` may restrict access, and the project does not define it"
                    ),
                    NAME_FILES,
                ),
            }
        }
        effects
    }

    /// Returns a label with which a router seems to restrict access. Reports nothing.
    pub(super) fn guard(&self, router: &Router<'a>) -> Option<Field<'a>> {
        let is_guard = |label: &Label<'a>| {
            label
                .key
                .split('.')
                .next()
                .is_some_and(|kind| may_restrict(kind) || ["plugin", "tls"].contains(&kind))
        };
        let used = self.used_by(router).into_iter().find(|(name, _)| match self.get(name) {
            Some(labels) => labels.iter().any(is_guard),
            None => matches!(Guess::of(name), Guess::Guard),
        });
        let by_address = router.rule.to_ascii_lowercase().contains("clientip(").then_some(router.field);
        used.map(|(_, field)| field)
            .or(router.options.iter().find(|label| is_guard(label)).map(|label| label.field))
            .or(by_address)
    }

    /// Returns the middlewares of a router and of its chains in their order, each with the label that names it.
    fn used_by(&self, router: &Router<'a>) -> Vec<(String, Field<'a>)> {
        let named = |list: &Label<'a>, is_in_file| {
            Vec::from_iter(split_list(list.value).map(|name| (local_name(name, is_in_file), list.field)))
        };
        let mut open = Vec::from_iter(router.middlewares.iter().flat_map(|list| named(list, false)).rev());
        let mut used = Vec::new();
        while let Some((name, field)) = open.pop().filter(|_| used.len() < MAX_PER_ROUTER) {
            if let Some(chain) = self.get(&name).into_iter().flatten().find(|label| label.key == CHAIN) {
                open.extend(named(chain, name.ends_with("@file")).into_iter().rev());
            }
            used.push((name, field));
        }
        used
    }
}

/// Groups the labels `KIND` and `KIND.SETTING`. Their keys are then the settings.
fn by_kind<'a>(labels: &[Label<'a>]) -> BTreeMap<String, Vec<Label<'a>>> {
    let with_dot = |label: &Label<'a>| Label {
        key: label.key.clone() + if label.key.contains('.') { "" } else { "." },
        ..label.clone()
    };
    grouped(&Vec::from_iter(labels.iter().filter(|label| label.key != CHAIN).map(with_dot)), "")
}

/// The purpose of a middleware of which only the name is known.
enum Guess {
    HttpsRedirect,
    Harmless,
    Guard,
}

impl Guess {
    fn of(name: &str) -> Guess {
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        if may_restrict(name) {
            Guess::Guard
        } else if has(&["redirect"]) && has(&["https", "ssl", "tls", "secure"]) {
            Guess::HttpsRedirect
        } else if has(&["redirect", "compress", "gzip", "header", "hsts", "cors", "ratelimit", "rate-limit"])
        {
            Guess::Harmless
        } else {
            Guess::Guard
        }
    }
}

/// Whether the name or the kind of a middleware suggests that it restricts access.
fn may_restrict(name: &str) -> bool {
    ["auth", "allow", "white", "sso", "login"].iter().any(|word| name.contains(word))
}

//! Judges the routers of one host together.
//!
//! Traefik has separate routers for HTTP, HTTPS and other ports, whereas a host has one list of routes. So those for
//! HTTPS come first, and the others get only the requests that none of these takes.

use std::cmp::Reverse;

use model::{HostName, Name, route_rule::Rule};

use super::{
    MAX_ROUTES, Traefik,
    effects::Effects,
    routers::{Offer, Router},
    rule,
};
use crate::translate::Context;

/// One route.
pub(super) struct Planned<'a> {
    /// The index in [`Traefik::routers`].
    pub(super) router: usize,
    pub(super) workload: Name,
    pub(super) host: HostName,
    pub(super) is_secure: bool,
    pub(super) rule: Rule,
    pub(super) priority: i64,
    pub(super) is_closed: bool,
    pub(super) effects: Effects<'a>,
}

/// A router that applies to the host.
struct Contender<'r, 'a> {
    index: usize,
    router: &'r Router<'a>,
    rule: Rule,
    effects: Effects<'a>,
    is_preferred: bool,
    closure: Option<Closure>,
}

/// The reason why the requests of a router reach no replica.
#[derive(Clone)]
enum Closure {
    AsInTraefik,
    Untranslated(String),
}

pub(super) fn routes<'a>(context: &Context<'a>, traefik: &Traefik<'a>, host: &HostName) -> Vec<Planned<'a>> {
    let mut all =
        Vec::from_iter((0..traefik.routers.len()).filter_map(|index| Contender::at(traefik, index, host)));
    let is_secure = choose_scheme(&mut all, traefik, host);
    all.sort_by_key(|one| {
        Reverse((one.is_preferred, one.router.priority, one.effects.restricts(), one.closure.is_none()))
    });
    let has_served = all.iter().any(|one| one.closure.is_none());
    let mut kept = reachable(all, host);
    for one in &kept {
        if let Some(Closure::Untranslated(reason)) = &one.closure {
            // The router of a service that is left out matters only beside others.
            let field =
                if has_served { one.router.field.with_report_of(context.root) } else { one.router.field };
            field.warn(format!("the URLs of this router stay closed: {reason}"), "");
        }
    }
    // Without a route below them, their requests get status 404 anyway.
    while kept
        .pop_if(|one| one.closure.is_some() && (one.router.defined_in.is_none() || !one.effects.redirects()))
        .is_some()
    {}
    let holder = |one: &Contender<'_, 'a>| {
        one.router.backend.clone().map(|backend| backend.workload).ok().or(one.router.defined_in.clone())
    };
    let Some(any_holder) = kept.last().and_then(holder) else { return Vec::new() };
    let priorities = |is_preferred| {
        kept.iter().filter(move |one| one.is_preferred == is_preferred).map(|one| one.router.priority)
    };
    let lowest = kept.iter().map(|one| one.router.priority).fold(0, i64::min);
    let advantage = priorities(false).max().map_or(0, |highest| highest - lowest + 1);
    let plan = |one: Contender<'_, 'a>| Planned {
        router: one.index,
        workload: holder(&one).unwrap_or(any_holder.clone()),
        host: host.clone(),
        is_secure,
        priority: one.router.priority - lowest + if one.is_preferred { advantage } else { 0 },
        is_closed: one.closure.is_some(),
        rule: one.rule,
        effects: one.effects,
    };
    kept.into_iter().map(plan).collect()
}

impl<'r, 'a> Contender<'r, 'a> {
    fn at(traefik: &'r Traefik<'a>, index: usize, host: &HostName) -> Option<Contender<'r, 'a>> {
        // `x-wharf.routes` of one service does not replace the guard of another.
        let guards_other =
            |router: &Router<'a>| router.backend.is_ok() && traefik.middlewares.guard(router).is_some();
        let router =
            Some(&traefik.routers[index]).filter(|router| !router.is_replaced || guards_other(router))?;
        let found =
            rule::for_host(&router.rule, host.as_str()).ok().filter(|found| found.rule != Rule::NEVER)?;
        let effects = traefik.middlewares.effects(router);
        let doubt = found.doubt.map(|error| error.to_string()).or(effects.obstacle.clone());
        let closure = match (&router.backend, doubt) {
            (Err(_), None) if effects.redirects() || effects.redirects_to_https => Some(Closure::AsInTraefik),
            (Err(reason), _) => Some(Closure::Untranslated(reason.clone())),
            (Ok(_), Some(reason)) => Some(Closure::Untranslated(reason)),
            (Ok(_), None)
                if effects.hosts.is_some_and(|list| {
                    super::split_list(list).all(|name| !name.eq_ignore_ascii_case(host.as_str()))
                }) =>
            {
                Some(Closure::Untranslated(format!("`allowedHosts` lacks {host}")))
            }
            (Ok(_), None) => {
                effects.clients.as_ref().is_some_and(Vec::is_empty).then_some(Closure::AsInTraefik)
            }
        };
        Some(Contender { index, router, rule: found.rule, effects, is_preferred: true, closure })
    }
}

/// Returns whether the host has HTTPS, and adapts the routers to that.
fn choose_scheme(all: &mut Vec<Contender<'_, '_>>, traefik: &Traefik<'_>, host: &HostName) -> bool {
    let naming = || all.iter().filter(|one| one.router.hosts.contains(host));
    let is_only_http = naming().all(|one| one.router.offer == Offer::Http);
    let is_redirected = is_only_http && naming().all(|one| one.effects.redirects_to_https);
    let is_secure = !is_only_http || is_redirected;
    if is_redirected && all.iter().all(|one| one.router.offer == Offer::Http) {
        for one in naming().filter(|one| one.closure.is_none()) {
            one.router.field.warn(
                format!("the router redirects to HTTPS, which no router offers for {host}"),
                "to serve it with HTTPS, give it the entry point `websecure`",
            );
        }
    }
    all.retain(|one| match one.router.offer {
        Offer::Https => is_secure,
        Offer::Http => !is_secure || !traefik.settings.redirects_http(),
        Offer::Unstated | Offer::OtherPort => true,
    });
    let preferred = Vec::from_iter(
        all.iter().map(|one| !is_secure && one.router.offer == Offer::Http || has_https(one, all)),
    );
    for (one, is_preferred) in all.iter_mut().zip(preferred) {
        one.is_preferred = is_preferred;
        let only_redirects = match one.router.offer {
            Offer::Https | Offer::OtherPort => false,
            Offer::Http | Offer::Unstated if !is_secure => one.effects.redirects_to_https,
            // Its pattern would not match the same request with HTTPS.
            Offer::Http | Offer::Unstated => {
                !is_preferred
                    && (one.effects.redirects_to_https
                        || one.effects.steps.iter().any(|step| step.pattern.contains("http://")))
            }
        };
        if only_redirects {
            (one.closure, one.effects) = (Some(Closure::AsInTraefik), Effects::default());
        }
    }
    is_secure
}

/// Whether a router competes with those for HTTPS. Where that depends on Traefik's entry points, a guard does, and an open
/// router does not outrank one.
fn has_https(one: &Contender<'_, '_>, all: &[Contender<'_, '_>]) -> bool {
    let offering = |offer| all.iter().filter(move |other| other.router.offer == offer);
    let is_safe_beside =
        |offer| one.effects.restricts() || offering(offer).all(|other| !other.effects.restricts());
    let is_unstated = offering(Offer::Https).all(|other| other.router.hosts.is_empty());
    match one.router.offer {
        Offer::Https => true,
        Offer::Unstated => {
            is_unstated
                || one.effects.restricts()
                || !one.effects.redirects_to_https && is_safe_beside(Offer::Https)
        }
        Offer::Http => {
            is_unstated
                && offering(Offer::Unstated).next().is_some()
                && !one.effects.redirects_to_https
                && is_safe_beside(Offer::Unstated)
        }
        Offer::OtherPort => {
            let mut usual = offering(Offer::Https).chain(offering(Offer::Unstated));
            usual.any(|other| other.router.has_entry_point_of(one.router))
                && is_safe_beside(Offer::Https)
                && is_safe_beside(Offer::Unstated)
        }
    }
}

/// Splits sorted routers into their alternatives, and omits those that evidently get no request.
fn reachable<'r, 'a>(all: Vec<Contender<'r, 'a>>, host: &HostName) -> Vec<Contender<'r, 'a>> {
    let mut kept: Vec<Contender<'r, 'a>> = Vec::new();
    for one in all {
        for rule in one.rule.alternatives() {
            if kept.len() > MAX_ROUTES {
                return kept;
            }
            let Some(winner) = kept.iter().find(|other| other.rule == Rule::ALWAYS || other.rule == *rule)
            else {
                kept.push(Contender {
                    rule: rule.clone(),
                    effects: one.effects.clone(),
                    closure: one.closure.clone(),
                    ..one
                });
                continue;
            };
            // The usual pair of routers for HTTP and HTTPS needs no message.
            let is_twin = winner.rule == *rule
                && winner.router.backend == one.router.backend
                && (winner.effects.restricts() || !one.effects.restricts());
            if one.closure.is_none() && !is_twin && one.router.hosts.contains(host) {
                one.router.field.warn(
                    format!("the router gets no requests for {host}, because `{}` takes them", winner.router.name),
                    "routers with `tls` come first, and then the highest `priority`, by default the length of the rule",
                );
            }
        }
    }
    kept
}

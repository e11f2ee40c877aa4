//! The conversion of a configuration into a table. A fault in one route leaves all others working.

use std::{collections::BTreeMap, net::SocketAddrV4, sync::Arc};

use error_chain::chain;
use hyper::header::{HeaderName, HeaderValue};
use model::{
    Challenge, ContentId, ErrorPages, Guards, HostName, ListedRoute, ProxiedService, ProxyConfig, Route,
    ServiceKey, Tls,
};
use rustls::sign::CertifiedKey;

use super::{Entry, Site, Table, Target};
use crate::{
    core::{
        access::service_allows_caller, blocks::Blocks, choice::sticky_token, forwarding::is_hop_by_hop,
        path::Prefix,
    },
    counters::{Counters, NO_REVISION},
    rates::Limit,
    replicas::Replicas,
    tls,
    users::Users,
};

pub(crate) struct Builder<'a> {
    config: &'a ProxyConfig,
    previous: &'a Table,
    replicas: &'a mut Replicas,
    counters: &'a mut Counters,
    /// The certificates that were already read.
    certificates: BTreeMap<ContentId, Arc<CertifiedKey>>,
    problems: Vec<String>,
}

impl<'a> Builder<'a> {
    pub fn new(
        config: &'a ProxyConfig,
        previous: &'a Table,
        replicas: &'a mut Replicas,
        counters: &'a mut Counters,
    ) -> Builder<'a> {
        let certificates = previous.sites().filter_map(|site| site.certificate.clone()).collect();
        Builder { config, previous, replicas, counters, certificates, problems: Vec::new() }
    }

    pub fn build(mut self) -> Table {
        let mut table = Table {
            listeners: self.config.listeners.clone(),
            is_leaving: self.config.is_leaving,
            is_cut_off: self.config.is_cut_off,
            blocked: Blocks::new(&self.config.blocks),
            ..Table::default()
        };
        for (key, service) in &self.config.services {
            for listed in &service.listed.routes {
                let host = &listed.route.host;
                let (sites, earlier_sites, name) = match host.wildcard_parent() {
                    Some(parent) => (&mut table.wildcards, &self.previous.wildcards, parent),
                    None => (&mut table.exact, &self.previous.exact, host.as_str()),
                };
                let site = sites.entry(name.to_owned()).or_default();
                if site.certificate.is_none() && listed.route.tls != Tls::Off {
                    // The earlier certificate bridges the time until the node has a usable new one.
                    let earlier = earlier_sites.get(name).filter(|site| belongs_to_namespace(site, key));
                    site.certificate =
                        self.certificate(host, listed.certificate).or_else(|| earlier?.certificate.clone());
                }
                if site.challenge.is_none() {
                    site.challenge = self.challenge(host, listed.challenge.as_ref(), earlier_sites.get(name));
                }
                site.add(Arc::new(self.entry(key, service, listed)));
            }
        }
        let routes = self.config.services.values().flat_map(|service| &service.listed.routes);
        routes
            .filter(|listed| listed.route.ask.is_some())
            .for_each(|listed| self.add_customers(&mut table, listed));
        self.problems.sort();
        self.problems.dedup();
        Table { problems: self.problems, ..table }
    }

    /// Gives the routes of a host to the names of its customers.
    fn add_customers(&mut self, table: &mut Table, listed: &ListedRoute) {
        table.asks = true;
        for customer in &listed.names {
            let (name, previous) = (&customer.name, self.previous);
            let Some(Site { plain, ruled, .. }) = table.site(listed.route.host.as_str()) else { continue };
            let earlier = previous.exact.get(name.as_str()).filter(|site| site.is_of_customer);
            let site = Site {
                plain: plain.clone(),
                ruled: ruled.clone(),
                certificate: self
                    .certificate(name, customer.certificate)
                    .or_else(|| earlier?.certificate.clone()),
                challenge: self.challenge(name, customer.challenge.as_ref(), earlier),
                is_of_customer: true,
            };
            if table.site(name.as_str()).is_none() {
                table.exact.insert(name.to_string(), site);
            }
        }
    }

    fn certificate(
        &mut self,
        host: &HostName,
        id: Option<ContentId>,
    ) -> Option<(ContentId, Arc<CertifiedKey>)> {
        let id = id?;
        if !self.certificates.contains_key(&id) {
            match tls::load(self.config.values.get(&id)?) {
                Ok(key) => drop(self.certificates.insert(id, key)),
                Err(error) => {
                    self.problems.push(format!("{host}: cannot use the certificate: {}", chain(&error)));
                }
            }
        }
        Some((id, self.certificates.get(&id)?.clone()))
    }

    fn challenge(
        &mut self,
        host: &HostName,
        challenge: Option<&Challenge>,
        earlier: Option<&Site>,
    ) -> Option<(Challenge, Arc<CertifiedKey>)> {
        let challenge = challenge?;
        let known = earlier.and_then(|site| site.challenge.as_ref()).filter(|known| known.0 == *challenge);
        let key = known.map_or_else(|| tls::answer(host, challenge), |known| Ok(known.1.clone()));
        let report = |error: &tls::CertificateError| {
            self.problems.push(format!("{host}: cannot answer the challenge: {}", chain(error)))
        };
        Some((challenge.clone(), key.inspect_err(report).ok()?))
    }

    fn entry(&mut self, key: &ServiceKey, service: &ProxiedService, listed: &ListedRoute) -> Entry {
        let route = &listed.route;
        // Without `..`, so that a new guard cannot be forgotten. Each request reads the other three from the route.
        let Guards { closed: _, allow_from: _, basic_auth, user_header: _, forward_auth, rate_limit } =
            &route.guards;
        let mut prefix = Prefix::new(&route.path);
        prefix.is_judged = forward_auth.is_some() || !route.rewrites.is_empty();
        // Another spelling of its path must not evade a limit.
        prefix.is_guarded = route.is_guarded() || rate_limit.is_some();
        prefix.precedes_paths = route.precedes_paths;
        let identity = service.listed.routes.iter().flat_map(|ListedRoute { route, .. }| {
            route.guards.forward_auth.iter().flat_map(|auth| &auth.headers).chain(&route.guards.user_header)
        });
        // Programs verify these two themselves, and their unguarded routes need them.
        let is_claim = |name: &HeaderName| {
            forward_auth.is_some() || !matches!(name.as_str(), "authorization" | "cookie")
        };
        Entry {
            service: key.clone(),
            listed: service.listed.clone(),
            route: route.clone(),
            prefix,
            is_preview: listed.is_preview,
            ports: listed.ports.values().copied().collect(),
            users: self.users(listed),
            // Beside `forwardAuth`, a directory that was stored before version 0.5 has a name without users.
            needs_password: basic_auth.is_some() && (forward_auth.is_none() || listed.users.is_some()),
            limit: Limit::of(key, route),
            pages: self.pages(listed),
            gate: self.gate(key, route).map(Arc::new),
            identity: identity.filter_map(|name| name.parse().ok()).filter(is_claim).collect(),
            headers: self.headers(route, &route.headers),
            request_headers: self.headers(route, &route.request_headers),
            groups: self.groups(key, service, listed),
            traffic: self.counters.traffic_of(key, route, NO_REVISION),
            clients: self.counters.clients_of(key, route),
            held: self.replicas.held(key),
        }
    }

    fn gate(&mut self, guarded: &ServiceKey, route: &Route) -> Option<Entry> {
        let auth = route.guards.forward_auth.as_ref()?;
        let key = auth.key(&guarded.namespace);
        let service = self.config.services.get(&key)?;
        // Clients get the answers, so a route must not reach more than the replicas of its namespace could.
        if key.namespace != guarded.namespace
            && !service_allows_caller(service.listed.allow_from.as_deref(), guarded, auth.port)
        {
            self.problems
                .push(format!("{}: `forwardAuth` needs {guarded} in the `allowFrom` of {key}", route.name()));
            return None;
        }
        let listed = ListedRoute {
            ports: service.backends.values().map(|revision| (*revision, auth.port)).collect(),
            ..ListedRoute::new(Route {
                public: true,
                timeouts: route.timeouts,
                ..Route::new(route.host.clone())
            })
        };
        Some(self.entry(&key, service, &listed))
    }

    fn users(&mut self, listed: &ListedRoute) -> Option<(ContentId, Arc<Users>)> {
        let (Route { host, path, .. }, secret) = (&listed.route, listed.route.guards.basic_auth.as_ref()?);
        let id = listed.users?;
        // The earlier value knows the passwords that have matched their hashes.
        let earlier = self.previous.site(host.as_str()).into_iter().flat_map(Site::entries);
        if let Some(known) = earlier.flat_map(|entry| &entry.users).find(|(content, _)| *content == id) {
            return Some(known.clone());
        }
        let report =
            |error: &_| self.problems.push(format!("{host}{path}: cannot use secret {secret}: {error}"));
        Some((id, Users::parse(self.config.values.get(&id)?).inspect_err(report).ok()?))
    }

    fn pages(&mut self, listed: &ListedRoute) -> Option<(ContentId, Arc<ErrorPages>)> {
        let (id, host) = (listed.pages?, &listed.route.host);
        let earlier = self.previous.site(host.as_str()).into_iter().flat_map(Site::entries);
        if let Some(known) = earlier.flat_map(|entry| &entry.pages).find(|(content, _)| *content == id) {
            return Some(known.clone());
        }
        let report = |error: &_| self.problems.push(format!("{host}: cannot use its error pages: {error}"));
        Some((id, ErrorPages::read(self.config.values.get(&id)?).inspect_err(report).ok()?.into()))
    }

    fn headers(
        &mut self,
        route: &Route,
        declared: &BTreeMap<String, String>,
    ) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        for (name, value) in declared {
            match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
                (Ok(name), Ok(value)) if name != "content-length" && !is_hop_by_hop(name.as_str()) => {
                    headers.push((name, value));
                }
                _ => self
                    .problems
                    .push(format!("{}{}: cannot set the header {name:?}", route.host, route.path)),
            }
        }
        headers
    }

    fn groups(
        &mut self,
        key: &ServiceKey,
        service: &ProxiedService,
        listed: &ListedRoute,
    ) -> Vec<(u8, Vec<Arc<Target>>)> {
        let wanted = service.listed.revision;
        let has_others = |withheld: &_| service.backends.values().any(|revision| revision != withheld);
        let withheld = service.listed.withheld.filter(has_others);
        let backends = service.backends.iter().filter(|(_, revision)| Some(**revision) != withheld);
        let updated = backends.clone().filter(|(_, revision)| **revision == wanted).count();
        let is_half_done = service.listed.split.is_none() && 2 * updated >= service.backends.len();
        let targets = backends.filter_map(|(&address, &revision)| {
            let token = |_| sticky_token(key, service.listed.virtual_address, revision, address);
            let target = Target {
                address: SocketAddrV4::new(address, *listed.ports.get(&revision)?),
                replica: self.replicas.get((address, key.clone(), revision)),
                revision,
                is_leaving: is_half_done && revision != wanted,
                token: listed.route.sticky_cookie.as_ref().map(token),
                traffic: self.counters.traffic_of(key, &listed.route, revision),
                verdicts: (!listed.is_preview).then(|| self.counters.verdicts_on(key, revision)),
            };
            Some((revision, Arc::new(target)))
        });
        match service.listed.split.filter(|_| !listed.is_preview) {
            Some(split) => split.groups(targets),
            None => {
                let all: Vec<_> = targets.map(|(_, target)| target).collect();
                if all.is_empty() { Vec::new() } else { vec![(100, all)] }
            }
        }
    }
}

fn belongs_to_namespace(site: &Site, key: &ServiceKey) -> bool {
    site.entries().all(|entry| entry.service.namespace == key.namespace)
}

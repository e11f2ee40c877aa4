//! The routes and ports that an apply opens, and the guards that it removes.

use model::{AllowRule, Port, Route, ServiceSpec, exposure::Audience};

use super::ServiceChange;
use crate::{display, routes};

/// The ports of programs that are rarely meant for the internet.
const DATABASES: [(u16, &str); 11] = [
    (1433, "SQL Server"),
    (2379, "etcd"),
    (3306, "MySQL"),
    (5432, "PostgreSQL"),
    (5672, "RabbitMQ"),
    (5984, "CouchDB"),
    (6379, "Redis"),
    (9042, "Cassandra"),
    (9200, "Elasticsearch"),
    (11211, "Memcached"),
    (27017, "MongoDB"),
];

/// A route or a published port.
struct Entrance {
    name: String,
    audience: Audience,
    kind: Kind,
}

enum Kind {
    Route(Route),
    Port(Port),
}

fn entrances(spec: &ServiceSpec, of_namespace: Option<&[AllowRule]>) -> Vec<Entrance> {
    let (ports, rules) = (&spec.template.ports, spec.allow_from.as_deref().or(of_namespace));
    let of_routes = spec.all_routes().filter(|route| route.redirect.is_none()).map(|route| Entrance {
        name: route.name() + &routes::condition(&route).map(|rule| format!(" ({rule})")).unwrap_or_default(),
        audience: Audience::of_route(&route, ports, rules),
        kind: Kind::Route(route),
    });
    let of_ports = ports.iter().filter(|port| !port.is_on_loopback()).filter_map(|port| {
        let place = port.address.map(|address| format!(" at {address}")).unwrap_or_default();
        let name =
            format!("port {}/{}{place}", display::port_range(&port.published()?), port.protocol.as_str());
        Some(Entrance {
            name,
            audience: Audience::of_port(Some(port), rules),
            kind: Kind::Port(port.clone()),
        })
    });
    of_routes.chain(of_ports).collect()
}

impl ServiceChange {
    /// Returns the entrances of what runs, and those after the apply.
    fn entrances(&self) -> Option<[Vec<Entrance>; 2]> {
        let rules = self.namespace_rules.as_deref();
        let after = entrances(self.declared.as_ref().and(self.resolved.as_ref().or(self.spec()))?, rules);
        let before = self.before().map(|(service, template)| {
            let mut spec = service.spec.with_template(template.clone());
            let running = self.running.iter().find(|revision| revision.number == service.revision);
            if let Some(kept) = running.and_then(|revision| revision.exposure.clone()) {
                (spec.routes, spec.allow_from) = (kept.routes, kept.allow_from);
            }
            entrances(&spec, rules)
        });
        Some([before.unwrap_or_default(), after])
    }

    /// Returns a sentence for each route or port that is new or admits other clients, and for each removed guard.
    pub fn access_changes(&self) -> Vec<String> {
        let [before, after] = self.entrances().unwrap_or_default();
        let changed = after.iter().filter_map(|Entrance { name, audience, .. }| {
            match before.iter().find(|earlier| earlier.name == *name) {
                None => Some(format!("{name} will be open to {audience}")),
                Some(earlier) if earlier.audience == *audience => None,
                Some(earlier) => {
                    Some(format!("{name} will be open to {audience}, instead of {}", earlier.audience))
                }
            }
        });
        let guarded =
            before.iter().filter(|earlier| matches!(&earlier.kind, Kind::Route(route) if route.is_guarded()));
        let removed = guarded.filter(|earlier| after.iter().all(|later| later.name != earlier.name));
        changed
            .chain(removed.map(|Entrance { name, audience, .. }| {
                format!("{name} loses its route, which admitted {audience}")
            }))
            .collect()
    }

    /// Returns a warning for each port of a database that becomes open to everybody.
    pub fn database_warnings(&self) -> Vec<String> {
        let [before, after] = self
            .entrances()
            .unwrap_or_default()
            .map(|all| Vec::from_iter(all.into_iter().filter(|one| one.audience.has_any_address())));
        let warning = |Entrance { name, kind, .. }: &Entrance| {
            let Kind::Port(Port { port, publish: Some(published), address: None, .. }) = kind else {
                return None;
            };
            let (_, program) = DATABASES.iter().find(|(usual, _)| usual == port)?;
            Some(format!(
                "{}: {name} opens {program} to everybody who reaches a host, regardless of ufw; for the hosts alone, \
                 write \"127.0.0.1:{published}:{port}\", or `address: 127.0.0.1` in a manifest",
                self.key
            ))
        };
        after
            .iter()
            .filter(|later| before.iter().all(|earlier| earlier.name != later.name))
            .filter_map(warning)
            .collect()
    }
}

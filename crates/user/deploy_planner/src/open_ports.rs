//! The check of published ports that are not meant for everybody: each needs an address or `allowFrom`.
//!
//! Those are the ports of databases, and those that bypass the guards of a route. Firewalls such as ufw do not protect
//! published ports, and files for development publish them by habit.

use model::{Port, Protocol, ServiceDeclaration, ServiceKey, ServiceSpec};

use crate::{Declared, Refusal};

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

/// Describes what a port would open to everybody, if that is not meant for them.
fn protected_program(spec: &ServiceSpec, port: &Port) -> Option<String> {
    let database =
        DATABASES.iter().find(|(usual, _)| *usual == port.port).map(|(_, name)| (*name).to_owned());
    database.or_else(|| {
        let ports = &spec.template.ports;
        let mut guarded = spec.routes.iter().filter(|route| route.guards.refuse_some());
        let route = guarded.find(|route| route.port_in(ports, ports) == Some(port.port))?;
        Some(format!("the program behind the guarded route {}", route.host))
    })
}

/// Iterates over the protected ports that are published with neither an address nor rules of their service, each with
/// the description of its program.
pub fn find(declared: &Declared) -> impl Iterator<Item = (&ServiceDeclaration, &Port, String)> {
    let all = declared.manifests.services();
    let ports = all.flat_map(|service| service.spec.template.ports.iter().map(move |port| (service, port)));
    ports.filter_map(move |(service, port)| {
        let program = protected_program(&service.spec, port)?;
        let published = port.publish.filter(|_| port.address.is_none() && port.protocol == Protocol::Tcp)?;
        let is_stated = match declared.projects.iter().find(|project| project.declares(&service.key)) {
            Some(project) => project.stated_ports.contains(&(service.key.name.clone(), published)),
            None => service.spec.allow_from.is_some(),
        };
        (!is_stated).then_some((service, port, program))
    })
}

/// `has_namespace_rules` tells whether the namespace of a service has `allowFrom`.
pub(crate) fn check(
    declared: &Declared,
    has_namespace_rules: impl Fn(&ServiceKey) -> bool,
) -> Result<(), Refusal> {
    let mut refusal =
        Refusal::new("everybody who reaches a host could connect to a private port; nothing was changed");
    for (ServiceDeclaration { key, spec, .. }, Port { port, publish, .. }, program) in find(declared) {
        if spec.allow_from.is_none() && has_namespace_rules(key) {
            continue;
        }
        let published = publish.unwrap_or(*port);
        refusal = refusal.because(format!("{key} publishes {program} at port {published}"));
        refusal.help.get_or_insert_with(|| match declared.projects.iter().any(|it| it.declares(key)) {
            true => format!(
                "write \"127.0.0.1:{published}:{port}\" for the hosts alone, or \"0.0.0.0:{published}:{port}\" \
                 for everybody; `x-wharf.allowFrom` admits single addresses"
            ),
            false => "give the port `address: 127.0.0.1`, or name its clients in `allowFrom`".to_owned(),
        });
    }
    if refusal.causes.is_empty() { Ok(()) } else { Err(refusal) }
}

//! Conflicts between published ports and programs that already listen on them.
//!
//! wharf publishes a port with address translation, without listening on it. So the kernel does not refuse a port that
//! is in use; the other program would silently stop getting connections. Commands therefore look for such programs and
//! warn. Servers ask the nodes (`server/src/control/ports.rs`); `wharf dev` checks this machine before it starts a
//! server.

use std::{collections::BTreeSet, fmt};

use agent::listening::{self, Program};
use client::{status::decoded, text::printable};
use model::{Protocol, ServiceDeclaration, ServiceKey, ServiceSpec, listing::first_few};
use proto::v1;

use crate::exit::Failure;

/// A published port on which another program listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortConflict {
    pub service: ServiceKey,
    pub port: u16,
    pub protocol: Protocol,
    /// The name and process ID of the program, if known.
    pub by: Option<(String, u32)>,
    /// The name of the node; `None` for this machine.
    pub node: Option<String>,
    /// Whether the port is one of the proxy, which the routes of the service need.
    pub is_for_proxy: bool,
}

impl fmt::Display for PortConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = match &self.by {
            Some((name, pid)) => format!("{name} (process {pid})"),
            None => "another process".to_owned(),
        };
        let PortConflict { service, port, protocol, .. } = self;
        let place = self.node.as_deref().unwrap_or("this machine");
        if self.is_for_proxy {
            return write!(
                f,
                "the routes of service {service} use port {port} of the proxy, but {by} on {place} listens on it \
                 and gets its connections; stop that program, or choose other ports or nodes with `wharf proxy configure`"
            );
        }
        write!(
            f,
            "service {service} publishes port {port}/{}, but {by} on {place} listens on it and would no \
             longer get connections; a service that the role ci has deployed gets none there instead",
            protocol.as_str()
        )
    }
}

/// Returns the conflicts on nodes, from the answer to a dry run.
pub fn node_conflicts(planned: &[v1::ApplyResult]) -> Result<Vec<PortConflict>, Failure> {
    let mut found = Vec::new();
    for result in planned {
        for conflict in &result.port_conflicts {
            found.push(PortConflict {
                service: decoded(result.service.clone().unwrap_or_default().try_into())?,
                port: conflict.port as u16,
                protocol: match conflict.protocol() {
                    v1::Protocol::Udp => Protocol::Udp,
                    v1::Protocol::Tcp | v1::Protocol::Unspecified => Protocol::Tcp,
                },
                by: conflict.program.clone().zip(conflict.pid),
                node: Some(conflict.node_name.clone()),
                is_for_proxy: conflict.is_for_proxy,
            });
        }
    }
    Ok(found)
}

/// Returns a warning for each firewall on a node that blocks published ports.
pub fn blocking_firewalls(planned: &[v1::ApplyResult]) -> Vec<String> {
    let all = planned.iter().flat_map(|result| &result.blocking_firewalls);
    let lines = all.map(|firewall| {
        let (node, chain, remedy) =
            (printable(&firewall.node_name), printable(&firewall.chain), printable(&firewall.remedy));
        format!(
            "published ports may be unreachable on {node}, because the firewall chain {chain} drops packets \
             of replicas or of other hosts; to allow them, run: {remedy}"
        )
    });
    lines.collect::<BTreeSet<String>>().into_iter().collect()
}

/// Returns a warning about the nodes whose conflicts are unknown.
pub fn unchecked_nodes(planned: &[v1::ApplyResult]) -> Option<String> {
    const SHOWN: usize = 5;
    let names: BTreeSet<String> =
        planned.iter().flat_map(|result| &result.unchecked_nodes).map(|name| printable(name)).collect();
    let names = first_few(names, SHOWN);
    (!names.is_empty()).then(|| {
        format!(
            "ports were not checked for conflicts on {names}: the agent was slow or unreachable, or could not \
             list them; `wharf diff` checks again"
        )
    })
}

/// Returns the ports of these services on which programs on this machine listen. Ignores children of this process: the
/// agent of `wharf dev` accepts the IPv6 clients of published ports.
pub fn local_conflicts<'a>(
    services: impl IntoIterator<Item = (&'a ServiceKey, &'a ServiceSpec)>,
) -> Vec<PortConflict> {
    let published = services.into_iter().flat_map(|(service, spec)| {
        let ports = spec.template.ports.iter();
        ports.flat_map(move |port| {
            port.published().into_iter().flatten().map(move |number| (service, number, port.protocol))
        })
    });
    let published: Vec<_> = published.collect();
    let ports = published.iter().map(|(_, port, protocol)| (*protocol, *port)).collect();
    // Without a list of listeners there is nothing to warn about.
    let mut listening = listening::on(&ports).unwrap_or_default();
    listening.retain(|one| !one.program.as_ref().is_some_and(Program::is_child_of_this_process));
    let find = |(service, port, protocol): (&ServiceKey, u16, Protocol)| {
        let found = listening.iter().find(|one| (one.port, one.protocol) == (port, protocol))?;
        let by = found.program.as_ref().map(|program| (program.name.clone(), program.pid));
        Some(PortConflict { service: service.clone(), port, protocol, by, node: None, is_for_proxy: false })
    };
    published.into_iter().filter_map(find).collect()
}

/// Returns the conflicts on this machine for the services in manifests.
pub fn local_conflicts_of(manifests: &[ServiceDeclaration]) -> Vec<PortConflict> {
    local_conflicts(manifests.iter().map(|manifest| (&manifest.key, &manifest.spec)))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn finds_listeners_on_published_ports_of_this_machine() {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("a port");
        let udp = UdpSocket::bind("127.0.0.1:0").expect("a port");
        // Nothing listens on the port of a client, and no other test can take it.
        let client =
            std::net::TcpStream::connect(tcp.local_addr().expect("an address")).expect("a connection");
        let free = client.local_addr().expect("an address").port();
        let (tcp_port, udp_port) =
            (tcp.local_addr().expect("an address").port(), udp.local_addr().expect("an address").port());
        let text = format!(
            "apiVersion: wharf/v1\nkind: Service\nmetadata: {{name: web}}\nspec:\n  image: x\n  ports:\n  \
             - {{name: a, port: 1, publish: {tcp_port}}}\n  \
             - {{name: b, port: 2, protocol: udp, publish: {udp_port}}}\n  \
             - {{name: c, port: 3, publish: {free}}}\n"
        );
        let manifests = manifest::parse("test", &text).expect("a manifest");
        let found = local_conflicts_of(&manifests.into_services());
        let ports: Vec<(u16, Protocol)> = found.iter().map(|taken| (taken.port, taken.protocol)).collect();
        assert_eq!(ports, [(tcp_port, Protocol::Tcp), (udp_port, Protocol::Udp)]);
        assert!(
            found.iter().all(|taken| taken.by.as_ref().is_some_and(|(_, pid)| *pid == std::process::id())),
            "{found:?}"
        );
        assert!(found[0].to_string().contains(&format!("port {tcp_port}/tcp")), "{}", found[0]);
    }
}

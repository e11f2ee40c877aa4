//! Finds programs and firewalls on the nodes that conflict with the published ports of services.
//!
//! A published port silently takes connections away from a program of the host that listens on the same port, and other
//! firewalls may drop connections to replicas. So a dry run asks every node about both; stored reports would be
//! outdated. The result is only a warning, so nodes that do not answer in time are left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{Declaration, Name, Protocol, ServiceDeclaration, ServiceKey};
use proto::v1::{
    self,
    apply_result::{BlockingFirewall, PortConflict},
    open,
    relay_frame::{BlockingChain, Frame, Listener, ListenerList},
};

use super::Control;

/// How long all nodes together may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The published ports of each service.
pub(super) type Published = BTreeMap<ServiceKey, BTreeSet<(u16, Protocol)>>;

pub(super) fn published(declarations: &[Declaration]) -> Published {
    let ports = |declared: &ServiceDeclaration| {
        let ports = declared.spec.template.ports.iter();
        ports.filter_map(|port| Some((port.publish?, port.protocol))).collect()
    };
    let services = declarations.iter().filter_map(Declaration::as_service);
    services.map(|declared| (declared.key.clone(), ports(declared))).collect()
}

impl Control {
    /// Adds the obstacles for the service's ports to each result.
    pub(super) async fn add_port_obstacles(&self, published: &Published, results: &mut [v1::ApplyResult]) {
        let ports: BTreeSet<_> = published.values().flatten().copied().collect();
        if ports.is_empty() {
            return;
        }
        let on_the_wire = |(port, protocol): &(u16, Protocol)| v1::HostPort {
            port: u32::from(*port),
            protocol: v1::Protocol::from(*protocol).into(),
        };
        let wanted = open::ListListeners { ports: ports.iter().map(on_the_wire).collect() };
        let read = |frame| match frame {
            Frame::Listeners(list) => Some(list),
            _ => None,
        };
        let found = self.relays.request_all(open::Request::ListListeners(wanted), PATIENCE, read).await;
        for result in results {
            let service = result.service.clone().and_then(|service| service.try_into().ok());
            let Some(ports) = service.and_then(|service: ServiceKey| published.get(&service)) else {
                continue;
            };
            if ports.is_empty() {
                continue;
            }
            result.port_conflicts =
                found.iter().flat_map(|(node, list)| conflicts(node, list, ports)).collect();
            result.blocking_firewalls = found.iter().flat_map(|(node, list)| firewalls(node, list)).collect();
        }
    }
}

fn conflicts(node: &Name, list: &ListenerList, ports: &BTreeSet<(u16, Protocol)>) -> Vec<PortConflict> {
    let conflict = |listener: &Listener| {
        let port = listener.port?;
        let is_of_service = |(number, protocol): &(u16, Protocol)| {
            u32::from(*number) == port.port && v1::Protocol::from(*protocol) == port.protocol()
        };
        ports.iter().any(is_of_service).then(|| PortConflict {
            node_name: node.to_string(),
            port: port.port,
            protocol: port.protocol,
            program: listener.program.clone(),
            pid: listener.pid,
        })
    };
    list.listeners.iter().filter_map(conflict).collect()
}

fn firewalls(node: &Name, list: &ListenerList) -> Vec<BlockingFirewall> {
    let firewall = |chain: &BlockingChain| BlockingFirewall {
        node_name: node.to_string(),
        chain: chain.name.clone(),
        remedy: chain.remedy.clone(),
    };
    list.blocking_chains.iter().map(firewall).collect()
}

//! The ports of nodes that replicas with `hostNetwork` declare. Only one program of a node can listen on each.

use std::ops::RangeInclusive;

use model::{Port, Protocol, ReplicaTemplate, ServiceKey, Slot};

use crate::{NodeView, Pending};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPorts {
    protocol: Protocol,
    numbers: RangeInclusive<u16>,
}

/// Ports that a replica has on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldPorts {
    service: ServiceKey,
    /// The slot whose next replica gets the ports, because it starts after this one has ended. `None` for an attempt.
    slot: Option<Slot>,
    ports: HostPorts,
}

impl HostPorts {
    pub(crate) fn of(template: &ReplicaTemplate) -> Vec<HostPorts> {
        let range = |port: &Port| HostPorts { protocol: port.protocol, numbers: port.numbers() };
        template.ports.iter().filter(|_| template.host_network).map(range).collect()
    }

    fn first_common(&self, other: &HostPorts) -> Option<u16> {
        let first = *self.numbers.start().max(other.numbers.start());
        let is_common = self.numbers.contains(&first) && other.numbers.contains(&first);
        (self.protocol == other.protocol && is_common).then_some(first)
    }
}

impl NodeView {
    pub(crate) fn hold_ports(&mut self, service: &ServiceKey, slot: Option<Slot>, ports: Vec<HostPorts>) {
        let held = ports.into_iter().map(|ports| HeldPorts { service: service.clone(), slot, ports });
        self.host_ports.extend(held);
    }

    pub(crate) fn release_ports(&mut self, service: &ServiceKey, slot: Slot) {
        self.host_ports.retain(|held| held.service != *service || held.slot != Some(slot));
    }

    /// Returns the rule that excludes the node if another replica has one of the ports. It names no service, which may
    /// be one of another namespace.
    pub(crate) fn taken_port(&self, pending: &Pending) -> Option<String> {
        let is_other = |held: &&HeldPorts| held.service != pending.service || held.slot != Some(pending.slot);
        let mut wanted = pending.host_ports.iter().filter(|_| pending.is_counted);
        wanted.find_map(|wanted| {
            let mut others = self.host_ports.iter().filter(is_other);
            let number = others.find_map(|held| held.ports.first_common(wanted))?;
            Some(format!("hostNetwork: another replica has port {number}/{}", wanted.protocol.as_str()))
        })
    }
}

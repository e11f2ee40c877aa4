//! The names of services for the replicas of this node. `connectivity/resolver.rs` answers queries for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use model::{Name, ServiceKey, Slot};
use names::{ServicePort, ServiceRecords, Zone};
use network::Network;
use tokio::sync::watch;

use crate::core::ServiceEndpoints;

/// The names that the resolver knows.
#[derive(Debug, Default)]
pub(crate) struct Names(watch::Sender<Arc<Zone>>);

impl Names {
    pub(crate) fn set_services(&self, services: &BTreeMap<ServiceKey, ServiceEndpoints>, network: &Network) {
        let mut services: BTreeMap<_, _> =
            services.iter().map(|(key, endpoints)| (key.clone(), records(endpoints))).collect();
        if !network.has_ipv6() {
            // The replicas of this host could not connect to such addresses.
            services.values_mut().for_each(|records| records.with_ipv6.clear());
        }
        let new = Zone::new(services, BTreeMap::new());
        self.0.send_modify(|zone| *zone = Arc::new(new.with_callers_of(zone)));
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Zone>> {
        self.0.subscribe()
    }

    /// Notes the namespace of a replica of this node.
    pub(crate) fn add_caller(&self, address: Ipv4Addr, namespace: &Name) {
        self.change_callers(|zone| zone.add_caller(address, namespace.clone()));
    }

    pub(crate) fn remove_caller(&self, address: Ipv4Addr) {
        self.change_callers(|zone| zone.remove_caller(address));
    }

    /// Notifies nobody, because the resolver waits for the first services. It reads the zone with each query.
    fn change_callers(&self, change: impl FnOnce(&mut Zone)) {
        self.0.send_if_modified(|zone| {
            change(Arc::make_mut(zone));
            false
        });
    }
}

fn by_number(slots: &BTreeMap<Slot, BTreeSet<Ipv4Addr>>) -> BTreeMap<u32, BTreeSet<Ipv4Addr>> {
    slots.iter().map(|(slot, addresses)| (slot.get(), addresses.clone())).collect()
}

fn records(endpoints: &ServiceEndpoints) -> ServiceRecords {
    let port = |port: &model::Port| ServicePort {
        name: port.name.clone(),
        protocol: port.protocol,
        port: port.port,
    };
    // Without ready replicas, the record stays: some clients resolve a name only when they start.
    let mut ready = endpoints.slots.values().flatten();
    let is_served = endpoints.slots.is_empty() || ready.any(|address| endpoints.with_ipv6.contains(address));
    let virtual_ipv6 = endpoints.listed.virtual_address.filter(|_| endpoints.listed.dual_stack && is_served);
    ServiceRecords {
        virtual_address: endpoints.listed.virtual_address,
        slots: by_number(&endpoints.slots),
        starting: by_number(&endpoints.starting),
        with_ipv6: endpoints.with_ipv6.iter().copied().chain(virtual_ipv6).collect(),
        ports: endpoints.listed.ports.iter().map(port).collect(),
    }
}

#[cfg(test)]
mod tests {
    use model::ListedService;

    use super::*;

    #[test]
    fn dual_stack_services_have_an_ipv6_address_unless_all_ready_replicas_lack_one() {
        let [service, a, b] = [1, 2, 3].map(|last| Ipv4Addr::new(10, 0, 0, last));
        for (dual_stack, ready, with_ipv6, expected) in [
            (false, vec![], vec![], vec![]),
            (true, vec![], vec![], vec![service]),
            (true, vec![a, b], vec![b], vec![service, b]),
            (true, vec![a], vec![b], vec![b]),
        ] {
            let listed =
                ListedService { virtual_address: Some(service), dual_stack, ..ListedService::default() };
            let endpoints = ServiceEndpoints {
                listed: Arc::new(listed),
                slots: (1..)
                    .filter_map(Slot::new)
                    .zip(ready.into_iter().map(|address| [address].into()))
                    .collect(),
                with_ipv6: with_ipv6.into_iter().collect(),
                ..ServiceEndpoints::default()
            };
            assert_eq!(Vec::from_iter(records(&endpoints).with_ipv6), expected, "{endpoints:?}");
        }
    }
}

//! The names of services for the replicas of this node, and the resolver that answers them.
//!
//! The resolver listens on the address of the bridge. The firewall leads the queries of replicas to it (see
//! [`network::RESOLVER_PORT`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use model::{Name, ServiceKey, Slot};
use names::{ServicePort, ServiceRecords, Sockets, Zone};
use network::Network;
use supervision::KeptSockets;
use tokio::sync::watch;

use crate::{core::ServiceEndpoints, host::chain};

const HOST_RESOLVERS: &str = "/etc/resolv.conf";
/// The pause after a failed attempt to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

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

    /// Notes the namespace of a replica of this node.
    pub(crate) fn add_caller(&self, address: Ipv4Addr, namespace: &Name) {
        self.change_callers(|zone| zone.add_caller(address, namespace.clone()));
    }

    pub(crate) fn remove_caller(&self, address: Ipv4Addr) {
        self.change_callers(|zone| zone.remove_caller(address));
    }

    /// Notifies nobody, because [`spawn`] waits for the first services. The resolver reads the zone with each query.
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

/// Runs the resolver on this address of the bridge. Queries that arrived since the previous agent ended wait in `kept`.
pub(crate) fn spawn(names: &Names, address: Ipv4Addr, kept: KeptSockets) {
    let (mut zone, address) = (names.0.subscribe(), SocketAddrV4::new(address, network::RESOLVER_PORT));
    tokio::spawn(async move {
        // Until then, queries wait. An empty zone would deny all names.
        if zone.changed().await.is_err() {
            return;
        }
        let mut kept = usable(kept, address);
        loop {
            let sockets = kept.take().map_or_else(|| bind(address), Ok);
            match sockets.and_then(|sockets| names::serve(sockets, zone.clone(), HOST_RESOLVERS.into())) {
                Ok(_server) => return std::future::pending::<()>().await,
                Err(error) => {
                    tracing::error!(error = chain(&error), %address, "replicas cannot resolve names: cannot listen");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    });
}

/// Returns the sockets of the previous agent if they have the address of this one.
fn usable(kept: KeptSockets, address: SocketAddrV4) -> Option<Sockets> {
    let is_it = |bound: io::Result<SocketAddr>| bound.is_ok_and(|bound| bound == address.into());
    match kept {
        KeptSockets { udp: Some(udp), tcp: Some(tcp) }
            if is_it(udp.local_addr()) && is_it(tcp.local_addr()) =>
        {
            Some(Sockets { udp, tcp })
        }
        other => {
            other.close();
            None
        }
    }
}

/// Binds the sockets, and keeps them for the next agent. They are not bound to the bridge itself, which may be restored
/// as another device. The firewall protects the port.
fn bind(address: SocketAddrV4) -> io::Result<Sockets> {
    let sockets = Sockets::bind(address)?;
    KeptSockets::keep(&sockets.udp, &sockets.tcp);
    Ok(sockets)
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

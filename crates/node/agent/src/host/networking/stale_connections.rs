//! Ends the connections that the load balancer has sent to a replica to which they no longer belong.
//!
//! A connection keeps the backend of its first packet. That is wrong for a former primary, and for a replica on an
//! unreachable host that was used for lack of others: its clients would repeat their first packet for minutes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use agent_core::{Published, ServiceEndpoints};
use model::{ServiceKey, Subnet};
use network::Abandon;

use super::Networking;
use crate::host::Host;

/// The replicas of the last publication that matter here.
#[derive(Debug, Default)]
pub(super) struct Watched {
    demoted: BTreeSet<Ipv4Addr>,
    /// The backends on unreachable hosts, each with its published port, or `None` for a virtual address.
    silent: BTreeSet<(Ipv4Addr, Option<u16>)>,
}

impl Host {
    /// Must follow the publication, so that clients reach another replica when they try again. It lists the connections
    /// only after a change, because that takes long on a busy host.
    pub(super) fn end_stale_connections(
        &self,
        ports: &[Published],
        services: &BTreeMap<ServiceKey, ServiceEndpoints>,
    ) -> Result<(), network::Error> {
        let mut watched = self.networking.watched_backends.lock();
        let demoted = BTreeSet::from_iter(services.values().flat_map(|it| &it.demoted).copied());
        if !demoted.is_subset(&watched.demoted) {
            let count = self.network.reset_balanced(&demoted)?;
            tracing::debug!(count, "reset connections to former primaries");
        }
        watched.demoted = demoted;

        let subnets = self.networking.unreachable_subnets();
        let subnet_of = |address: Ipv4Addr| subnets.iter().copied().find(|subnet| subnet.contains(address));
        let of_ports =
            ports.iter().flat_map(|port| port.backends.iter().map(|it| (*it.ip(), Some(port.port))));
        let of_addresses = services.values().flat_map(|it| it.backends(|_| true)).map(|it| (it, None));
        let silent =
            of_ports.chain(of_addresses).filter(|(address, _)| subnet_of(*address).is_some()).collect();
        let left = watched.silent.difference(&silent).filter_map(|(address, _)| subnet_of(*address));
        let left = BTreeMap::from_iter(left.map(|subnet| (subnet, Abandon::Unestablished)));
        if !left.is_empty() {
            self.network.abandon(&left)?;
        }
        watched.silent = silent;
        Ok(())
    }
}

impl Networking {
    fn unreachable_subnets(&self) -> Vec<Subnet> {
        let nodes = self.paths.lock().avoided.clone();
        let peers = self.peers.lock();
        nodes.iter().filter_map(|node| Some(peers.get(node)?.subnet)).collect()
    }
}

//! Applies the directory and the load balancer to the network of this host.
//!
//! The modules below have the addresses, firewalls, keys and names that go with it.

pub(crate) mod addresses;
pub(crate) mod firewalls;
pub(super) mod host_network;
pub(crate) mod problems;
pub(super) mod server_ports;
mod stale_connections;
mod tunnel_keys;
pub(crate) mod zone;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};

use agent_core::{Published, ServiceEndpoints};
use error_chain::chain;
use model::{
    Directory, DirectoryEntry, NodeId, ObservedIpv6, ReplicaId, ServiceKey, SessionAffinity, is_public,
};
use network::{Peer, PeerPath, Reach, VirtualService};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::addresses::{OwnAddresses, PeerPaths};
use super::Host;
use crate::{config::Config, state::directory_file};

/// The addresses, keys and names of this host's network, and the results of its tests.
pub(crate) struct Networking {
    pub(crate) tunnel_keys: tunnel_keys::TunnelKeys,
    pub(crate) addresses: watch::Sender<OwnAddresses>,
    pub(crate) peer_paths: watch::Sender<PeerPaths>,
    /// The ends of the tunnels.
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    firewalls: firewalls::Firewalls,
    /// The names of the hosts that receive only small packets.
    packet_loss: Mutex<Vec<String>>,
    pub(crate) paths: Mutex<problems::Paths>,
    pub(crate) names: zone::Names,
    service_routes: Mutex<host_network::ServiceRoutes>,
    watched_backends: Mutex<stale_connections::Watched>,
}

impl Host {
    /// Stores the directory. Returns whether that succeeded.
    pub(crate) fn store_directory(&self, directory: &Directory) -> bool {
        let written = directory_file::write(&self.config.directory_path(), directory);
        if let Err(error) = &written {
            tracing::warn!(
                error = chain(error),
                "cannot store the directory of nodes; a restarted agent needs a server to reach other hosts"
            );
        }
        written.is_ok()
    }

    /// Connects the overlay network with the nodes of the directory. Without an overlay, published ports still lead to
    /// the replicas of this host.
    pub(crate) fn connect(&self, directory: &Directory) -> Result<(), network::Error> {
        let mut peers = BTreeMap::new();
        for (node, listing) in directory.nodes().iter().filter(|(_, it)| !it.address.is_loopback()) {
            let Some(subnet) = listing.subnet else { continue };
            let key = listing.encryption.key().map(|key| network::PublicKey::new(key.0));
            peers.insert(
                *node,
                Peer { address: listing.address, subnet, key, path: self.networking.path_to(*node, listing) },
            );
        }
        let encryption = self.networking.tunnel_keys.encryption();
        let is_exposed =
            |peer: &Peer| (encryption.is_none() || peer.key.is_none()) && is_public(*peer.endpoint().ip());
        self.symptoms.lock().unencrypted =
            peers.iter().filter(|(_, peer)| is_exposed(peer)).map(|(node, _)| *node).collect();
        self.networking.peers.lock().clone_from(&peers);
        let own = self.networking.addresses.borrow().clone();
        self.network.set_address(own.main, own.nat);
        match self.network.connect(&Vec::from_iter(peers.into_values()), encryption.as_ref()) {
            Err(error @ network::Error::NoOverlay) => {
                tracing::error!(error = chain(&error), "cannot reach replicas on other hosts; see --address");
                Ok(())
            }
            other => other,
        }
    }

    /// Returns how others reach a replica over IPv6.
    pub(crate) fn ipv6(&self, replica: ReplicaId) -> Result<Option<ObservedIpv6>, network::Error> {
        let found = self.network.ipv6(&replica.to_string())?;
        Ok(found
            .map(|found| ObservedIpv6 { address: found.address, ports: found.ports.into_iter().collect() }))
    }

    /// Makes the replicas of this node see the virtual addresses of the callers that have one as their source.
    pub(crate) fn translate_sources(
        &self,
        services: &BTreeMap<ServiceKey, ServiceEndpoints>,
    ) -> Result<(), network::Error> {
        let sources = services.values().flat_map(|service| {
            service.represented.iter().filter_map(|replica| Some((*replica, service.listed.virtual_address?)))
        });
        self.network.translate_sources(sources.collect())
    }

    /// Replaces all published ports, virtual addresses and names.
    pub(crate) fn publish(
        &self,
        ports: &[Published],
        services: &BTreeMap<ServiceKey, ServiceEndpoints>,
    ) -> Result<(), network::Error> {
        let affinity = |affinity| match affinity {
            SessionAffinity::None => network::Affinity::None,
            SessionAffinity::ClientAddress => network::Affinity::ClientAddress,
        };
        let published = self.without_server_ports(ports).into_iter().map(|port| network::Published {
            port: port.port,
            protocol: port.protocol,
            count: port.count,
            address: port.address,
            backends: port.backends.iter().map(|backend| (*backend.ip(), backend.port())).collect(),
            affinity: affinity(port.affinity),
            accepts_ipv6: port.accepts_ipv6,
            share: port.share.clone(),
            holds: port.holds,
        });
        let balanced = services.values().filter_map(|endpoints| {
            let address = endpoints.listed.virtual_address?;
            let service = VirtualService {
                address,
                backends: endpoints.backends(|_| true),
                ipv6_backends: endpoints.backends(|backend| endpoints.with_ipv6.contains(backend)),
                affinity: affinity(endpoints.listed.session_affinity),
                share: endpoints.share(),
                holds: endpoints.listed.holds,
            };
            Some((address, service))
        });
        let mut balanced: BTreeMap<Ipv4Addr, VirtualService> = balanced.collect();
        let listed = balanced.keys().copied().collect();
        {
            let known = &mut self.state.lock().virtual_addresses;
            known.extend(balanced.keys());
            for address in known.iter() {
                balanced.entry(*address).or_insert_with(|| VirtualService::new(*address, Vec::new()));
            }
        }
        let virtual_services: Vec<_> = balanced.into_values().collect();
        // The names come first, because changes of the firewall can take long.
        self.networking.names.set_services(services, &self.network);
        self.network.publish(&published.collect::<Vec<_>>(), &virtual_services)?;
        self.route_to_services(listed);
        self.end_stale_connections(ports, services)
    }
}

impl Networking {
    /// Reads the stored paths to other nodes. `main` is the address of this node.
    pub(super) fn open(config: &Config, main: Ipv4Addr) -> Networking {
        let own = OwnAddresses { main, others: BTreeSet::new(), nat: network::Nat::None };
        Networking {
            tunnel_keys: Default::default(),
            addresses: watch::Sender::new(own),
            peer_paths: watch::Sender::new(addresses::stored_paths(config)),
            peers: Default::default(),
            firewalls: Default::default(),
            packet_loss: Default::default(),
            paths: Default::default(),
            names: Default::default(),
            service_routes: Default::default(),
            watched_backends: Default::default(),
        }
    }

    pub(crate) fn address(&self) -> Ipv4Addr {
        self.addresses.borrow().main
    }

    pub(crate) fn path_to(&self, node: NodeId, listing: &DirectoryEntry) -> PeerPath {
        let paths = self.peer_paths.borrow();
        paths
            .get(&node.0)
            .filter(|(listed, _)| *listed == listing.address)
            .map(|(_, path)| path.clone())
            .unwrap_or_default()
    }

    /// Returns the addresses of another node's agent. Its gateway leads through the tunnel.
    pub(crate) fn agent_addresses(&self, node: NodeId, listed: SocketAddr) -> String {
        let Some(peer) = self.peers.lock().get(&node).cloned() else { return listed.to_string() };
        let (gateway, port) = (peer.subnet.gateway(), listed.port());
        match peer.path.reach {
            Reach::Unknown => format!("{listed},{gateway}:{port}"),
            Reach::Direct(address) => format!("{address}:{port}"),
            Reach::Answering(_) => format!("{gateway}:{port}"),
        }
    }

    /// Returns the addresses at which other nodes have answered in place of those in the directory.
    pub(crate) fn moved_peers(&self) -> Vec<Ipv4Addr> {
        self.peers
            .lock()
            .values()
            .filter_map(|peer| Some(*peer.endpoint().ip()).filter(|it| *it != peer.address))
            .collect()
    }
}

//! All changes to this host, with images, network and runtime. Blocking.
//!
//! This module makes no decisions. Each operation executes one action of the core, can be repeated, and describes its
//! failures for users. The data for starting a replica's containers stays in memory ([`Sandbox`]) and is computed again
//! if it is missing.

mod adopt;
mod clean;
mod copy_locks;
mod etc;
mod exits;
pub(crate) mod fault;
pub(crate) mod firewalls;
pub(crate) mod freezes;
mod guard;
pub(crate) mod kept_logs;
pub(crate) mod network_problems;
mod nfs;
mod node;
mod prepare;
mod recover;
mod run;
mod server_ports;
mod skeleton;
mod tunnel_keys;
mod usage;
mod users;
mod values;
mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::Ipv4Addr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ::volumes::VolumeStore;
pub(crate) use error_chain::chain;
use image::{Prepared, Store};
use model::{
    Bytes, ContentId, CopyId, Directory, DirectoryEntry, Name, NodeId, ObservedIpv6, ReplicaId, ServiceKey,
    SessionAffinity, Slot, Subnet, Usage, VolumeOrders,
};
use network::{Addresses, Network, VirtualService};
use oci_spec::runtime::Spec;
use runtime::Runtime;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::{
    config::Config,
    connectivity::names::Names,
    core::{ContainerId, ServiceEndpoints},
    counters::Counters,
    images::{garbage::Removable, pull::Puller},
    state::{
        clock::Clock,
        directory_file,
        settled_time::SettledTime,
        value_store::{ValueStore, ValueStoreError},
    },
    volumes::Inventory,
};

pub(crate) use copy_locks::CopyLock;
pub(crate) use exits::{exit_of, unknown_exit};
pub(crate) use node::node_info;
use tunnel_keys::TunnelKeys;
pub(crate) use usage::Meter;
pub(crate) use users::IDS_PER_REPLICA;

/// The VXLAN network identifier of the overlay. It is constant, because a host belongs to one cluster only.
const OVERLAY: u32 = 7_480;

// Services must not publish these ports.
const _: () = assert!(network::Overlay::PORT == model::reserved_ports::OVERLAY);
const _: () = assert!(network::RESOLVER_PORT == model::reserved_ports::RESOLVER);

/// Shared by all tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) config: Arc<Config>,
    subnet: Subnet,
    pub(crate) runtime: Runtime,
    pub(crate) images: Store,
    pub(crate) values: Arc<ValueStore>,
    volumes: Arc<VolumeStore>,
    copy_locks: Arc<copy_locks::CopyLocks>,
    pub(crate) freezes: Arc<freezes::Freezes>,
    /// The work for volumes, as the leader ordered it last.
    pub(crate) volume_orders: Arc<watch::Sender<VolumeOrders>>,
    pub(crate) volume_inventory: Arc<Inventory>,
    pub(crate) puller: Arc<Puller>,
    /// The node id and the connection to the current session's server, while there is one.
    pub(crate) uplink: Arc<watch::Sender<Option<(NodeId, Channel)>>>,
    pub(crate) clock: Clock,
    network: Arc<Network>,
    pub(crate) tunnel_keys: Arc<TunnelKeys>,
    firewalls: Arc<firewalls::Firewalls>,
    packet_loss: Arc<network_problems::PacketLoss>,
    pub(crate) names: Arc<Names>,
    users: Arc<users::MappingPolicy>,
    /// The time by which old files are deleted.
    settled_time: Arc<SettledTime>,
    pub(crate) counters: Arc<Counters>,
    state: Arc<Mutex<HostState>>,
}

struct HostState {
    addresses: Addresses,
    sandboxes: HashMap<ReplicaId, Arc<Sandbox>>,
    /// Replicas that exist on this node, whose logs must not be removed.
    present: BTreeSet<ReplicaId>,
    /// Running containers for which a probe has succeeded.
    answered: BTreeSet<ContainerId>,
    server_ports: server_ports::ServerPorts,
    /// The virtual addresses of all services since the start. Clients may still know those of deleted ones, and get a
    /// refusal instead of a timeout.
    virtual_addresses: BTreeSet<Ipv4Addr>,
}

/// A replica whose containers can be started.
#[derive(Debug)]
pub(crate) struct Sandbox {
    pub(crate) service: ServiceKey,
    pub(crate) slot: Slot,
    pub(crate) address: Ipv4Addr,
    pub(crate) containers: HashMap<Name, Startable>,
    pub(crate) stop_grace: Duration,
    users: users::UserMapping,
    /// The copies of the replica's volumes.
    copies: BTreeSet<CopyId>,
    /// Notes for users about the volumes.
    volume_notes: Vec<String>,
}

pub(crate) struct Startable {
    pub(crate) spec: Spec,
    pub(crate) init: bool,
    pub(crate) stop_signal: u8,
    /// The home directory of the container's user.
    pub(crate) home: String,
    /// The size limit of the writable layer.
    pub(crate) ephemeral_storage: Option<Bytes>,
    /// Protects the image from garbage collection.
    image: Prepared,
}

/// Without the spec, whose environment can contain secrets.
impl std::fmt::Debug for Startable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Startable").field("image", &self.image).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("cannot create the directory {}", path.display())]
    Directory { path: PathBuf, source: std::io::Error },
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: std::io::Error },
    #[error("cannot open the image store")]
    Images(#[source] image::Error),
    #[error("cannot open the store of configs and secrets")]
    Values(#[source] ValueStoreError),
    #[error("cannot open the directory of volumes")]
    Volumes(#[source] ::volumes::Error),
    #[error("cannot set up the network; run `wharf doctor` to find the cause")]
    Network(#[source] network::Error),
    #[error("cannot list the containers on this host")]
    List(#[source] runtime::Error),
    #[error("cannot list the snapshots of containers")]
    Snapshots(#[source] image::Error),
    #[error("cannot read {path}")]
    Read { path: &'static str, source: std::io::Error },
    #[error("cannot remove the network and the runtime's files")]
    Teardown(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Host {
    /// Opens the image store and the network. `subnet` has the addresses of the node's replicas.
    pub(crate) fn open(
        config: Arc<Config>,
        node: NodeId,
        subnet: Subnet,
        runtime: Runtime,
        clock: Clock,
    ) -> Result<Host, HostError> {
        for path in [config.logs_dir(), config.netns_dir(), config.replicas_dir()] {
            make_dir(&path)?;
        }
        skeleton::make(&config.skeleton_dir())?;
        let users = Arc::new(users::MappingPolicy::find(&config, &runtime));
        let images = Store::open(&config.images_dir()).map_err(HostError::Images)?;
        let values = ValueStore::open(&config.data_dir).map_err(HostError::Values)?;
        let volumes = VolumeStore::open(&config.volumes_dir(), &config.volume_marks_dir());
        let volumes = volumes.map_err(HostError::Volumes)?;
        let mut network = network::Config::new(&config.network, subnet, config.netns_dir());
        network.pool_size = config.warm_sandboxes;
        network.new_sandboxes = network::NewSandboxes::Closed;
        let is_reached = !config.address.is_loopback();
        network.overlay =
            is_reached.then_some(network::Overlay { address: config.address, network: OVERLAY });
        let network = Network::open(network).map_err(HostError::Network)?;
        let addresses = Addresses::new(subnet);
        let state = HostState {
            addresses,
            sandboxes: HashMap::new(),
            present: BTreeSet::new(),
            answered: BTreeSet::new(),
            server_ports: Default::default(),
            virtual_addresses: BTreeSet::new(),
        };
        let (network, state) = (Arc::new(network), Arc::new(Mutex::new(state)));
        let puller = Arc::new(Puller::new(config.registries.clone()));
        Ok(Host {
            volume_inventory: Arc::new(Inventory::open(config.volume_history_path(), node)),
            config,
            subnet,
            runtime,
            images,
            values: Arc::new(values),
            volumes: Arc::new(volumes),
            copy_locks: Default::default(),
            freezes: Default::default(),
            volume_orders: Arc::new(watch::Sender::new(VolumeOrders::default())),
            puller,
            uplink: Arc::new(watch::Sender::new(None)),
            clock,
            network,
            tunnel_keys: Default::default(),
            firewalls: Default::default(),
            packet_loss: Default::default(),
            names: Default::default(),
            users,
            settled_time: Default::default(),
            counters: Default::default(),
            state,
        })
    }

    fn state(&self) -> MutexGuard<'_, HostState> {
        // No critical section leaves inconsistent data if it panics: each makes one or two changes for one replica.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn sandbox(&self, replica: ReplicaId) -> Option<Arc<Sandbox>> {
        self.state().sandboxes.get(&replica).cloned()
    }

    /// Whether the kernel can encrypt packets to other nodes.
    pub(crate) fn can_encrypt(&self) -> bool {
        self.network.can_encrypt()
    }

    /// Restores the parts of the network that other programs have removed.
    pub(crate) fn repair_network(&self) -> Result<(), network::Error> {
        self.network.repair()
    }

    /// Stores the directory and connects the overlay network with its nodes. Without an overlay, published ports still
    /// lead to the replicas of this host.
    pub(crate) fn connect(&self, directory: &Directory) -> Result<(), network::Error> {
        if let Err(error) = directory_file::write(&self.config.directory_path(), directory) {
            tracing::warn!(
                error = chain(&error),
                "cannot store the directory of nodes; a restarted agent needs a server to reach other hosts"
            );
        }
        let peer = |listing: &Arc<DirectoryEntry>| {
            let subnet = listing.subnet?;
            let key = listing.encryption.key().map(|key| network::PublicKey::new(key.0));
            Some(network::Peer { address: listing.address, subnet, key })
                .filter(|peer| !peer.address.is_loopback())
        };
        let peers: Vec<_> = directory.nodes().values().filter_map(peer).collect();
        match self.network.connect(&peers, self.tunnel_keys.encryption().as_ref()) {
            Err(error @ network::Error::NoOverlay) => {
                tracing::error!(error = chain(&error), "cannot reach replicas on other hosts; see --address");
                Ok(())
            }
            other => other,
        }
    }

    /// Notes a successful probe. Returns whether it is the first one of the container that this agent has seen.
    pub(crate) fn is_first_answer(&self, id: &ContainerId) -> bool {
        self.state().answered.insert(id.clone())
    }

    pub(crate) fn forget_answers(&self, id: &ContainerId) {
        self.state().answered.remove(id);
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.network.has_ipv6()
    }

    /// Returns how others reach a replica over IPv6.
    pub(crate) fn ipv6(&self, replica: ReplicaId) -> Result<Option<ObservedIpv6>, network::Error> {
        let port = |(protocol, port)| match protocol {
            network::Protocol::Tcp => (model::Protocol::Tcp, port),
            network::Protocol::Udp => (model::Protocol::Udp, port),
        };
        let found = self.network.ipv6(&replica.to_string())?;
        Ok(found.map(|found| ObservedIpv6 {
            address: found.address,
            ports: found.ports.into_iter().map(port).collect(),
        }))
    }

    /// See [`network::Network::abandon`].
    pub(crate) fn abandon(
        &self,
        hosts: &BTreeMap<Subnet, network::Abandon>,
    ) -> Result<usize, network::Error> {
        self.network.abandon(hosts)
    }

    /// See [`network::Network::reset_returned`].
    pub(crate) fn reset_returned(&self, hosts: &BTreeSet<Subnet>) -> Result<usize, network::Error> {
        self.network.reset_returned(hosts)
    }

    /// See [`network::Network::forget_dropped`].
    pub(crate) fn forget_dropped(&self, hosts: &BTreeSet<Subnet>) {
        self.network.forget_dropped(hosts);
    }

    /// Returns a note for users about a replica that runs normally, for example about data in volumes that are not
    /// mounted.
    pub(crate) fn note(&self, replica: ReplicaId) -> Option<String> {
        self.state().sandboxes.get(&replica)?.note()
    }

    /// Replaces all network policies.
    pub(crate) fn restrict(&self, policies: &network::Policies) -> Result<(), network::Error> {
        self.network.restrict(policies)
    }

    /// Replaces all published ports, virtual addresses and names.
    pub(crate) fn publish(
        &self,
        ports: &[crate::core::Published],
        services: &BTreeMap<ServiceKey, ServiceEndpoints>,
    ) -> Result<(), network::Error> {
        let protocol = |protocol| match protocol {
            model::Protocol::Tcp => network::Protocol::Tcp,
            model::Protocol::Udp => network::Protocol::Udp,
        };
        let affinity = |affinity| match affinity {
            SessionAffinity::None => network::Affinity::None,
            SessionAffinity::ClientAddress => network::Affinity::ClientAddress,
        };
        let published = self.without_server_ports(ports).into_iter().map(|port| network::Published {
            port: port.port,
            protocol: protocol(port.protocol),
            backends: port.backends.iter().map(|backend| (*backend.ip(), backend.port())).collect(),
            affinity: affinity(port.affinity),
            accepts_ipv6: port.accepts_ipv6,
        });
        let balanced = services.values().filter_map(|endpoints| {
            let address = endpoints.listed.virtual_address?;
            let ready = || endpoints.slots.values().flatten().copied();
            let service = VirtualService {
                address,
                backends: ready().collect(),
                ipv6_backends: ready().filter(|backend| endpoints.with_ipv6.contains(backend)).collect(),
                affinity: affinity(endpoints.listed.session_affinity),
            };
            Some((address, service))
        });
        let mut balanced: BTreeMap<Ipv4Addr, VirtualService> = balanced.collect();
        {
            let known = &mut self.state().virtual_addresses;
            known.extend(balanced.keys());
            for address in known.iter() {
                balanced.entry(*address).or_insert_with(|| VirtualService::new(*address, Vec::new()));
            }
        }
        let virtual_services: Vec<_> = balanced.into_values().collect();
        // The names come first, because changes of the firewall can take long.
        self.names.set_services(services, &self.network);
        self.network.publish(&published.collect::<Vec<_>>(), &virtual_services)
    }

    /// Whether free disk space for images and containers is low.
    pub(crate) fn is_disk_low(&self) -> bool {
        usage::free_disk(&self.config.images_dir()).is_some_and(|free| free < Usage::LOW_DISK)
    }

    /// Removes old values that are not `used`, and old parts of pushes.
    pub(crate) fn remove_old_files(&self, used: &BTreeSet<ContentId>) {
        let Some(now) = self.settled_time.now() else { return };
        if let Err(error) = self.values.remove_unused(used, now) {
            tracing::warn!(%error, "cannot remove unused values of configs and secrets");
        }
        if let Err(error) = self.images.remove_old_parts(now) {
            tracing::warn!(%error, "parts of images that were pushed stay longer than needed");
        }
    }

    /// Removes unused images. The next collection retries those that cannot be removed now. Returns whether the set of
    /// images changed and has to be reported.
    pub(crate) fn collect_garbage(&self, removable: &Removable) -> bool {
        match self.images.collect_garbage(&removable.images, &removable.unpacked_only) {
            Ok(freed) => {
                tracing::debug!(?freed, "images collected");
                freed.images > 0 || freed.blobs > 0
            }
            Err(error) => {
                tracing::warn!(error = chain(&error), "cannot remove unused images");
                false
            }
        }
    }

    /// Returns the directory of a replica's logs, which remain for a while after the replica is removed.
    pub(crate) fn log_dir(&self, service: &ServiceKey, replica: ReplicaId) -> PathBuf {
        self.service_log_dir(service).join(replica.to_string())
    }

    fn service_log_dir(&self, service: &ServiceKey) -> PathBuf {
        self.config.logs_dir().join(service.namespace.as_str()).join(service.name.as_str())
    }
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").field("config", &self.config).finish_non_exhaustive()
    }
}

pub(crate) fn make_dir(path: &std::path::Path) -> Result<(), HostError> {
    std::fs::create_dir_all(path).map_err(|source| HostError::Directory { path: path.to_owned(), source })
}

/// Converts the id of an attempt to the runtime's type.
pub(crate) fn runtime_id(id: &ContainerId) -> Result<runtime::ContainerId, runtime::InvalidId> {
    id.to_string().parse()
}

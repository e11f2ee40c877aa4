//! All changes to this host, with images, network and runtime. Blocking.
//!
//! This module makes no decisions. Each operation executes one action of the core, can be repeated, and describes its
//! failures for users. The data for starting a replica's containers stays in memory ([`Sandbox`]) and is computed again
//! if it is missing.
//!
//! | module | subject | may import |
//! |---|---|---|
//! | `lifecycle` | the steps of a replica; start here | all others |
//! | `container` | `/etc`, user ids, limits and values of a container | `networking`, `paths` |
//! | `volumes` | copies of volumes, their locks and their content | `paths` |
//! | `usage` | capacity, usage and its history | `networking` |
//! | `networking` | addresses, load balancers, firewalls, keys and names | |
//! | `gates` | the connections of replicas that can sleep | |
//! | `paths` | host paths and devices | |
//! | `kept_logs`, `puller`, `demo_image` | logs and their archive; the client of registries; the built-in image | |

pub(crate) mod checks;
mod container;
mod demo_image;
mod error;
pub(crate) mod gates;
pub(crate) mod kept_logs;
mod lifecycle;
pub(crate) mod networking;
mod paths;
pub(crate) mod puller;
pub(crate) mod usage;
pub(crate) mod volumes;

pub(crate) use self::volumes::changes::{Compared, Occasion};
use std::{
    collections::{BTreeSet, HashMap},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
};

use ::volumes::VolumeStore;
use agent_core::ContainerId;
use image::{Prepared, Store};
use model::{ContentId, CopyId, Name, NodeId, ReplicaId, ServiceKey, Slot, Subnet};
use network::{Addresses, Network};
use oci_spec::runtime::Spec;
use parking_lot::Mutex;
use runtime::Runtime;
use supervision::Panicked;
use tokio::sync::watch;
use tonic::transport::Channel;

use self::{networking::Networking, usage::HostUsage, volumes::HostVolumes};
use crate::{
    config::Config,
    counters::Counters,
    state::{
        boot::Boot, clock::Clock, settled_time::SettledTime, value_store::ValueStore,
        volume_inventory::Inventory,
    },
    tasks::blocking,
};
pub use error::HostError;
pub(crate) use lifecycle::exits::{exit_of, unknown_exit};
pub(crate) use lifecycle::run::KEPT_ATTEMPT;
use puller::Puller;
pub(crate) use usage::Meter;
pub(crate) use usage::node::node_info;
pub(crate) use volumes::copy_locks::CopyLock;

/// The VXLAN network identifier of the overlay. It is constant, because a host belongs to one cluster only.
const OVERLAY: u32 = 7_480;

// Services must not publish these ports.
const _: () = assert!(network::Overlay::PORT == model::reserved_ports::OVERLAY);
const _: () =
    assert!(network::Overlay::VXLAN_PORT_BESIDE_WIREGUARD == model::reserved_ports::UNENCRYPTED_OVERLAY);
const _: () = assert!(network::RESOLVER_PORT == model::reserved_ports::RESOLVER);

/// The state of each folder below, and the resources that they share. Shared by all tasks, and cheap to clone.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) config: Arc<Config>,
    pub(crate) subnet: Subnet,
    pub(crate) runtime: Runtime,
    pub(crate) images: Store,
    pub(crate) values: Arc<ValueStore>,
    pub(crate) volumes: Arc<HostVolumes>,
    pub(crate) demo_image: Arc<demo_image::DemoImage>,
    pub(crate) puller: Arc<Puller>,
    /// The node id and the connection to the current session's server, while there is one.
    pub(crate) uplink: Arc<watch::Sender<Option<(NodeId, Channel)>>>,
    pub(crate) clock: Clock,
    /// Set in the first agent after a boot. Only the session uses it.
    pub(crate) boot: Option<Boot>,
    pub(crate) network: Arc<Network>,
    pub(crate) networking: Arc<Networking>,
    pub(crate) gates: Arc<gates::Gates>,
    pub(crate) checks: Arc<checks::Checks>,
    /// The results of tests and measurements, for the next heartbeat.
    pub(crate) symptoms: Arc<Mutex<model::Symptoms>>,
    users: Arc<container::users::MappingPolicy>,
    restrictions: Arc<lifecycle::restriction::InEffect>,
    /// The time by which old files are deleted.
    pub(crate) settled_time: Arc<SettledTime>,
    pub(crate) archiver: Arc<kept_logs::Archiver>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) usage: Arc<HostUsage>,
    state: Arc<Mutex<HostState>>,
}

struct HostState {
    addresses: Addresses,
    sandboxes: HashMap<ReplicaId, Arc<Sandbox>>,
    /// Replicas that exist on this node, whose logs must not be removed.
    present: BTreeSet<ReplicaId>,
    /// Running containers for which a probe has succeeded.
    answered: BTreeSet<ContainerId>,
    server_ports: networking::server_ports::ServerPorts,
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
    /// Boxed, because the map has room for at least four, and most replicas have one.
    pub(crate) containers: HashMap<Name, Box<Startable>>,
    users: container::users::UserMapping,
    pub(crate) template: Arc<model::ReplicaTemplate>,
    /// The copies of the replica's volumes.
    copies: BTreeSet<CopyId>,
    /// Notes for users about volumes and limits.
    notes: Vec<String>,
    /// Set when the volumes have their content: further notes about them.
    volume_notes: std::sync::OnceLock<Vec<String>>,
    /// Set before its first container starts.
    first_starts: std::sync::OnceLock<Vec<volumes::changes::FirstStart>>,
}

pub(crate) struct Startable {
    pub(crate) spec: Spec,
    pub(crate) init: bool,
    pub(crate) stop_signal: u8,
    pub(crate) command_values: crate::compile::CommandValues,
    /// The home directory of the container's user.
    pub(crate) home: String,
    /// The groups of the manifest and of devices, which all users of the container have.
    pub(crate) groups: Vec<u32>,
    /// Protects the image from garbage collection.
    image: Prepared,
    _mounted_images: Vec<Prepared>,
    /// The places of the files of configs, secrets and images, by their targets.
    files: std::collections::BTreeMap<String, std::path::PathBuf>,
}

/// Without the spec, whose environment can contain secrets.
impl std::fmt::Debug for Startable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Startable").field("image", &self.image).finish_non_exhaustive()
    }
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
        container::skeleton::make(&config.skeleton_dir())?;
        let users = Arc::new(container::users::MappingPolicy::find(&config, &runtime));
        let images = Store::open(&config.images_dir()).map_err(HostError::Images)?;
        let values = ValueStore::open(&config.data_dir).map_err(HostError::Values)?;
        let volumes = VolumeStore::open(&config.volumes_dir(), &config.volume_marks_dir());
        let volumes = volumes.map_err(HostError::Volumes)?;
        let mut network = network::Config::new(&config.network, subnet, config.netns_dir());
        network.pool_size = config.warm_sandboxes;
        network.new_sandboxes = network::NewSandboxes::Closed;
        let address = networking::addresses::main_address(&config);
        // A node of a cluster may get its address after the start.
        let is_reached = !address.is_loopback()
            || config.address.is_none() && config.server == crate::ServerAddress::Joined;
        network.overlay = is_reached.then_some(network::Overlay { address, network: OVERLAY });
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
            demo_image: Arc::new(demo_image::DemoImage::open(&config, &images)),
            volumes: Arc::new(HostVolumes::new(volumes, Inventory::open(config.volume_history_path(), node))),
            networking: Arc::new(Networking::open(&config, address)),
            usage: Arc::new(HostUsage::new(&config)),
            archiver: Arc::new(kept_logs::Archiver::new().map_err(HostError::Archiver)?),
            config,
            subnet,
            runtime,
            images,
            values: Arc::new(values),
            puller,
            uplink: Arc::new(watch::Sender::new(None)),
            clock,
            network,
            gates: Arc::default(),
            checks: Arc::default(),
            symptoms: Default::default(),
            users,
            restrictions: Arc::default(),
            settled_time: Default::default(),
            boot: None,
            counters: Default::default(),
            state,
        })
    }

    /// Runs operations of the host from an async task: see [`blocking`].
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Host) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let host = self.clone();
        blocking(move || work(&host)).await
    }

    pub(crate) fn sandbox(&self, replica: ReplicaId) -> Option<Arc<Sandbox>> {
        self.state.lock().sandboxes.get(&replica).cloned()
    }

    /// Notes a successful probe. Returns whether it is the first one of the container that this agent has seen.
    pub(crate) fn is_first_answer(&self, id: &ContainerId) -> bool {
        self.state.lock().answered.insert(id.clone())
    }

    pub(crate) fn forget_answers(&self, id: &ContainerId) {
        self.state.lock().answered.remove(id);
    }

    /// Returns a note for users about a replica that runs normally, for example about data in volumes that are not
    /// mounted.
    pub(crate) fn note(&self, replica: ReplicaId) -> Option<String> {
        self.state.lock().sandboxes.get(&replica)?.note()
    }

    /// Returns the notes about the content of a replica's volumes, which can explain a failure.
    pub(crate) fn volume_notes(&self, replica: ReplicaId) -> Vec<String> {
        self.state
            .lock()
            .sandboxes
            .get(&replica)
            .and_then(|it| it.volume_notes.get().cloned())
            .unwrap_or_default()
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

/// Removes a directory with its contents, if it exists.
fn remove_dir(path: &std::path::Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Converts the id of an attempt to the runtime's type.
pub(crate) fn runtime_id(id: &ContainerId) -> Result<runtime::ContainerId, runtime::InvalidId> {
    id.to_string().parse()
}

//! Loads the state that earlier agents left on this host, before the event loop starts.
//!
//! [`load_node`] runs first and needs only the data directory. [`recover`] opens the rest, and takes an inventory of
//! the containers that already run. Neither starts, stops or removes a container.

use std::sync::Arc;

use agent_core::{ContainerStatus, Inventory, Record};
use model::{Directory, NodeId, NodeInfo, Subnet, Timestamp};

use crate::{
    config::Config,
    descriptor_limit,
    error::Error,
    host::{self, Host},
    session::ServerEndpoints,
    state::{
        boot::Boot,
        clock::{self, Clock},
        directory_file,
        identity::Identity,
        lease_file::LeaseFile,
        ledger::Ledger,
    },
};

/// The identity of this node, and the servers that it can connect to.
pub(crate) struct NodeSetup {
    pub(crate) identity: Identity,
    pub(crate) endpoints: ServerEndpoints,
    pub(crate) node: NodeInfo,
}

pub(crate) struct RecoveredState {
    pub(crate) host: Host,
    pub(crate) ledger: Ledger,
    pub(crate) directory: Directory,
    pub(crate) lease: LeaseFile,
    /// The end of the last lease that an earlier agent received since the host booted.
    pub(crate) leased_until: Option<Timestamp>,
    /// The ledger's records and the inventory of the host.
    ///
    /// `None` if containers run here but the ledger is missing. The agent does not touch them until a server sends the
    /// assignments, so that a lost ledger does not stop assigned replicas.
    pub(crate) replicas: Option<(Vec<Record>, Inventory)>,
}

/// Loads or creates the node's identity. `seed` becomes the node id if neither the identity file nor a certificate has
/// one.
pub(crate) fn load_node(config: &Config, seed: u64) -> Result<NodeSetup, Error> {
    host::make_dir(&config.data_dir)?;
    let endpoints = ServerEndpoints::open(config)?;
    let identity =
        Identity::open(config.identity_path(), || Ok::<_, Error>(endpoints.node().unwrap_or(NodeId(seed))))?;
    identity.check_certificate(endpoints.node())?;
    let node = host::node_info(config, identity.node(), config.subnet.or(identity.subnet()))?;
    Ok(NodeSetup { identity, endpoints, node })
}

/// Opens ledger, clock, network and lease, and lists the containers on this host.
pub(crate) fn recover(
    config: Arc<Config>,
    node: NodeId,
    subnet: Subnet,
    runtime: runtime::Runtime,
) -> Result<RecoveredState, Error> {
    descriptor_limit::raise();
    let (ledger, records) = Ledger::load(&config.ledger_path(), clock::wall())?;
    let latest = records.iter().flatten().map(Record::latest).max().filter(|at| *at > Timestamp(0));
    let path = config.clock_path();
    host::make_dir(&config.run_dir)?;
    // A boot empties the folder of the clock.
    let has_booted = !path.exists() && config.directory_path().exists();
    let clock = Clock::open(&path, latest).map_err(|source| Error::Clock { path, source })?;
    let mut host = Host::open(Arc::clone(&config), node, subnet, runtime, clock)?;
    if has_booted {
        host.boot = Some(Boot::read(&config.alive_path()));
        host.note_change("has booted".to_owned());
    }
    let path = config.lease_path();
    let (lease, leased_until) =
        LeaseFile::open(&path, clock).map_err(|source| Error::Lease { path, source })?;
    let directory = directory_file::read(&config.directory_path());
    let inventory = host.inspect(records.as_deref().unwrap_or_default())?;
    let runs = |state: &ContainerStatus| matches!(state, ContainerStatus::Running { .. });
    let replicas = match records {
        None if inventory.containers.iter().any(|(_, state)| runs(state)) => None,
        records => Some((records.unwrap_or_default(), inventory)),
    };
    Ok(RecoveredState { host, ledger, directory, lease, leased_until, replicas })
}

pub(crate) fn random() -> std::io::Result<u64> {
    Ok(getrandom::u64()?)
}

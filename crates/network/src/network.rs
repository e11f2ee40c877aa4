//! The network of one host: creates and removes sandboxes, publishes ports, and removes everything on teardown.

mod flows;
mod lost_hosts;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::File,
    net::{Ipv4Addr, Ipv6Addr},
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard},
};

use crate::{
    Config, Encryption, Overlay, Peer, Policies, Protocol, Published, Subnet, VirtualService, adopted,
    challenge::Challenger,
    config::Names,
    conntrack::{Scope, lost::Connection},
    enter::call_in_namespace,
    error::Error,
    firewall::{
        self, BaseConfig, BlockingChain, Firewall, OpenError,
        tunnel::{TunnelConfig, VxlanPeers},
    },
    forwarding, host,
    ip::IpVersion,
    ipv6_address,
    namespace::{self, is_pinned, unpin},
    netlink::{self, Socket},
    overlay::{self, EncryptedTunnel, LocalEnd, Tunnels},
    pin::{self, Pin},
    pool::{AttachedNamespace, NamespaceFactory, Pool},
    published, sockets,
};

/// The network of this host. It can be shared between threads.
pub struct Network {
    /// Operations that create kernel objects hold a read lock. Teardown takes the write lock, so it waits for them, and
    /// nothing is created afterwards.
    lifecycle: RwLock<Lifecycle>,
    config: Config,
    names: Names,
    factory: Arc<NamespaceFactory>,
    pool: Pool,
    sandboxes: Mutex<BTreeMap<String, LiveSandbox>>,
    balancer: Mutex<Balancer>,
    /// Earlier subnets that still have sandboxes.
    former: Vec<Subnet>,
    /// `None` without an overlay, or if the kernel cannot encrypt.
    encrypted_tunnel: Option<EncryptedTunnel>,
    /// The last [`Network::connect`]; `None` before the first one.
    connected: Mutex<Option<Connected>>,
    /// The reasons why peers are excluded, for people.
    excluded: Mutex<Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifecycle {
    Open,
    TornDown,
}

/// The input of [`Network::connect`].
#[derive(PartialEq)]
struct Connected {
    peers: Vec<Peer>,
    encryption: Option<Encryption>,
}

/// A running sandbox. The descriptor allows its pin to be restored.
struct LiveSandbox {
    pin: Pin,
    namespace: OwnedFd,
}

/// A network namespace that is connected to the bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    pub id: String,
    /// The path of the network namespace, for setns(2).
    pub netns: PathBuf,
    pub address: Ipv4Addr,
    /// The host's address on the bridge, which is the default gateway.
    pub gateway: Ipv4Addr,
}

/// How others reach a sandbox over IPv6.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ipv6 {
    pub address: Ipv6Addr,
    pub ports: BTreeSet<(Protocol, u16)>,
}

struct Balancer {
    firewall: Firewall,
    flows: Socket,
    /// Connections may exist that the policies refuse.
    has_new_rules: bool,
    /// Flows that may have to be deleted since the last publication.
    stale_scopes: BTreeSet<Scope>,
    /// The subnets of all backends that services ever had: our own, and those of all hosts that were ever connected.
    sandbox_subnets: BTreeSet<Subnet>,
    /// The dropped connections with lost hosts, by the subnets of these.
    dropped: BTreeMap<Subnet, Vec<Connection>>,
    challenger: Challenger,
}

impl Network {
    /// Creates the bridge and the static firewall rules, or takes over those of an earlier process. Its sandboxes and
    /// published ports keep working. Callers find them by [`Network::sandboxes`], and replace the ports with the first
    /// [`Network::publish`].
    ///
    /// All operations take effect in the network namespace of the calling thread. Only one process at a time may use a
    /// name.
    pub fn open(mut config: Config) -> Result<Network, Error> {
        let names = config.names()?;
        let mut socket = Socket::open(netlink::Protocol::Route)?;
        let encrypted_tunnel = match config.overlay {
            Some(_) => EncryptedTunnel::open()?,
            None => None,
        };
        if let (None, Some(overlay)) = (config.mtu, &config.overlay) {
            config.mtu = Some(overlay::mtu(&mut socket, overlay, encrypted_tunnel.as_ref())?);
        }
        overlay::adopt(&mut socket, &names)?;
        let pins = adopt(&config)?;
        let standing: Vec<Ipv4Addr> = pins.values().map(|held| held.pin.address).collect();
        host::refuse_overlap(&mut socket, &names, config.subnet)?;
        let former = host::former_subnets(&mut socket, &config, &names, &standing)?;
        if let Some(mtu) = config.mtu {
            adopted::apply_mtu(&mut socket, mtu, pins.values().map(|held| &held.pin), &config.state_dir)?;
        }
        let allowed_ports = pins.values().map(|held| (held.pin.port.clone(), held.pin.address)).collect();
        let tunnel_config = config.overlay.map(|overlay| TunnelConfig { overlay, peers: None });
        let base_config = BaseConfig {
            subnet: config.subnet,
            former: former.clone(),
            tunnel_config,
            new_sandboxes: config.new_sandboxes,
        };
        let firewall = Firewall::open(&names, forwarding::enable_versions(), base_config, allowed_ports)?;
        let versions = firewall.versions();
        let bridge = host::repair_bridge(&mut socket, &config, &names, versions, &former)?;
        let sandboxes = || pins.values().map(|held| (&held.pin, held.namespace.as_fd()));
        adopted::configure(versions, bridge, sandboxes())?;
        adopted::add_ipv6_neighbours(&mut socket, versions, bridge, &standing)?;
        let flows = Socket::open(netlink::Protocol::Netfilter)?;
        let sandbox_subnets = former.iter().copied().chain([config.subnet]).collect();
        let balancer = Mutex::new(Balancer {
            firewall,
            flows,
            has_new_rules: false,
            stale_scopes: BTreeSet::new(),
            sandbox_subnets,
            dropped: BTreeMap::new(),
            challenger: Challenger::open(versions),
        });
        let factory = Arc::new(NamespaceFactory::new(socket, names.clone(), bridge, versions, config.mtu));
        Ok(Network {
            lifecycle: RwLock::new(Lifecycle::Open),
            pool: Pool::start(factory.clone(), config.pool_size)?,
            config,
            names,
            factory,
            sandboxes: Mutex::new(pins),
            balancer,
            former,
            encrypted_tunnel,
            connected: Mutex::new(None),
            excluded: Mutex::new(Vec::new()),
        })
    }

    /// Whether the kernel can encrypt the packets to other hosts.
    pub fn can_encrypt(&self) -> bool {
        self.encrypted_tunnel.is_some()
    }

    /// Connects the sandboxes of this host with those of exactly these peers, by address. With `encryption`, packets to
    /// peers that have a key are encrypted, and other packets from them are dropped.
    ///
    /// Connections that an earlier process made are kept until the first call. A peer whose subnet is already in use is
    /// excluded and logged. Tunnels without peers are deleted.
    pub fn connect(&self, peers: &[Peer], encryption: Option<&Encryption>) -> Result<(), Error> {
        let _open = self.require_open()?;
        if self.config.overlay.is_none() && !peers.is_empty() {
            return Err(Error::NoOverlay);
        }
        let mut known = self.connected();
        let wanted = Connected { peers: peers.to_vec(), encryption: encryption.cloned() };
        let is_news = known.as_ref() != Some(&wanted);
        let excluded = self.update_tunnels(&wanted)?;
        for error in excluded.iter().filter(|_| is_news) {
            tracing::error!(%error, "a host of the overlay is excluded");
        }
        *known = Some(wanted);
        Ok(())
    }

    /// Updates the tunnels and their firewall rules, and returns the reasons why peers are excluded.
    fn update_tunnels(&self, wanted: &Connected) -> Result<Vec<Error>, Error> {
        let Some(overlay) = &self.config.overlay else { return Ok(Vec::new()) };
        let own = self.config.subnet;
        let (usable, excluded) =
            overlay::usable(&mut self.factory.host(), &self.names, (own, overlay), &wanted.peers)?;
        let encryption = self.encrypted_tunnel.as_ref().zip(wanted.encryption.as_ref());
        let tunnels = Tunnels::to(&usable, encryption.is_some());
        {
            let mut balancer = self.balancer();
            balancer.sandbox_subnets.extend(usable.iter().map(|peer| peer.subnet));
            let addresses = tunnels.plain.iter().map(|peer| peer.address).collect();
            let are_moved = tunnels.vxlan_port() != Overlay::PORT;
            balancer.firewall.set_peers(VxlanPeers { addresses, are_moved })?;
        }
        *self.excluded() = excluded.iter().map(ToString::to_string).collect();
        let versions = self.factory.versions();
        let end = LocalEnd { names: &self.names, own, versions, overlay, mtu: self.config.mtu };
        overlay::connect(&mut self.factory.host(), encryption, end, &tunnels)?;
        Ok(excluded)
    }

    /// Creates a sandbox: `lo` and `eth0` up, the address, and a default route through the bridge. Returns the existing
    /// sandbox if there is one with this id and address.
    pub fn create_sandbox(&self, id: &str, address: Ipv4Addr) -> Result<Sandbox, Error> {
        let _open = self.require_open()?;
        if !pin::is_valid_id(id) {
            return Err(Error::Id(id.to_string()));
        }
        if let Some(existing) = self.existing(id, address)? {
            return Ok(self.sandbox(&existing));
        }
        if !self.config.subnet.is_usable(address) {
            return Err(Error::Address { address, subnet: self.config.subnet });
        }
        let connected = match self.pool.take() {
            Some(ready) => ready,
            None => self.factory.make()?,
        };
        let sandbox = self.finish_sandbox(connected, id, address);
        self.pool.refill();
        sandbox
    }

    /// Gives a connected namespace its address, its route and its name.
    fn finish_sandbox(
        &self,
        mut connected: AttachedNamespace,
        id: &str,
        address: Ipv4Addr,
    ) -> Result<Sandbox, Error> {
        let pin = Pin { id: id.to_string(), address, port: connected.port.clone() };
        self.balancer().firewall.allow_port(&pin.port, address)?;
        self.factory.assign_address(&mut connected, address, self.config.subnet)?;
        connected.namespace.pin(&pin.path(&self.config.state_dir))?;
        let sandbox = self.sandbox(&pin);
        let namespace = connected.namespace.into_fd();
        self.pins().insert(pin.id.clone(), LiveSandbox { pin, namespace });
        Ok(sandbox)
    }

    /// Whether the sandboxes of this host have IPv6 addresses.
    pub fn has_ipv6(&self) -> bool {
        self.factory.versions().contains(&IpVersion::V6)
    }

    /// Returns the IPv6 address of a sandbox, and the ports at which its programs accept IPv6 connections. `None` for a
    /// missing sandbox, and on a host without IPv6.
    pub fn ipv6(&self, id: &str) -> Result<Option<Ipv6>, Error> {
        if !self.has_ipv6() {
            return Ok(None);
        }
        let Some(pin) = self.pins().get(id).map(|held| held.pin.clone()) else { return Ok(None) };
        let ports = call_in_namespace(&pin.path(&self.config.state_dir), sockets::ipv6_ports);
        Ok(Some(Ipv6 { address: ipv6_address(pin.address), ports: ports.map_err(Error::Visit)?? }))
    }

    /// Returns the ids and addresses of all sandboxes, including those of earlier processes.
    pub fn sandboxes(&self) -> Result<Vec<(String, Ipv4Addr)>, Error> {
        Ok(self.pins().values().map(|held| (held.pin.id.clone(), held.pin.address)).collect())
    }

    /// Removes a sandbox; succeeds if there is none. Its namespace and link disappear some milliseconds after its last
    /// process.
    pub fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        let Some(held) = self.pins().remove(id) else { return Ok(()) };
        let path = held.pin.path(&self.config.state_dir);
        if let Err(source) = unpin(&path) {
            self.pins().insert(held.pin.id.clone(), held);
            return Err(Error::StateDir { path, source });
        }
        let pin = held.pin;
        Ok(self.balancer().firewall.revoke_port(&pin.port, pin.address)?)
    }

    /// Enforces exactly these policies, in one transaction. Connections that they refuse end with their next packet.
    ///
    /// The policies of an earlier process stay in force until the first call. Before the next [`Network::publish`], so
    /// that no port leads to a sandbox before its policy exists.
    pub fn restrict(&self, policies: &Policies) -> Result<(), Error> {
        let _open = self.require_open()?;
        let mut balancer = self.balancer();
        balancer.has_new_rules |= balancer.firewall.restrict(policies)?;
        if balancer.has_new_rules {
            self.delete_refused_flows(&mut balancer, policies)?;
            balancer.has_new_rules = false;
        }
        Ok(())
    }

    /// Publishes exactly these services, in one transaction: ports to the outside, to the host (also at 127.0.0.1) and
    /// to sandboxes, and virtual addresses to the sandboxes of this host.
    ///
    /// [`crate::Affinity`] decides how new connections are distributed. A backend that is removed keeps its TCP
    /// connections and gets no new ones; UDP flows move to another backend. Publishing the same services again costs
    /// microseconds, and repairs rules that other programs changed.
    pub fn publish(&self, published: &[Published], virtual_services: &[VirtualService]) -> Result<(), Error> {
        let _open = self.require_open()?;
        let services = published::services(published, virtual_services)?;
        let mut balancer = self.balancer();
        let publication = balancer.firewall.publish(services.clone())?;
        balancer.stale_scopes.extend(flows::affected_flows(publication));
        if !balancer.stale_scopes.is_empty() {
            self.delete_stale_flows(&mut balancer, &services)?;
        }
        Ok(())
    }

    /// Restores objects that other programs removed: the bridge, its addresses and ports, kernel settings, the pins of
    /// sandboxes, and routes to other hosts. Costs a few milliseconds if nothing is missing. [`Network::publish`]
    /// restores the firewall rules. After [`Error::Ipv6Disabled`], the network has to be opened again.
    pub fn repair(&self) -> Result<(), Error> {
        let _open = self.require_open()?;
        if self.has_ipv6() && forwarding::is_ipv6_disabled() {
            return Err(Error::Ipv6Disabled);
        }
        let pins = self.pins();
        for held in pins.values() {
            let path = held.pin.path(&self.config.state_dir);
            if !is_pinned(&path) {
                tracing::warn!(sandbox = held.pin.id, "the pin of a sandbox was missing and is restored");
                std::fs::create_dir_all(&self.config.state_dir)
                    .map_err(|source| Error::StateDir { path: self.config.state_dir.clone(), source })?;
                namespace::pin(&held.namespace, &path)?;
            }
        }
        let ports: Vec<_> = pins.values().map(|held| (held.pin.port.clone(), held.pin.address)).collect();
        drop(pins);
        if self.factory.repair_bridge(&self.config, &self.former)? {
            tracing::warn!(bridge = self.names.bridge, "the bridge was missing and is restored");
            // Pooled sandboxes are connected to the old bridge.
            self.pool.discard();
            for (port, address) in ports {
                self.factory.reattach_port(&port, address)?;
            }
            self.pool.refill();
        }
        match &*self.connected() {
            Some(connected) => self.update_tunnels(connected).map(drop),
            None => Ok(()),
        }
    }

    /// Returns the chains of other firewalls that drop forwarded packets of sandboxes, or packets of other hosts for
    /// the overlay.
    pub fn blocking_chains(&self) -> Result<Vec<BlockingChain>, Error> {
        let _open = self.require_open()?;
        let mut socket = Socket::open(netlink::Protocol::Netfilter)?;
        Ok(firewall::blocking(
            &mut socket,
            &self.config.name,
            self.factory.versions(),
            self.config.overlay.is_some(),
        )?)
    }

    /// Makes such a chain accept the packets, by the commands of [`BlockingChain::remedy`].
    pub fn open_chain(&self, chain: &BlockingChain) -> Result<(), OpenError> {
        match self.require_open() {
            Ok(_open) => chain.open(&self.config.name),
            // The network was torn down and has no packets.
            Err(_) => Ok(()),
        }
    }

    /// Reverts [`Network::open_chain`] for all chains, and prevents further calls.
    pub fn close_chains(&self) -> Result<(), Error> {
        let mut lifecycle = self.lifecycle.write().unwrap_or_else(PoisonError::into_inner);
        *lifecycle = Lifecycle::TornDown;
        Ok(self.balancer().firewall.remove_foreign_rules()?)
    }

    /// Returns the number of sandboxes in the pool for [`Network::create_sandbox`].
    pub fn pooled(&self) -> usize {
        self.pool.ready()
    }

    /// Removes all objects with this network's name, including those that a crash left behind: sandboxes (even those in
    /// use), links, the bridge and firewall tables. Kernel settings are kept, because other programs may rely on them.
    ///
    /// Waits until running operations of other threads are finished, and refuses new ones.
    pub fn teardown(&self) -> Result<(), Error> {
        let mut lifecycle = self.lifecycle.write().unwrap_or_else(PoisonError::into_inner);
        *lifecycle = Lifecycle::TornDown;
        self.pool.stop();
        let failed = |source| Error::StateDir { path: self.config.state_dir.clone(), source };
        let known = std::mem::take(&mut *self.pins());
        let known = known.values().map(|held| &held.pin);
        for pin in known.chain(&pin::files(&self.config.state_dir).unwrap_or_default()) {
            unpin(&pin.path(&self.config.state_dir)).map_err(failed)?;
        }
        host::remove_links(&mut self.factory.host(), &self.names)?;
        match overlay::remove(&mut self.factory.host(), &self.names) {
            // Another program owns the link of this name.
            Ok(()) | Err(Error::NameTaken { .. }) => {}
            Err(error) => return Err(error),
        }
        *self.connected() = None;
        self.balancer().firewall.remove()?;
        // The directory is kept if it contains other files.
        if let Err(error) = std::fs::remove_dir(&self.config.state_dir) {
            tracing::debug!(%error, "the directory of sandboxes is not empty and is kept");
        }
        Ok(())
    }

    /// Returns a guard that delays teardown, or an error after it.
    fn require_open(&self) -> Result<RwLockReadGuard<'_, Lifecycle>, Error> {
        let lifecycle = self.lifecycle.read().unwrap_or_else(PoisonError::into_inner);
        match *lifecycle {
            Lifecycle::Open => Ok(lifecycle),
            Lifecycle::TornDown => Err(Error::TornDown),
        }
    }

    fn existing(&self, id: &str, address: Ipv4Addr) -> Result<Option<Pin>, Error> {
        let pins = self.pins();
        match pins.get(id) {
            Some(held) if held.pin.address == address => return Ok(Some(held.pin.clone())),
            Some(held) => {
                return Err(Error::Exists { id: id.to_string(), has: held.pin.address, wanted: address });
            }
            None => {}
        }
        match pins.values().map(|held| &held.pin).find(|pin| pin.address == address) {
            Some(pin) => Err(Error::AddressTaken { address, holder: pin.id.clone(), id: id.to_string() }),
            None => Ok(None),
        }
    }

    fn sandbox(&self, pin: &Pin) -> Sandbox {
        Sandbox {
            id: pin.id.clone(),
            netns: pin.path(&self.config.state_dir),
            address: pin.address,
            gateway: self.subnet_of(pin.address).gateway(),
        }
    }

    /// Returns the subnet that contains the address of a sandbox.
    fn subnet_of(&self, address: Ipv4Addr) -> Subnet {
        let former = self.former.iter().copied().find(|subnet| subnet.contains(address));
        former.filter(|_| !self.config.subnet.contains(address)).unwrap_or(self.config.subnet)
    }

    fn pins(&self) -> MutexGuard<'_, BTreeMap<String, LiveSandbox>> {
        self.sandboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the reasons why hosts of the overlay are excluded, for people.
    pub fn unreachable_peers(&self) -> Vec<String> {
        self.excluded().clone()
    }

    /// Returns the configured packet size of sandboxes in bytes; `None` if the kernel's default applies.
    pub fn mtu(&self) -> Option<u32> {
        self.config.mtu
    }

    fn excluded(&self) -> MutexGuard<'_, Vec<String>> {
        self.excluded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connected(&self) -> MutexGuard<'_, Option<Connected>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn adopt(config: &Config) -> Result<BTreeMap<String, LiveSandbox>, Error> {
    let failed = |source| Error::StateDir { path: config.state_dir.clone(), source };
    std::fs::create_dir_all(&config.state_dir).map_err(failed)?;
    let pins = pin::adopt(&config.state_dir).map_err(failed)?;
    let standing = |pin: Pin| {
        let namespace = File::open(pin.path(&config.state_dir)).map_err(failed)?.into();
        Ok((pin.id.clone(), LiveSandbox { pin, namespace }))
    };
    pins.into_iter().map(standing).collect()
}

impl fmt::Debug for Network {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Network").field("config", &self.config).finish_non_exhaustive()
    }
}

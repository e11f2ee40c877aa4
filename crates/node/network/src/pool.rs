//! Network namespaces that are connected to the bridge, and a pool of them for new sandboxes.
//!
//! Creating a namespace costs half a millisecond and connecting it by a veth pair as much again, mostly inside the
//! kernel. Neither step depends on the sandbox, so both can happen in advance. The address, the route and the name of
//! the sandbox are set last, and are cheap. The pool is filled again after a burst of starts, not during it.

use std::{
    net::Ipv4Addr,
    os::fd::AsFd,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

use crate::{
    Config, LOOPBACK_RESOLVER, Subnet,
    config::Names,
    error::Error,
    host::{self, Bridge},
    ip::IpVersion,
    namespace::Namespace,
    netlink::{
        Socket,
        link::{self, VethPair},
        message::Batch,
        neighbour::{self, Entry, Kind},
        route,
    },
};

/// The time without a new sandbox after which the pool is filled. Until then, the containers that use the sandboxes need
/// the processors.
const REFILL_DELAY: Duration = Duration::from_millis(100);

/// A namespace that is connected to the bridge and has no address yet.
pub(crate) struct AttachedNamespace {
    pub(crate) namespace: Namespace,
    /// The name of the veth's end on the host, which is a port of the bridge.
    pub(crate) port: String,
    index: u32,
}

/// Creates namespaces and connects them to the bridge.
pub(crate) struct NamespaceFactory {
    host: Mutex<Socket>,
    names: Names,
    /// Changes when the bridge is recreated.
    bridge: Mutex<Bridge>,
    /// The versions of IP that sandboxes have.
    versions: &'static [IpVersion],
    mtu: Option<u32>,
}

impl NamespaceFactory {
    pub(crate) fn new(
        host: Socket,
        names: Names,
        bridge: Bridge,
        versions: &'static [IpVersion],
        mtu: Option<u32>,
    ) -> NamespaceFactory {
        NamespaceFactory { host: Mutex::new(host), names, bridge: Mutex::new(bridge), versions, mtu }
    }

    pub(crate) fn versions(&self) -> &'static [IpVersion] {
        self.versions
    }

    pub(crate) fn bridge(&self) -> parking_lot::MutexGuard<'_, Bridge> {
        self.bridge.lock()
    }

    /// Repairs the bridge. Returns whether it was recreated, in which case it has no ports.
    pub(crate) fn repair_bridge(&self, config: &Config, former: &[Subnet]) -> Result<bool, Error> {
        let found = host::repair_bridge(&mut self.host(), config, &self.names, self.versions, former)?;
        Ok(std::mem::replace(&mut *self.bridge(), found) != found)
    }

    /// Attaches a port to the present bridge, and brings it up. A port that is missing was deleted with its sandbox.
    pub(crate) fn reattach_port(&self, port: &str, address: Ipv4Addr) -> Result<(), Error> {
        let mut host = self.host();
        let Ok(Some(index)) = link::await_carrier(&mut host, port) else { return Ok(()) };
        let mut batch = Batch::new();
        link::set_bridge(&mut batch, port, self.bridge().index, self.mtu);
        self.add_neighbour(&mut batch, index, address);
        Ok(host.execute(&mut batch)?)
    }

    /// Tells the bridge where a sandbox is, and the host its Ethernet address.
    fn add_neighbour(&self, batch: &mut Batch, port: u32, address: Ipv4Addr) {
        let entry = Entry { address, ethernet: link::ethernet_address(address), port: None };
        link::add_static_fdb_entry(batch, port, entry.ethernet);
        add_ipv6_neighbours(batch, self.versions, self.bridge().index, [entry].into_iter());
    }

    /// The netlink socket in the host's namespace.
    pub(crate) fn host(&self) -> parking_lot::MutexGuard<'_, Socket> {
        self.host.lock()
    }

    pub(crate) fn make(&self) -> Result<AttachedNamespace, Error> {
        let mut namespace = Namespace::create()?;
        let port = port_name()?;
        let mut outside = Batch::new();
        let veth = VethPair {
            port: &port,
            bridge: self.bridge().index,
            group: self.names.group,
            mtu: self.mtu,
            sandbox: namespace.as_fd(),
        };
        link::add_veth_pair(&mut outside, &veth);
        self.host().execute(&mut outside)?;
        let mut inside = Batch::new();
        link::bring_up(&mut inside, link::LOOPBACK);
        link::disable_ipv6_link_local(&mut inside, link::SANDBOX_LINK, self.mtu);
        link::bring_up(&mut inside, link::SANDBOX_LINK);
        namespace.inside.execute(&mut inside)?;
        link::await_carrier(&mut namespace.inside, link::SANDBOX_LINK_NAME)?;
        let index = link::await_carrier(&mut self.host(), &port)?;
        // The bridge itself gets a carrier when its first port comes up.
        link::await_carrier(&mut self.host(), &self.names.bridge)?;
        let index = index.ok_or_else(|| Error::LinkLost { name: port.clone() })?;
        Ok(AttachedNamespace { namespace, port, index })
    }

    /// Gives a connected namespace its address and its routes.
    pub(crate) fn assign_address(
        &self,
        connected: &mut AttachedNamespace,
        address: Ipv4Addr,
        subnet: Subnet,
    ) -> Result<(), Error> {
        let mut outside = Batch::new();
        self.add_neighbour(&mut outside, connected.index, address);
        self.host().execute(&mut outside)?;
        let mut inside = Batch::new();
        link::set_ethernet_address(&mut inside, link::SANDBOX_LINK, link::ethernet_address(address));
        configure(&mut inside, self.versions, *self.bridge(), address, subnet);
        Ok(connected.namespace.inside.execute(&mut inside)?)
    }
}

/// Gives the link of a sandbox its addresses and routes; keeps those that exist.
pub(crate) fn configure(
    inside: &mut Batch,
    versions: &[IpVersion],
    bridge: Bridge,
    address: Ipv4Addr,
    subnet: Subnet,
) {
    let gateway = Entry { address: subnet.gateway(), ethernet: bridge.ethernet, port: None };
    add_ipv6_neighbours(inside, versions, link::SANDBOX_LINK, [gateway].into_iter());
    for version in versions.iter().copied() {
        let own = match version {
            IpVersion::V4 => subnet,
            // The kernel would add a direct route to a larger subnet, and prefer it to the one through the gateway.
            IpVersion::V6 => Subnet::of_one(address),
        };
        route::add_address(inside, version, link::SANDBOX_LINK, address, own);
        route::route_through_gateway(inside, version, link::SANDBOX_LINK, subnet, address);
        route::add_default_route(inside, version, link::SANDBOX_LINK, subnet.gateway());
    }
    link::accept_loopback_sources(inside, link::SANDBOX_LINK);
    route::divert_loopback_address(
        inside,
        link::SANDBOX_LINK,
        (LOOPBACK_RESOLVER, subnet.gateway()),
        address,
    );
}

/// Adds static neighbours to a link, if there is IPv6. The firewall drops the messages by which the kernel would find
/// them.
pub(crate) fn add_ipv6_neighbours(
    batch: &mut Batch,
    versions: &[IpVersion],
    link: u32,
    neighbours: impl Iterator<Item = Entry>,
) {
    if versions.contains(&IpVersion::V6) {
        neighbours.for_each(|entry| neighbour::put(batch, Kind::Neighbour(IpVersion::V6), link, entry));
    }
}

/// Returns a random name for a port. Names are not reused, because the kernel removes links some time after their
/// namespace.
fn port_name() -> Result<String, Error> {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let mut random = [0u8; 13];
    getrandom::fill(&mut random).map_err(|error| Error::Random(error.into()))?;
    let digits = random.iter().map(|byte| char::from(DIGITS[usize::from(byte % 32)]));
    Ok("wh".chars().chain(digits).collect())
}

/// A pool that keeps a number of connected namespaces ready. They end with this process.
pub(crate) struct Pool {
    shared: Arc<PoolShared>,
    filler: Mutex<Option<JoinHandle<()>>>,
}

struct PoolShared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    ready: Vec<AttachedNamespace>,
    wanted: usize,
    /// The earliest time to create a namespace. `None` from a failed attempt until the next [`Pool::refill`].
    fill_at: Option<Instant>,
}

impl PoolShared {
    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits until a namespace is to be created. Returns `false` if the pool was stopped.
    fn await_need(&self) -> bool {
        let mut state = self.state();
        while state.wanted > 0 {
            let fill_at = state.fill_at.filter(|_| state.ready.len() < state.wanted);
            match fill_at.map(|at| at.saturating_duration_since(Instant::now())) {
                Some(Duration::ZERO) => return true,
                Some(left) => {
                    self.changed.wait_for(&mut state, left);
                }
                None => self.changed.wait(&mut state),
            }
        }
        false
    }
}

impl Pool {
    pub(crate) fn start(factory: Arc<NamespaceFactory>, wanted: usize) -> Result<Pool, Error> {
        let shared = Arc::new(PoolShared {
            state: Mutex::new(State { ready: Vec::new(), wanted, fill_at: Some(Instant::now()) }),
            changed: Condvar::new(),
        });
        let filler = match wanted {
            0 => None,
            _ => {
                let shared = shared.clone();
                let thread = thread::Builder::new().name("wharf-pool".to_string());
                Some(thread.spawn(move || fill(&factory, &shared)).map_err(Error::Thread)?)
            }
        };
        Ok(Pool { shared, filler: Mutex::new(filler) })
    }

    /// Takes a namespace from the pool; `None` if it is empty.
    pub(crate) fn take(&self) -> Option<AttachedNamespace> {
        self.shared.state().ready.pop()
    }

    /// Fills the pool up again, once this has not been called for [`REFILL_DELAY`].
    pub(crate) fn refill(&self) {
        self.shared.state().fill_at = Some(Instant::now() + REFILL_DELAY);
        self.shared.changed.notify_all();
    }

    /// Discards the namespaces in the pool; [`Pool::refill`] creates new ones.
    pub(crate) fn discard(&self) {
        self.shared.state().ready.clear();
    }

    pub(crate) fn ready(&self) -> usize {
        self.shared.state().ready.len()
    }

    /// Stops filling the pool and discards its namespaces.
    pub(crate) fn stop(&self) {
        {
            let mut state = self.shared.state();
            state.wanted = 0;
            self.shared.changed.notify_all();
        }
        let filler = self.filler.lock().take();
        if filler.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that fills the pool of sandboxes has panicked");
        }
        self.shared.state().ready.clear();
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.stop();
    }
}

fn fill(factory: &NamespaceFactory, shared: &PoolShared) {
    while shared.await_need() {
        let made = factory.make();
        let mut state = shared.state();
        match made {
            Ok(connected) => state.ready.push(connected),
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "no sandbox could be created for the pool"
                );
                state.fill_at = None;
            }
        }
    }
}

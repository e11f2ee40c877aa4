//! Connects replicas with `hostNetwork` to the other replicas.
//!
//! Such a replica still has a sandbox with an address. No container is in it: it forwards the declared ports to the
//! host, and the DNS queries of the containers to the resolver. So names, routes and rules about callers treat the
//! replica like any other. In the other direction, the host has routes to the virtual addresses of all services. They
//! serve every program of the host, so they exist only as long as such a replica does.

use std::{borrow::Cow, collections::BTreeSet, fs, net::Ipv4Addr, path::PathBuf, sync::Arc};

use error_chain::chain;
use model::{Assignment, ReplicaId};

use crate::host::{Host, error::Failure, make_dir};

/// The routes of the host to virtual addresses.
#[derive(Debug, Default)]
pub(super) struct ServiceRoutes {
    /// The addresses of the current services. `None` until the first publication.
    listed: Option<BTreeSet<Ipv4Addr>>,
    /// The addresses that have a route. `None` if that is unknown.
    routed: Option<BTreeSet<Ipv4Addr>>,
}

impl Host {
    /// Lets callers reach the declared ports of a replica with `hostNetwork` at the address of its sandbox, and lets
    /// the replica reach all services.
    pub(in crate::host) fn connect_host_network(
        &self,
        sandbox: &network::Sandbox,
        assignment: &Assignment,
    ) -> Result<(), Failure> {
        let ports = assignment.template.ports.iter();
        let ports = ports.flat_map(|port| port.numbers().map(|number| (port.protocol, number)));
        self.network.forward_to_host(sandbox, &ports.collect())?;
        make_dir(&self.host_network_marks().join(assignment.replica.to_string()))?;
        Ok(self.change_routes(|routes| routes.routed = None)?)
    }

    /// Removes the routes if this was the last replica with `hostNetwork`.
    pub(in crate::host) fn disconnect_host_network(&self, replica: ReplicaId) {
        if fs::remove_dir(self.host_network_marks().join(replica.to_string())).is_ok() {
            warn_of(self.change_routes(|_| {}));
        }
    }

    /// Notes the virtual addresses of all services. After an error, the next call tries again.
    pub(super) fn route_to_services(&self, addresses: BTreeSet<Ipv4Addr>) {
        warn_of(self.change_routes(|routes| routes.listed = Some(addresses)));
    }

    fn change_routes(&self, change: impl FnOnce(&mut ServiceRoutes)) -> Result<(), network::Error> {
        let mut routes = self.networking.service_routes.lock();
        change(&mut routes);
        let is_needed = fs::read_dir(self.host_network_marks()).is_ok_and(|mut marks| marks.next().is_some());
        let wanted = if is_needed { routes.listed.clone() } else { Some(BTreeSet::new()) };
        if let Some(wanted) = wanted.filter(|wanted| routes.routed.as_ref() != Some(wanted)) {
            routes.routed = None;
            self.network.route_virtual_addresses(&wanted)?;
            routes.routed = Some(wanted);
        }
        Ok(())
    }

    /// Returns the directory with an entry for each replica with `hostNetwork`. By it, a restarted agent keeps the
    /// routes before it has adopted the replicas.
    fn host_network_marks(&self) -> PathBuf {
        self.config.run_dir.join("host-network")
    }

    /// Returns the addresses at which probes look for the program of a replica with this address.
    pub(crate) fn probed_addresses(&self, replica: ReplicaId, address: Ipv4Addr) -> Vec<Ipv4Addr> {
        match self.sandbox(replica).is_some_and(|sandbox| sandbox.template.host_network) {
            true => vec![Ipv4Addr::LOCALHOST, self.networking.address()],
            false => vec![address],
        }
    }
}

fn warn_of(changed: Result<(), network::Error>) {
    if let Err(error) = changed {
        tracing::warn!(error = chain(&error), "cannot change the routes of replicas with hostNetwork");
    }
}

/// Returns the assignment with the name of the host as the default of a replica with `hostNetwork`, as under Docker.
pub(in crate::host) fn with_host_name(assignment: &Assignment) -> Cow<'_, Assignment> {
    if !assignment.template.host_network || assignment.template.hostname.is_some() {
        return Cow::Borrowed(assignment);
    }
    let mut named = assignment.clone();
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Arc::make_mut(&mut named.template).hostname = Some(name);
    Cow::Owned(named)
}

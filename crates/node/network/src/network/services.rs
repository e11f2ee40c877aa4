//! Publishes services and enforces policies, and deletes the flows that contradict them.

use std::{collections::BTreeMap, net::Ipv4Addr};

use super::{Balancer, Network};
use crate::{
    Policies, Protocol, Published, VirtualService,
    conntrack::{self, Scope},
    error::Error,
    firewall::{Publication, services::Service},
    netlink::route,
    published,
};

impl Network {
    /// Enforces exactly these policies, in one transaction. Connections that they refuse end with their next packet.
    ///
    /// The policies of an earlier process stay in force until the first call. Before the next [`Network::publish`], so
    /// that no port leads to a sandbox before its policy exists.
    pub fn restrict(&self, policies: &Policies) -> Result<(), Error> {
        let _open = self.require_open()?;
        let mut balancer = self.balancer.lock();
        balancer.has_new_rules |= self.firewall.lock().restrict(policies)?;
        if balancer.has_new_rules {
            let (versions, host) = (self.factory.versions(), route::all_addresses(&mut self.factory.host())?);
            // The next packet of each connection is then checked like a first one.
            let deleted = conntrack::delete_refused(&mut balancer.flows, versions, policies, &host)?;
            tracing::debug!(deleted, "connections that policies refuse were ended");
            balancer.has_new_rules = false;
        }
        Ok(())
    }

    /// Makes connections from exactly these addresses appear to the sandboxes of this host as coming from a virtual
    /// address. Policies still apply to the real address. The sources of an earlier process stay until the first call.
    pub fn translate_sources(&self, sources: BTreeMap<Ipv4Addr, Ipv4Addr>) -> Result<(), Error> {
        let _open = self.require_open()?;
        let mut balancer = self.balancer.lock();
        let Balancer { flows, reduced_sources, .. } = &mut *balancer;
        reduced_sources.extend(self.firewall.lock().translate_sources(&sources)?);
        if !reduced_sources.is_empty() {
            conntrack::delete_former_callers(flows, self.factory.versions(), reduced_sources, &sources)?;
            reduced_sources.clear();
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
        let mut balancer = self.balancer.lock();
        let publication = self.firewall.lock().publish(services.clone())?;
        balancer.stale_scopes.extend(affected_flows(publication));
        if !balancer.stale_scopes.is_empty() {
            let (versions, host) = (self.factory.versions(), route::all_addresses(&mut self.factory.host())?);
            let Balancer { flows, stale_scopes, sandbox_subnets, .. } = &mut *balancer;
            let deleted =
                conntrack::delete_stale(flows, versions, stale_scopes, &services, sandbox_subnets, &host)?;
            stale_scopes.clear();
            tracing::debug!(deleted, "outdated flows were deleted");
        }
        Ok(())
    }
}

/// Returns the flows that a publication may have made outdated: UDP flows of services that lost a backend, and all
/// flows of services that had none. Each listing takes milliseconds, and a busy port has a hundred thousand TCP flows,
/// so listing more at each change would delay a rollout.
fn affected_flows(publication: Publication) -> Vec<Scope> {
    let of = |protocol, services: &[Service]| -> Vec<Scope> {
        services.iter().filter_map(|service| Scope::of(*service, protocol)).collect()
    };
    match publication {
        Publication::Nothing => Vec::new(),
        Publication::Changed { reduced, opened } => {
            [of(Protocol::Udp, &reduced), of(Protocol::Udp, &opened), of(Protocol::Tcp, &opened)].concat()
        }
        Publication::Rewritten { opened } => {
            [vec![Scope::all(Protocol::Udp)], of(Protocol::Tcp, &opened)].concat()
        }
    }
}

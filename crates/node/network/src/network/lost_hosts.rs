//! Ends the TCP connections between this host and hosts that are lost or return.
//!
//! 1. [`lost::find`] returns the connections whose sandboxes are on a lost host.
//! 2. The firewall gets their ends on this host ([`crate::firewall::lost_connections`]).
//! 3. conntrack forgets the connections. The next packet of each end is thus new, and the firewall answers it with a
//!    reset.
//! 4. A [`crate::challenge`] makes ends that only wait send such a packet.
//!
//! Packets can be lost, so callers repeat this. When the host answers again, steps 2 and 4 are repeated for both ends.
//! A host that was only paused still has its own. If this host was the one without a network, clients that reached the
//! other one through a published port of this host have not received the first reset.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use super::Network;
use crate::{
    Subnet,
    conntrack::lost::{self, Abandon, ConnectionEnd},
    error::Error,
};

impl Network {
    /// Drops connections with lost hosts, which are identified by the subnets of their sandboxes. Clients that connect
    /// again are translated to another sandbox. Returns the number of connections that were dropped by this call. Each
    /// further call resets the connections of earlier ones again.
    pub fn abandon(&self, hosts: &BTreeMap<Subnet, Abandon>) -> Result<usize, Error> {
        let mut balancer = self.balancer.lock();
        let found = lost::find(&mut balancer.flows, self.factory.versions(), hosts)?;
        for lost in &found {
            balancer.dropped.entry(lost.host).or_default().extend(lost.connection);
        }
        let all = hosts.iter().filter(|(_, which)| **which == Abandon::All);
        let dropped = all.filter_map(|(host, _)| balancer.dropped.get(host)).flatten();
        let ends: Vec<ConnectionEnd> = dropped.map(|connection| connection.remaining).collect();
        // Without the resets, new connections still go elsewhere. So this must not prevent step 3.
        if let Err(error) = self.firewall.lock().reset(&ends) {
            tracing::warn!(%error, "cannot reset the connections with an unreachable host");
        }
        let deleted = lost::delete_all(&mut balancer.flows, &found);
        balancer.challenger.send(&ends);
        deleted?;
        Ok(found.len())
    }

    /// Resets both ends of the dropped connections with hosts that answer again. Returns the number of connections.
    pub fn reset_returned(&self, hosts: &BTreeSet<Subnet>) -> Result<usize, Error> {
        let balancer = self.balancer.lock();
        let dropped = hosts.iter().filter_map(|host| balancer.dropped.get(host)).flatten();
        let ends: Vec<_> = dropped.flat_map(|connection| [connection.lost, connection.remaining]).collect();
        self.firewall.lock().reset(&ends)?;
        balancer.challenger.send(&ends);
        Ok(ends.len() / 2)
    }

    /// Resets both ends of the connections that published ports and virtual addresses have sent to these backends, in the
    /// same steps. Connections to their own addresses stay. Returns the number of connections.
    pub fn reset_balanced(&self, backends: &BTreeSet<Ipv4Addr>) -> Result<usize, Error> {
        let mut balancer = self.balancer.lock();
        let found = lost::find_balanced(&mut balancer.flows, self.factory.versions(), backends)?;
        let established = found.iter().filter_map(|lost| lost.connection);
        let ends: Vec<_> =
            established.flat_map(|connection| [connection.remaining, connection.lost]).collect();
        if !ends.is_empty() {
            self.firewall.lock().reset(&ends)?;
        }
        let deleted = lost::delete_all(&mut balancer.flows, &found);
        balancer.challenger.send(&ends);
        deleted?;
        Ok(ends.len() / 2)
    }

    /// Forgets the dropped connections with these hosts.
    pub fn forget_dropped(&self, hosts: &BTreeSet<Subnet>) {
        self.balancer.lock().dropped.retain(|host, _| !hosts.contains(host));
    }
}

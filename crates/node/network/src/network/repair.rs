//! Keeps the network working when other programs remove its objects or drop its packets.

use std::{collections::BTreeSet, net::Ipv4Addr, os::fd::AsFd as _};

use super::{Lifecycle, Network};
use crate::{
    Subnet, adopted,
    enter::call_in_namespace,
    error::Error,
    firewall::{self, BlockingChain, OpenError},
    forwarding,
    ip::IpVersion,
    namespace::{self, is_pinned},
    netlink::{self, Socket, route},
    pin::Pin,
};

impl Network {
    /// Restores objects that other programs removed: the bridge, its addresses and ports, kernel settings, the pins of
    /// sandboxes, and routes to other hosts. Costs a few milliseconds if nothing is missing. [`Network::publish`]
    /// restores the firewall rules. After [`Error::Ipv6Disabled`], the network has to be opened again.
    ///
    /// Returns the repairs of the bridge and of forwarding, in words.
    pub fn repair(&self) -> Result<Vec<String>, Error> {
        let _open = self.require_open()?;
        if self.has_ipv6() && forwarding::is_ipv6_disabled() {
            return Err(Error::Ipv6Disabled);
        }
        let pins = self.sandboxes.lock();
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
        let mut restored = Vec::new();
        for link in
            self.uplinks.iter().chain([&self.names.bridge]).filter(|link| forwarding::is_off_for(link))
        {
            forwarding::enable_for(link)?;
            restored.push(format!("the forwarding of {link}"));
        }
        if forwarding::restore_arp()? {
            restored.push("the answers to ARP requests".to_owned());
        }
        if self.factory.repair_bridge(&self.config, &self.former)? {
            restored.push(format!("the bridge {}", self.names.bridge));
            // Pooled sandboxes are connected to the old bridge.
            self.pool.discard();
            self.pool.refill();
        }
        self.repair_ports(&ports)?;
        restored.extend(self.repair_bridge_routes()?.iter().map(|subnet| format!("the route to {subnet}")));
        if let Some(connected) = &*self.connected.lock() {
            self.update_tunnels(connected)?;
        }
        Ok(restored)
    }

    /// Returns the subnets whose route was missing. Writing an address again restores its route only for IPv6.
    fn repair_bridge_routes(&self) -> Result<Vec<Subnet>, Error> {
        let bridge = self.factory.bridge().index;
        let mut host = self.factory.host();
        let routes = route::routes(&mut host, IpVersion::V4)?;
        let is_missing =
            |subnet: &Subnet| !routes.iter().any(|it| it.destination == *subnet && it.link == Some(bridge));
        let missing =
            Vec::from_iter(self.former.iter().copied().chain([self.config.subnet]).filter(is_missing));
        for subnet in &missing {
            host.change(|batch| {
                route::put_link_route(batch, IpVersion::V4, bridge, *subnet, subnet.gateway())
            })?;
        }
        Ok(missing)
    }

    fn repair_ports(&self, ports: &[(String, Ipv4Addr)]) -> Result<(), Error> {
        let (versions, bridge) = (self.factory.versions(), *self.factory.bridge());
        let links = netlink::link::list(&mut self.factory.host())?;
        for link in links.iter().filter(|link| link.active_bridge != Some(bridge.index)) {
            if let Some((port, address)) = ports.iter().find(|(port, _)| *port == link.name) {
                self.factory.reattach_port(port, *address)?;
            }
        }
        // The kernel forgets them when the bridge goes down.
        let addresses = Vec::from_iter(ports.iter().map(|(_, address)| *address));
        adopted::add_ipv6_neighbours(&mut self.factory.host(), versions, bridge, &addresses)
    }

    /// Restores the routes and IPv6 addresses of sandboxes whose link was down and is up again. The kernel deletes them
    /// with the link. Enters every sandbox, so it suits networks with few of them.
    pub fn restore_routes(&self) -> Result<(), Error> {
        let _open = self.require_open()?;
        let (versions, bridge) = (self.factory.versions(), *self.factory.bridge());
        for held in self.sandboxes.lock().values() {
            if self.has_lost_routes(&held.pin)? {
                adopted::configure(versions, bridge, [(&held.pin, held.namespace.as_fd())].into_iter())?;
            }
        }
        Ok(())
    }

    /// Whether a sandbox has the route to its subnet, which the kernel adds to a link that is up, but not the route to
    /// its gateway.
    fn has_lost_routes(&self, pin: &Pin) -> Result<bool, Error> {
        let list = || route::routes(&mut Socket::open(netlink::Protocol::Route)?, IpVersion::V4);
        let routes = call_in_namespace(&pin.path(&self.config.state_dir), list).map_err(Error::Visit)??;
        let has_route = |to: Subnet| routes.iter().any(|route| route.destination == to);
        let subnet = self.config.subnet;
        Ok(has_route(subnet) && !has_route(Subnet::of_one(subnet.gateway())))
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

    /// Returns the chains of other firewalls that drop connections to these TCP ports of the host's proxy, and reverts
    /// [`Network::open_chain`] for all its other ports.
    pub fn select_proxy_ports(&self, ports: &BTreeSet<u16>) -> Result<Vec<BlockingChain>, Error> {
        let _open = self.require_open()?;
        self.firewall.lock().close_ports_except(ports)?;
        Ok(firewall::blocking_ports(
            &mut Socket::open(netlink::Protocol::Netfilter)?,
            &self.config.name,
            ports,
        )?)
    }

    /// Makes such a chain accept the packets, by the commands of [`BlockingChain::remedy`].
    pub fn open_chain(&self, chain: &BlockingChain) -> Result<(), OpenError> {
        match self.require_open() {
            Ok(_open) => {
                self.firewall.lock().firewalld_ports.extend(chain.firewalld_port());
                chain.open(&self.config.name)
            }
            // The network was torn down and has no packets.
            Err(_) => Ok(()),
        }
    }

    /// Reverts [`Network::open_chain`] for all chains, and prevents further calls.
    pub fn close_chains(&self) -> Result<(), Error> {
        let mut lifecycle = self.lifecycle.write();
        *lifecycle = Lifecycle::TornDown;
        Ok(self.firewall.lock().remove_foreign_rules()?)
    }
}

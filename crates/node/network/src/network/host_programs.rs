//! Connects programs in the network namespace of the host with sandboxes, in both directions, over IPv4.

use std::{collections::BTreeSet, fs, net::Ipv4Addr};

use super::{Network, Sandbox};
use crate::{
    Protocol,
    enter::call_in_namespace,
    error::Error,
    firewall::forwarder,
    ip::IpVersion,
    netlink::{message::Batch, route},
};

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

impl Network {
    /// Makes a sandbox without programs forward these ports to the same ports of the host, and DNS queries to the
    /// resolver. Both see the address of the sandbox as the caller. Idempotent.
    pub fn forward_to_host(&self, sandbox: &Sandbox, ports: &BTreeSet<(Protocol, u16)>) -> Result<(), Error> {
        let _open = self.require_open()?;
        let configure = || {
            forwarder::write(sandbox.gateway, ports)?;
            let failed = |source| Error::Sysctl { path: FORWARDING.into(), value: "1", source };
            fs::write(FORWARDING, "1").map_err(failed)
        };
        call_in_namespace(&sandbox.netns, configure).map_err(Error::Visit)?
    }

    /// Lets the programs of the host reach exactly these virtual addresses, also without a default route.
    pub fn route_virtual_addresses(&self, addresses: &BTreeSet<Ipv4Addr>) -> Result<(), Error> {
        let _open = self.require_open()?;
        let (bridge, gateway) = (self.factory.bridge().index, self.config.subnet.gateway());
        let mut socket = self.factory.host();
        let routes = route::routes(&mut socket, IpVersion::V4)?.into_iter();
        let ours = routes.filter(|route| (route.link, route.source) == (Some(bridge), Some(gateway)));
        let single = ours.map(|route| route.destination).filter(|to| to.prefix() == 32);
        let routed: BTreeSet<Ipv4Addr> = single.map(|to| to.network()).filter(|to| *to != gateway).collect();
        for address in addresses.symmetric_difference(&routed) {
            let mut batch = Batch::new();
            match addresses.contains(address) {
                true => route::put_direct_route(&mut batch, IpVersion::V4, bridge, *address, gateway),
                false => route::delete_direct_route(&mut batch, IpVersion::V4, bridge, *address),
            }
            socket.execute(&mut batch)?;
        }
        Ok(())
    }
}

//! The VXLAN interface to other hosts, which wraps Ethernet frames in UDP packets (RFC 7348).
//!
//! Address learning is disabled, and there is no multicast. The forwarding entries in [`super::neighbour`] define where
//! each frame is sent.

use std::net::Ipv4Addr;

use super::{
    link,
    message::{Attributes, Batch, find, flag, read_u16, read_u32},
};
use crate::Overlay;

/// linux/if_link.h.
mod uapi {
    pub(super) use crate::netlink::link::uapi::{
        ADDRESS, GROUP, IFNAME, INFO_DATA, INFO_KIND, LINKINFO, MTU, NEWLINK,
    };

    pub(super) const VXLAN_ID: u16 = 1;
    pub(super) const VXLAN_LOCAL: u16 = 4;
    pub(super) const VXLAN_LEARNING: u16 = 7;
    pub(super) const VXLAN_PORT_RANGE: u16 = 10;
    pub(super) const VXLAN_PORT: u16 = 15;
    pub(super) const VXLAN_UDP_CSUM: u16 = 18;
}

/// The parameters that identify a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    /// The VXLAN network identifier, 24 bits.
    pub(crate) number: u32,
    /// The address of this host from which packets are sent; unspecified if there may be NAT. Each route
    /// then chooses the address, and there is only one source port.
    pub(crate) local: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) ethernet: [u8; 6],
}

/// Derives the Ethernet address of a host's end of the tunnel from the host's address, so that peers need not exchange
/// it.
pub(crate) fn ethernet_address(host: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = host.octets();
    [ETHERNET_PREFIX[0], ETHERNET_PREFIX[1], a, b, c, d]
}

/// The first bytes of the Ethernet addresses of all tunnels that this crate creates; 0x02 means locally administered,
/// unicast.
pub(crate) const ETHERNET_PREFIX: [u8; 2] = [0x02, 0x78];

/// Creates the interface, down. Fails with EEXIST if the name is taken, or if another tunnel has this identifier and
/// port.
pub(crate) fn add(batch: &mut Batch, name: &str, group: u32, tunnel: Tunnel, mtu: Option<u32>) {
    let flags = flag::CREATE | flag::EXCLUSIVE;
    batch.add("create the tunnel to other hosts", uapi::NEWLINK, flags, &link::header(0, 0, 0), |link| {
        link.text(uapi::IFNAME, name);
        link.u32(uapi::GROUP, group);
        link.bytes(uapi::ADDRESS, &tunnel.ethernet);
        if let Some(mtu) = mtu {
            link.u32(uapi::MTU, mtu);
        }
        link.nest(uapi::LINKINFO, |info| {
            info.text(uapi::INFO_KIND, "vxlan");
            info.nest(uapi::INFO_DATA, |data| write(data, tunnel));
        });
    });
}

fn write(data: &mut Attributes<'_>, tunnel: Tunnel) {
    data.u32(uapi::VXLAN_ID, tunnel.number);
    data.bytes(uapi::VXLAN_LOCAL, &tunnel.local.octets());
    data.u8(uapi::VXLAN_LEARNING, 0);
    if tunnel.local.is_unspecified() {
        // The narrowest range of source ports. The firewall replaces the second one, and could not correct the checksum of a
        // packet whose inner checksum is left to the network card.
        data.u8(uapi::VXLAN_UDP_CSUM, 0);
        data.bytes(
            uapi::VXLAN_PORT_RANGE,
            &[Overlay::PORT.to_be_bytes(), Overlay::VXLAN_PORT_BESIDE_WIREGUARD.to_be_bytes()].concat(),
        );
    }
    data.bytes(uapi::VXLAN_PORT, &tunnel.port.to_be_bytes());
}

/// Parses the tunnel parameters from the attributes of a link; `None` if it is no tunnel.
pub(super) fn parse(attributes: &[u8]) -> Option<Tunnel> {
    let value = |kind| find(attributes, &[uapi::LINKINFO, uapi::INFO_DATA, kind]);
    Some(Tunnel {
        number: value(uapi::VXLAN_ID).and_then(read_u32).map(u32::from_ne_bytes)?,
        local: value(uapi::VXLAN_LOCAL).and_then(read_u32).map_or(Ipv4Addr::UNSPECIFIED, Ipv4Addr::from),
        ethernet: find(attributes, &[uapi::ADDRESS])?.try_into().ok()?,
        port: value(uapi::VXLAN_PORT).and_then(read_u16).map(u16::from_be_bytes)?,
    })
}

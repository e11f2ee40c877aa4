//! Neighbour entries (the Ethernet address of an IP address) and VXLAN forwarding entries (the host behind an Ethernet
//! address).
//!
//! The kernel has a table for each, with one message format. Entries that are added here stay until they are deleted.
//! IPv6 addresses are known by their IPv4 form (`ip.rs`).

use std::net::Ipv4Addr;

use super::{
    Error, Socket,
    message::{Batch, find, flag, read_u16, read_u32},
};
use crate::ip::IpVersion;

/// linux/neighbour.h and linux/rtnetlink.h.
mod uapi {
    pub(super) const NEWNEIGH: u16 = 28;
    pub(super) const DELNEIGH: u16 = 29;
    pub(super) const GETNEIGH: u16 = 30;
    pub(super) const DESTINATION: u16 = 1;
    pub(super) const ETHERNET: u16 = 2;
    pub(super) const PORT: u16 = 6;
    pub(super) const PERMANENT: u16 = 0x80;
    /// The entry belongs to the link itself, not to its bridge.
    pub(super) const SELF: u8 = 0x02;
    pub(super) const AF_BRIDGE: u8 = 7;
}

/// The table that an entry belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Maps an IP address to an Ethernet address.
    Neighbour(IpVersion),
    /// Does so for the gateways at the other ends of tunnels.
    TunnelGateway(IpVersion),
    /// Maps an Ethernet address to the host that the tunnel sends its frames to.
    Forwarding,
}

impl Kind {
    fn family(self) -> u8 {
        match self {
            Kind::Neighbour(version) | Kind::TunnelGateway(version) => version.family(),
            Kind::Forwarding => uapi::AF_BRIDGE,
        }
    }

    fn octets(self, address: Ipv4Addr) -> Vec<u8> {
        match self {
            Kind::Neighbour(version) => version.octets(address),
            Kind::TunnelGateway(version) => version.tunnel_gateway(address),
            Kind::Forwarding => address.octets().to_vec(),
        }
    }

    fn address(self, octets: &[u8]) -> Option<Ipv4Addr> {
        match self {
            Kind::Neighbour(version) => version.address(octets),
            Kind::TunnelGateway(version) => version.of_tunnel_gateway(octets),
            Kind::Forwarding => read_u32(octets).map(Ipv4Addr::from),
        }
    }

    /// `struct ndmsg`.
    fn header(self, link: u32, state: u16) -> [u8; 12] {
        let flags = match self {
            Kind::Neighbour(_) | Kind::TunnelGateway(_) => 0,
            Kind::Forwarding => uapi::SELF,
        };
        let mut bytes = [self.family(), 0, 0, 0, 0, 0, 0, 0, 0, 0, flags, 0];
        bytes[4..8].copy_from_slice(&link.to_ne_bytes());
        bytes[8..10].copy_from_slice(&state.to_ne_bytes());
        bytes
    }
}

/// An entry of either table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) address: Ipv4Addr,
    pub(crate) ethernet: [u8; 6],
    /// The UDP port of a forwarding entry, unless it is the one on which the link listens.
    pub(crate) port: Option<u16>,
}

/// Adds an entry, or replaces the one with the same key: the IP address of a neighbour, the Ethernet address of a
/// forwarding entry.
pub(crate) fn put(batch: &mut Batch, kind: Kind, link: u32, entry: Entry) {
    let step = match kind {
        Kind::Neighbour(_) | Kind::TunnelGateway(_) => "add the Ethernet address of a neighbour",
        Kind::Forwarding => "add the forwarding entry of another host's tunnel",
    };
    let flags = flag::CREATE | flag::REPLACE;
    batch.add(step, uapi::NEWNEIGH, flags, &kind.header(link, uapi::PERMANENT), |message| {
        message.bytes(uapi::DESTINATION, &kind.octets(entry.address));
        message.bytes(uapi::ETHERNET, &entry.ethernet);
        entry.port.inspect(|port| message.bytes(uapi::PORT, &port.to_be_bytes()));
    });
}

pub(crate) fn delete(batch: &mut Batch, kind: Kind, link: u32, entry: Entry) {
    let header = kind.header(link, 0);
    batch.add("delete an entry of another host's tunnel", uapi::DELNEIGH, 0, &header, |message| {
        message.bytes(uapi::DESTINATION, &kind.octets(entry.address));
        if kind == Kind::Forwarding {
            message.bytes(uapi::ETHERNET, &entry.ethernet);
            entry.port.inspect(|port| message.bytes(uapi::PORT, &port.to_be_bytes()));
        }
    });
}

/// Returns the permanent entries of a link, without those that the kernel learned.
pub(crate) fn list(socket: &mut Socket, kind: Kind, link: u32) -> Result<Vec<Entry>, Error> {
    socket.list("list the other hosts' tunnels", uapi::GETNEIGH, &kind.header(0, 0), |body| {
        parse(body, kind, link)
    })
}

fn parse(body: &[u8], kind: Kind, link: u32) -> Option<Entry> {
    let found = u32::from_ne_bytes(read_u32(body.get(4..)?)?);
    let state = u16::from_ne_bytes([*body.get(8)?, *body.get(9)?]);
    if *body.first()? != kind.family() || found != link || state & uapi::PERMANENT == 0 {
        return None;
    }
    let attributes = body.get(12..)?;
    Some(Entry {
        address: kind.address(find(attributes, &[uapi::DESTINATION])?)?,
        ethernet: find(attributes, &[uapi::ETHERNET])?.try_into().ok()?,
        port: find(attributes, &[uapi::PORT]).and_then(read_u16).map(u16::from_be_bytes),
    })
}

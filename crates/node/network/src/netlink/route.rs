//! The addresses of links, and routes.
//!
//! All functions handle one version of IP, and know addresses and subnets of sandboxes by their IPv4 form (`ip.rs`).

use std::net::{IpAddr, Ipv4Addr};

use super::{
    Error, Socket,
    message::{Batch, find, flag, read_u32},
};
use crate::{
    Subnet,
    ip::{self, IpVersion},
};

/// linux/rtnetlink.h, linux/fib_rules.h and linux/if_addr.h.
mod uapi {
    pub(super) const NEWADDR: u16 = 20;
    pub(super) const DELADDR: u16 = 21;
    pub(super) const GETADDR: u16 = 22;
    pub(super) const NEWROUTE: u16 = 24;
    pub(super) const DELROUTE: u16 = 25;
    pub(super) const GETROUTE: u16 = 26;
    pub(super) const NEWRULE: u16 = 32;
    pub(super) const DELRULE: u16 = 33;
    pub(super) const FRA_PRIORITY: u16 = 6;
    pub(super) const FRA_FWMARK: u16 = 10;
    pub(super) const FRA_TABLE: u16 = 15;
    pub(super) const FRA_FWMASK: u16 = 16;
    pub(super) const RTA_TABLE: u16 = 15;
    pub(super) const IFA_LOCAL: u16 = 2;
    pub(super) const IFA_BROADCAST: u16 = 4;
    pub(super) const IFA_ADDRESS: u16 = 1;
    pub(super) const RTA_DST: u16 = 1;
    pub(super) const RTA_OIF: u16 = 4;
    pub(super) const RTA_GATEWAY: u16 = 5;
    pub(super) const RTA_PREFSRC: u16 = 7;
    pub(super) const TABLE_MAIN: u8 = 254;
    pub(super) const TABLE_LOCAL: u8 = 255;
    pub(super) const PROTOCOL_STATIC: u8 = 4;
    pub(super) const SCOPE_LINK: u8 = 253;
    pub(super) const TYPE_UNICAST: u8 = 1;
    pub(super) const TYPE_BROADCAST: u8 = 3;
    /// `IFA_F_NODAD`: the address is usable at once.
    pub(super) const WITHOUT_DUPLICATE_DETECTION: u8 = 2;
    /// The gateway counts as directly reachable over the link, independently of the link's addresses.
    pub(super) const ONLINK: u32 = 4;
}

/// `struct ifaddrmsg`.
fn address_header(version: IpVersion, index: u32, prefix: u8) -> [u8; 8] {
    let flags = match version {
        IpVersion::V4 => 0,
        IpVersion::V6 => uapi::WITHOUT_DUPLICATE_DETECTION,
    };
    let mut bytes = [version.family(), prefix, flags, 0, 0, 0, 0, 0];
    bytes[4..8].copy_from_slice(&index.to_ne_bytes());
    bytes
}

/// Adds an address of `subnet` to a link; does nothing if the link already has it.
pub(crate) fn add_address(
    batch: &mut Batch,
    version: IpVersion,
    index: u32,
    address: Ipv4Addr,
    subnet: Subnet,
) {
    let flags = flag::CREATE | flag::REPLACE;
    let header = address_header(version, index, version.prefix(subnet));
    batch.add("add the address to the link", uapi::NEWADDR, flags, &header, |message| {
        message.bytes(uapi::IFA_LOCAL, &version.octets(address));
        message.bytes(uapi::IFA_ADDRESS, &version.octets(address));
        if version == IpVersion::V4 {
            message.bytes(uapi::IFA_BROADCAST, &subnet.broadcast().octets());
        }
    });
}

pub(crate) fn delete_address(batch: &mut Batch, version: IpVersion, held: &HeldAddress) {
    let header = address_header(version, held.link, version.prefix(held.subnet));
    batch.add("remove an outdated address from the bridge", uapi::DELADDR, 0, &header, |message| {
        message.bytes(uapi::IFA_LOCAL, &version.octets(held.address));
    });
}

/// `struct rtmsg` of a unicast route in the main table.
fn route_header(version: IpVersion, prefix: u8, flags: u32) -> [u8; 12] {
    // Family, destination and source length, tos, table, protocol, scope, type, flags.
    let (table, protocol) = (uapi::TABLE_MAIN, uapi::PROTOCOL_STATIC);
    let mut bytes = [version.family(), prefix, 0, 0, table, protocol, 0, uapi::TYPE_UNICAST, 0, 0, 0, 0];
    bytes[8..12].copy_from_slice(&flags.to_ne_bytes());
    bytes
}

/// The link and the table of a route.
#[derive(Clone, Copy)]
pub(crate) struct Way {
    pub(crate) link: u32,
    pub(crate) table: u32,
}

impl Way {
    pub(crate) fn main(link: u32) -> Way {
        Way { link, table: uapi::TABLE_MAIN.into() }
    }
}

/// `struct fib_rule_hdr` of a rule that leads to a table.
fn rule_header(version: IpVersion) -> [u8; 12] {
    const TO_TABLE: u8 = 1;
    [version.family(), 0, 0, 0, 0, 0, 0, TO_TABLE, 0, 0, 0, 0]
}

/// Lets packets whose mark has this lowest byte try a table before those of VPNs. Fails with EEXIST if they do.
pub(crate) fn add_mark_rule(batch: &mut Batch, version: IpVersion, mark: u8, table: u32) {
    batch.add(
        "add a routing rule",
        uapi::NEWRULE,
        flag::CREATE | flag::EXCLUSIVE,
        &rule_header(version),
        |rule| {
            rule.u32(uapi::FRA_PRIORITY, 77);
            rule.u32(uapi::FRA_FWMARK, mark.into());
            rule.u32(uapi::FRA_FWMASK, u8::MAX.into());
            rule.u32(uapi::FRA_TABLE, table);
        },
    );
}

pub(crate) fn delete_mark_rule(batch: &mut Batch, version: IpVersion, table: u32) {
    batch.add("delete a routing rule", uapi::DELRULE, 0, &rule_header(version), |rule| {
        rule.u32(uapi::FRA_TABLE, table)
    });
}

/// Adds a route to `subnet` through a tunnel, or replaces the existing one. `source`, an address of this namespace, is
/// the default source address.
pub(crate) fn put_tunnel_route(
    batch: &mut Batch,
    version: IpVersion,
    tunnel: Way,
    subnet: Subnet,
    source: Ipv4Addr,
) {
    put_route(batch, version, tunnel, (subnet, version.tunnel_gateway(subnet.gateway())), source);
}

fn put_route(
    batch: &mut Batch,
    version: IpVersion,
    way: Way,
    (subnet, gateway): (Subnet, Vec<u8>),
    source: Ipv4Addr,
) {
    let flags = flag::CREATE | flag::REPLACE;
    let header = route_header(version, version.prefix(subnet), uapi::ONLINK);
    batch.add("set the route to other sandboxes", uapi::NEWROUTE, flags, &header, |route| {
        route.bytes(uapi::RTA_DST, &version.octets(subnet.network()));
        route.bytes(uapi::RTA_GATEWAY, &gateway);
        route.bytes(uapi::RTA_PREFSRC, &version.octets(source));
        route.u32(uapi::RTA_OIF, way.link);
        route.u32(uapi::RTA_TABLE, way.table);
    });
}

pub(crate) fn delete_route(batch: &mut Batch, version: IpVersion, way: Way, subnet: Subnet) {
    let header = route_header(version, version.prefix(subnet), 0);
    batch.add("delete the route to another host's sandboxes", uapi::DELROUTE, 0, &header, |route| {
        route.bytes(uapi::RTA_DST, &version.octets(subnet.network()));
        route.u32(uapi::RTA_OIF, way.link);
        route.u32(uapi::RTA_TABLE, way.table);
    });
}

/// Routes packets to the other sandboxes of `subnet` through its gateway instead of directly over the link. `source` is
/// the sandbox's address.
pub(crate) fn route_through_gateway(
    batch: &mut Batch,
    version: IpVersion,
    index: u32,
    subnet: Subnet,
    source: Ipv4Addr,
) {
    // Programs that add routes through the gateway, such as VPN clients, need a direct route to it.
    put_direct_route(batch, version, index, subnet.gateway(), source);
    put_route(batch, version, Way::main(index), (subnet, version.octets(subnet.gateway())), source);
}

/// Adds a route to one address on a link, or replaces the existing one.
pub(crate) fn put_direct_route(
    batch: &mut Batch,
    version: IpVersion,
    index: u32,
    to: Ipv4Addr,
    source: Ipv4Addr,
) {
    put_link_route(batch, version, index, Subnet::of_one(to), source);
}

/// Adds a route to a subnet on a link, or replaces the existing one.
pub(crate) fn put_link_route(
    batch: &mut Batch,
    version: IpVersion,
    index: u32,
    to: Subnet,
    source: Ipv4Addr,
) {
    let flags = flag::CREATE | flag::REPLACE;
    let mut header = route_header(version, version.prefix(to), 0);
    header[6] = uapi::SCOPE_LINK;
    batch.add("set the route to addresses on a link", uapi::NEWROUTE, flags, &header, |route| {
        route.bytes(uapi::RTA_DST, &version.octets(to.network()));
        route.bytes(uapi::RTA_PREFSRC, &version.octets(source));
        route.u32(uapi::RTA_OIF, index);
    });
}

/// Deletes a route of [`put_direct_route`].
pub(crate) fn delete_direct_route(batch: &mut Batch, version: IpVersion, index: u32, to: Ipv4Addr) {
    let mut header = route_header(version, version.prefix(Subnet::of_one(to)), 0);
    header[6] = uapi::SCOPE_LINK;
    batch.add("delete the route to an address on a link", uapi::DELROUTE, 0, &header, |route| {
        route.bytes(uapi::RTA_DST, &version.octets(to));
        route.u32(uapi::RTA_OIF, index);
    });
}

/// Routes one IPv4 loopback address through a gateway. The route is in the table `local`, which precedes all others.
pub(crate) fn divert_loopback_address(
    batch: &mut Batch,
    index: u32,
    (to, gateway): (Ipv4Addr, Ipv4Addr),
    source: Ipv4Addr,
) {
    let mut header = route_header(IpVersion::V4, 32, uapi::ONLINK);
    header[4] = uapi::TABLE_LOCAL;
    batch.add(
        "set the route to the resolver",
        uapi::NEWROUTE,
        flag::CREATE | flag::REPLACE,
        &header,
        |route| {
            route.bytes(uapi::RTA_DST, &to.octets());
            route.bytes(uapi::RTA_GATEWAY, &gateway.octets());
            route.bytes(uapi::RTA_PREFSRC, &source.octets());
            route.u32(uapi::RTA_OIF, index);
        },
    );
}

/// Adds a default route through `gateway`.
pub(crate) fn add_default_route(batch: &mut Batch, version: IpVersion, index: u32, gateway: Ipv4Addr) {
    let flags = flag::CREATE | flag::REPLACE;
    let header = route_header(version, 0, 0);
    batch.add("set the sandbox's default route", uapi::NEWROUTE, flags, &header, |route| {
        route.bytes(uapi::RTA_GATEWAY, &version.octets(gateway));
        route.u32(uapi::RTA_OIF, index);
    });
}

/// An address of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HeldAddress {
    pub(crate) link: u32,
    pub(crate) address: Ipv4Addr,
    /// The subnet that the link has with this address.
    pub(crate) subnet: Subnet,
}

/// Returns all IPv4 addresses, or the IPv6 addresses of sandboxes and gateways.
pub(crate) fn addresses(socket: &mut Socket, version: IpVersion) -> Result<Vec<HeldAddress>, Error> {
    socket.list("list the addresses", uapi::GETADDR, &address_header(version, 0, 0), |body| {
        parse_address(version, body)
    })
}

/// Returns the addresses of all links, in both versions of IP.
pub(crate) fn all_addresses(socket: &mut Socket) -> Result<Vec<IpAddr>, Error> {
    socket.list("list the addresses", uapi::GETADDR, &[0; 8], |body| {
        own_address(body).and_then(ip::parse_address)
    })
}

/// Returns the address in a message. IPv6 addresses have the first attribute only if the link has a peer.
fn own_address(body: &[u8]) -> Option<&[u8]> {
    let attributes = body.get(8..)?;
    find(attributes, &[uapi::IFA_LOCAL]).or_else(|| find(attributes, &[uapi::IFA_ADDRESS]))
}

fn parse_address(version: IpVersion, body: &[u8]) -> Option<HeldAddress> {
    if *body.first()? != version.family() {
        return None;
    }
    let octets = own_address(body)?;
    Some(HeldAddress {
        link: u32::from_ne_bytes(read_u32(body.get(4..)?)?),
        address: version.address(octets)?,
        subnet: version.subnet(octets, *body.get(1)?)?,
    })
}

/// A route of the host that is not a default route.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub(crate) destination: Subnet,
    pub(crate) link: Option<u32>,
    pub(crate) table: u32,
    /// The default source address of the route.
    pub(crate) source: Option<Ipv4Addr>,
}

/// Returns all IPv4 routes, or the IPv6 routes to sandboxes.
pub(crate) fn routes(socket: &mut Socket, version: IpVersion) -> Result<Vec<Route>, Error> {
    let mut header = [0; 12];
    header[0] = version.family();
    socket.list("list the routes", uapi::GETROUTE, &header, |body| parse_route(version, body))
}

fn parse_route(version: IpVersion, body: &[u8]) -> Option<Route> {
    let (prefix, kind) = (*body.get(1)?, *body.get(7)?);
    // Broadcast routes belong to a connected route, which is listed separately.
    if kind == uapi::TYPE_BROADCAST || prefix == 0 {
        return None;
    }
    let attributes = body.get(12..)?;
    Some(Route {
        destination: version.subnet(find(attributes, &[uapi::RTA_DST])?, prefix)?,
        link: find(attributes, &[uapi::RTA_OIF]).and_then(read_u32).map(u32::from_ne_bytes),
        table: find(attributes, &[uapi::RTA_TABLE]).and_then(read_u32).map_or(0, u32::from_ne_bytes),
        source: find(attributes, &[uapi::RTA_PREFSRC]).and_then(|source| version.address(source)),
    })
}

//! Deletes conntrack entries of flows that no longer lead where the published services lead.
//!
//! The first packet of a flow decides its translation, and conntrack remembers it. A UDP flow lives as long as packets
//! arrive, so a client that never pauses would send to a removed backend for ever. A TCP connection keeps its backend
//! until it ends, which is intended. However, a connection that ended by a reset is remembered for ten more seconds,
//! and a new connection from the same client port would inherit its translation. A client that was refused while a port
//! had no backend would thus be refused again. A connection to a virtual address that this host did not know yet is
//! also remembered, without a translation. Deleting such entries makes the next packet choose a backend anew.
//!
//! The firewall checks only the first packet of a connection. After a change of policies, the entries of connections
//! that are refused now are deleted too, so that their next packet is checked.

mod listing;
pub(crate) mod lost;

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use rustix::io::Errno;

use self::listing::flows;
use crate::{
    Policies, Protocol, Subnet,
    firewall::{
        ports::Ports,
        services::{Backend, Balanced, Service, Services},
        sources::Sources,
    },
    ip::{IpVersion, sandbox_address},
    netlink::{Error, Socket, message::Batch},
};

/// linux/netfilter/nfnetlink_conntrack.h.
mod uapi {
    const SUBSYSTEM: u16 = 1 << 8; // NFNL_SUBSYS_CTNETLINK
    pub(super) const GET: u16 = SUBSYSTEM | 1;
    pub(super) const DELETE: u16 = SUBSYSTEM | 2;
    pub(super) const TUPLE_ORIGINAL: u16 = 1;
    pub(super) const TUPLE_REPLY: u16 = 2;
    pub(super) const STATUS: u16 = 3;
    pub(super) const PROTOCOL_INFO: u16 = 4;
    pub(super) const ID: u16 = 12;
    pub(super) const ZONE: u16 = 18;
    pub(super) const FILTER: u16 = 25;
    pub(super) const FILTER_ORIGINAL_FLAGS: u16 = 1;
    pub(super) const FILTER_BY_DESTINATION: u32 = 1 << 1;
    pub(super) const FILTER_BY_PROTOCOL: u32 = 1 << 3;
    pub(super) const FILTER_BY_DESTINATION_PORT: u32 = 1 << 5;
    pub(super) const TUPLE_IP: u16 = 1;
    pub(super) const TUPLE_PROTO: u16 = 2;
    /// The source and destination of each version of IP.
    pub(super) const IP_SOURCES: [u16; 2] = [1, 3];
    pub(super) const IP_DESTINATIONS: [u16; 2] = [2, 4];
    pub(super) const PROTO_NUMBER: u16 = 1;
    pub(super) const PROTO_SOURCE_PORT: u16 = 2;
    pub(super) const PROTO_DESTINATION_PORT: u16 = 3;
    pub(super) const INFO_TCP: u16 = 1;
    pub(super) const TCP_STATE: u16 = 1;
    /// `TCP_CONNTRACK_ESTABLISHED`
    pub(super) const TCP_ESTABLISHED: u8 = 3;
    pub(super) const TCP_FIN_WAIT: u8 = 4;
    pub(super) const TCP_CLOSE_WAIT: u8 = 5;
    /// `TCP_CONNTRACK_CLOSE`: it was reset.
    pub(super) const TCP_CLOSE: u8 = 8;
    /// `IPS_DST_NAT`
    pub(super) const STATUS_DST_NAT: u32 = 1 << 5;
}

/// A set of flows that may have to be deleted: those of one protocol to a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    protocol: Protocol,
    destination: Destination,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    Any,
    Port(u16),
    Address(Ipv4Addr),
    /// Any IPv6 address. A filter for a single one would return all other flows on many kernels:
    /// `ctnetlink_filter_match_tuple` inverts the comparison.
    Ipv6,
}

impl Scope {
    /// Returns the flows of a service; `None` if it has none of this protocol.
    pub(crate) fn of(service: Service, protocol: Protocol) -> Option<Scope> {
        let destination = match service {
            Service::Ports(ports) if ports.protocol != protocol => return None,
            Service::Ports(ports) if ports.is_range() => Destination::Any,
            Service::Ports(ports) => Destination::Port(ports.first),
            Service::Address(IpVersion::V4, address) => Destination::Address(address),
            Service::Address(IpVersion::V6, _) => Destination::Ipv6,
        };
        Some(Scope { protocol, destination })
    }

    pub(crate) fn all(protocol: Protocol) -> Scope {
        Scope { protocol, destination: Destination::Any }
    }
}

/// `struct nfgenmsg`.
fn header(version: IpVersion) -> [u8; 4] {
    [version.family(), 0, 0, 0]
}

/// A flow in the conntrack table.
struct Flow {
    version: IpVersion,
    protocol: u8,
    /// `None` for UDP flows.
    tcp_state: Option<u8>,
    source: (IpAddr, u16),
    /// The address and port to which the client sent.
    destination: (IpAddr, u16),
    /// The address and port that reply: those of the backend, if the flow was translated.
    reply_source: (IpAddr, u16),
    /// The address and port of the client as the backend sees them.
    reply_destination: (IpAddr, u16),
    translated: bool,
    /// The attributes that identify the flow, as the kernel wrote them.
    identity: Vec<(u16, Vec<u8>)>,
}

/// Deletes the flows in `scopes` that the services would now translate differently, and returns their number.
///
/// `sandboxes` are the subnets of all backends that services ever had, on this host and on others.
pub(crate) fn delete_stale(
    socket: &mut Socket,
    versions: &[IpVersion],
    scopes: &BTreeSet<Scope>,
    services: &Services,
    sandboxes: &BTreeSet<Subnet>,
    host: &[IpAddr],
) -> Result<usize, Error> {
    let mut deleted = 0;
    for (protocol, flow) in flows(socket, versions, scopes)? {
        if is_outdated(&flow, protocol, services, sandboxes, host) {
            delete(socket, &flow)?;
            deleted += 1;
        }
    }
    Ok(deleted)
}

/// Deletes the flows to sandboxes that policies refuse, except those of the host itself, and returns their number.
pub(crate) fn delete_refused(
    socket: &mut Socket,
    versions: &[IpVersion],
    policies: &Policies,
    host: &[IpAddr],
) -> Result<usize, Error> {
    let mut deleted = 0;
    for (protocol, flow) in flows(socket, versions, &[Protocol::Tcp, Protocol::Udp].map(Scope::all).into())? {
        let is_of_host = host.contains(&flow.source.0) || flow.source.0.is_loopback();
        let refuse = |to| policies.refuse(protocol, flow.source.0, (to, flow.reply_source.1));
        if !is_of_host && sandbox_address(flow.reply_source.0).is_some_and(refuse) {
            delete(socket, &flow)?;
            deleted += 1;
        }
    }
    Ok(deleted)
}

/// Deletes the UDP flows that come from one of these virtual addresses, unless it still stands for their caller. A server
/// that keeps sending to the same port of the address would otherwise never reach the next replica.
pub(crate) fn delete_former_callers(
    socket: &mut Socket,
    versions: &[IpVersion],
    addresses: &BTreeSet<Ipv4Addr>,
    sources: &Sources,
) -> Result<(), Error> {
    for (_, flow) in flows(socket, versions, &[Scope::all(Protocol::Udp)].into())? {
        let present = sandbox_address(flow.source.0).and_then(|caller| sources.get(&caller));
        let seen = sandbox_address(flow.reply_destination.0);
        if seen.is_some_and(|seen| addresses.contains(&seen) && present != Some(&seen)) {
            delete(socket, &flow)?;
        }
    }
    Ok(())
}

impl Flow {
    fn leads_to(&self, sandboxes: &BTreeSet<Subnet>) -> bool {
        let address = sandbox_address(self.reply_source.0);
        sandboxes.iter().any(|subnet| address.is_some_and(|address| subnet.contains(address)))
    }

    /// Whether a reset ended the flow. UDP flows have no end.
    fn has_ended(&self) -> bool {
        self.tcp_state == Some(uapi::TCP_CLOSE)
    }
}

fn delete(socket: &mut Socket, flow: &Flow) -> Result<(), Error> {
    let mut batch = Batch::new();
    batch.add("delete an outdated flow", uapi::DELETE, 0, &header(flow.version), |message| {
        for (kind, value) in &flow.identity {
            message.bytes(*kind, value);
        }
    });
    match socket.execute(&mut batch) {
        // The flow ended in the meantime.
        Err(error) if error.refusal() == Some(Errno::NOENT) => Ok(()),
        other => other,
    }
}

/// Whether the services would now translate the flow differently. A TCP connection that has not ended keeps its
/// backend.
fn is_outdated(
    flow: &Flow,
    protocol: Protocol,
    services: &Services,
    sandboxes: &BTreeSet<Subnet>,
    host: &[IpAddr],
) -> bool {
    let (address, port) = flow.destination;
    let of_address =
        sandbox_address(address).and_then(|address| services.get(&Service::Address(flow.version, address)));
    if of_address.is_some() && !flow.translated {
        // The flow began before this host knew the virtual address, and leads nowhere.
        return true;
    }
    if protocol == Protocol::Tcp && !flow.has_ended() {
        return false;
    }
    let of_port = published(services, protocol, flow).filter(|_| of_address.is_none());
    let balanced = of_address.or(of_port.map(|(_, balanced)| balanced));
    if flow.translated {
        // DNS queries of sandboxes are translated to the host itself.
        let ours = flow.leads_to(sandboxes) && !host.contains(&flow.reply_source.0);
        let (backend, backend_port) = flow.reply_source;
        let serves = |own: &Backend| {
            let target = of_port.zip(own.port).map(|((ports, _), first)| ports.target(port, first));
            let own = Backend { port: target, ..*own };
            sandbox_address(backend).is_some_and(|backend| own.serves((backend, backend_port)))
        };
        ours && !balanced.is_some_and(|it| it.backends.iter().any(serves))
    } else {
        // The flow reached the host itself before the port was published.
        let to_host = host.contains(&address) || address.is_loopback();
        to_host && balanced.is_some_and(|it| !it.backends.is_empty())
    }
}

/// Returns the published ports with backends that a new flow to the same destination would use.
fn published<'a>(services: &'a Services, protocol: Protocol, flow: &Flow) -> Option<(Ports, &'a Balanced)> {
    let (to, port) = flow.destination;
    [Some(to), None].into_iter().find_map(|address| {
        let upper = Service::Ports(Ports { protocol, address, first: port, last: u16::MAX });
        let (Service::Ports(ports), balanced) = services.range(..=upper).next_back()? else { return None };
        let contains = (ports.protocol, ports.address) == (protocol, address) && port <= ports.last;
        let serves =
            !balanced.backends.is_empty() && (flow.version == IpVersion::V4 || balanced.accepts_ipv6);
        (contains && serves).then_some((*ports, balanced))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);
    const HOST: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 1);
    const A: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 2);
    const B: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 3);

    #[test]
    fn flows_are_outdated_if_their_service_no_longer_leads_where_they_go() {
        let to =
            |address, port| Balanced { backends: vec![Backend { address, port }], ..Balanced::default() };
        let range = Ports { protocol: Protocol::Udp, address: Some(HOST.into()), first: 100, last: 110 };
        let services = Services::from([
            (Service::Address(IpVersion::V4, VIRTUAL), to(A, None)),
            (Service::Ports(Ports::single(Protocol::Udp, 53)), to(B, Some(53))),
            (Service::Ports(range), to(A, Some(200))),
        ]);
        let sandboxes = [Subnet::PRIVATE_QUARTER].into();
        use IpVersion::{V4, V6};
        for (version, destination, reply_source, translated, expected) in [
            (V4, (VIRTUAL, 53), (A, 53), true, false),
            (V4, (VIRTUAL, 53), (B, 53), true, true),
            (V4, (VIRTUAL, 53), (VIRTUAL, 53), false, true),
            (V4, (HOST, 53), (B, 53), true, false),
            (V4, (HOST, 53), (A, 53), true, true),
            (V4, (HOST, 53), (HOST, 53), false, true),
            (V4, (HOST, 53), (HOST, 7_453), true, false),
            (V4, (HOST, 54), (HOST, 54), false, false),
            (V4, (HOST, 110), (A, 210), true, false),
            (V4, (HOST, 110), (A, 200), true, true),
            (V4, (HOST, 111), (A, 211), true, true),
            (V4, (Ipv4Addr::LOCALHOST, 110), (A, 210), true, true),
            // The backend accepts IPv4 only, so a program of the host has the port for IPv6.
            (V6, (HOST, 53), (HOST, 53), false, false),
            (V6, (HOST, 53), (B, 53), true, true),
        ] {
            let protocol = Protocol::Udp.number();
            let end = |(address, port): (Ipv4Addr, u16)| (IpAddr::from(address), port);
            let flow = Flow {
                version,
                protocol,
                tcp_state: None,
                source: (B.into(), 50_000),
                destination: end(destination),
                reply_source: end(reply_source),
                reply_destination: (B.into(), 50_000),
                translated,
                identity: Vec::new(),
            };
            let seen = is_outdated(&flow, Protocol::Udp, &services, &sandboxes, &[HOST.into()]);
            assert_eq!(seen, expected, "{version:?} {destination:?} {reply_source:?}");
        }
    }
}

//! Lists the flows that conntrack knows.
//!
//! The kernel searches all buckets of its table for each listing, which takes 10 ms on a host with much memory. A small
//! table is therefore listed once. A large one is listed with filters, because passing on its flows would take longer.

use std::collections::BTreeSet;

use super::{Destination, Flow, Scope, header, uapi};
use crate::{
    Protocol,
    ip::{self, IpVersion},
    netlink::{
        Error, Socket,
        message::{find, read_u16, read_u32},
    },
};

/// The number of flows up to which the table counts as small.
const FEW_FLOWS: u32 = 2_000;

/// The number of scopes above which all flows are listed once, instead of once per scope. The kernel searches its whole
/// table each time.
const MAX_LISTINGS: usize = 4;

/// Returns scopes that contain at least the same flows, at most [`MAX_LISTINGS`] per protocol.
fn merged(scopes: &BTreeSet<Scope>) -> Vec<Scope> {
    let of = |protocol| {
        let scopes: Vec<_> = scopes.iter().copied().filter(|scope| scope.protocol == protocol).collect();
        let needs_all = scopes.len() > MAX_LISTINGS || scopes.contains(&Scope::all(protocol));
        if needs_all { vec![Scope::all(protocol)] } else { scopes }
    };
    [Protocol::Tcp, Protocol::Udp].into_iter().flat_map(of).collect()
}

/// Returns at least the flows in the scopes, and only those of their protocols.
pub(super) fn flows(
    socket: &mut Socket,
    versions: &[IpVersion],
    scopes: &BTreeSet<Scope>,
) -> Result<Vec<(Protocol, Flow)>, Error> {
    let count = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count").unwrap_or_default();
    let listed = match count.trim().parse::<u32>() {
        Ok(0..=FEW_FLOWS) => all_flows(socket, versions)?,
        Ok(_) | Err(_) => filtered_flows(socket, versions, scopes)?,
    };
    let with_protocol = |flow: Flow| {
        let mut protocols = scopes.iter().map(|scope| scope.protocol);
        Some((protocols.find(|protocol| protocol.number() == flow.protocol)?, flow))
    };
    Ok(listed.into_iter().filter_map(with_protocol).collect())
}

const STEP: &str = "list the flows that conntrack knows";

fn all_flows(socket: &mut Socket, versions: &[IpVersion]) -> Result<Vec<Flow>, Error> {
    const ANY_FAMILY: [u8; 4] = [0; 4];
    socket.list(STEP, uapi::GET, &ANY_FAMILY, |body| {
        parse(*versions.iter().find(|version| body.first() == Some(&version.family()))?, body)
    })
}

fn filtered_flows(
    socket: &mut Socket,
    versions: &[IpVersion],
    scopes: &BTreeSet<Scope>,
) -> Result<Vec<Flow>, Error> {
    let mut all = Vec::new();
    for scope in merged(scopes) {
        for version in versions {
            let is_in_scope = match scope.destination {
                Destination::Any | Destination::Port(_) => true,
                Destination::Address(_) => *version == IpVersion::V4,
                Destination::Ipv6 => *version == IpVersion::V6,
            };
            if is_in_scope {
                all.extend(flows_of(socket, *version, scope)?);
            }
        }
    }
    Ok(all)
}

fn flows_of(socket: &mut Socket, version: IpVersion, scope: Scope) -> Result<Vec<Flow>, Error> {
    let by_destination = match scope.destination {
        Destination::Any | Destination::Ipv6 => 0,
        Destination::Port(_) => uapi::FILTER_BY_DESTINATION_PORT,
        Destination::Address(_) => uapi::FILTER_BY_DESTINATION,
    };
    // Kernels before 5.8 ignore the filter and list everything.
    let only = |message: &mut crate::netlink::message::Attributes<'_>| {
        message.nest(uapi::TUPLE_ORIGINAL, |tuple| {
            if let Destination::Address(address) = scope.destination {
                tuple.nest(uapi::TUPLE_IP, |ip| ip.bytes(uapi::IP_DESTINATIONS[0], &address.octets()));
            }
            tuple.nest(uapi::TUPLE_PROTO, |proto| {
                proto.u8(uapi::PROTO_NUMBER, scope.protocol.number());
                if let Destination::Port(port) = scope.destination {
                    proto.bytes(uapi::PROTO_DESTINATION_PORT, &port.to_be_bytes());
                }
            });
        });
        let filtered = uapi::FILTER_BY_PROTOCOL | by_destination;
        message.nest(uapi::FILTER, |filter| filter.u32(uapi::FILTER_ORIGINAL_FLAGS, filtered));
    };
    socket.dump(STEP, uapi::GET, &header(version), only, |flows: &mut Vec<Flow>, body| {
        flows.extend(parse(version, body));
    })
}

fn parse(version: IpVersion, body: &[u8]) -> Option<Flow> {
    let attributes = body.get(4..)?;
    let address = |tuple, ends: [u16; 2]| {
        let octets = ends.into_iter().find_map(|end| find(attributes, &[tuple, uapi::TUPLE_IP, end]));
        octets.and_then(ip::parse_address)
    };
    let port = |tuple, end| {
        find(attributes, &[tuple, uapi::TUPLE_PROTO, end]).and_then(read_u16).map(u16::from_be_bytes)
    };
    let source = |tuple| address(tuple, uapi::IP_SOURCES).zip(port(tuple, uapi::PROTO_SOURCE_PORT));
    let destination =
        |tuple| address(tuple, uapi::IP_DESTINATIONS).zip(port(tuple, uapi::PROTO_DESTINATION_PORT));
    let status = find(attributes, &[uapi::STATUS]).and_then(read_u32).map_or(0, u32::from_be_bytes);
    let tcp_state = find(attributes, &[uapi::PROTOCOL_INFO, uapi::INFO_TCP, uapi::TCP_STATE]);
    let identity = [uapi::TUPLE_ORIGINAL, uapi::ID, uapi::ZONE];
    Some(Flow {
        version,
        protocol: *find(attributes, &[uapi::TUPLE_ORIGINAL, uapi::TUPLE_PROTO, uapi::PROTO_NUMBER])?
            .first()?,
        tcp_state: tcp_state.and_then(<[u8]>::first).copied(),
        source: source(uapi::TUPLE_ORIGINAL)?,
        destination: destination(uapi::TUPLE_ORIGINAL)?,
        reply_source: source(uapi::TUPLE_REPLY)?,
        reply_destination: destination(uapi::TUPLE_REPLY)?,
        translated: status & uapi::STATUS_DST_NAT != 0,
        identity: identity
            .into_iter()
            .filter_map(|kind| Some((kind, find(attributes, &[kind])?.to_vec())))
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::firewall::services::Service;

    #[test]
    fn many_scopes_of_a_protocol_are_merged() {
        let of = |count: u8| (0..count).map(|last| Service::Address(IpVersion::V4, [10, 96, 0, last].into()));
        let scopes = |count, protocol| of(count).filter_map(move |service| Scope::of(service, protocol));
        let few: BTreeSet<_> = scopes(4, Protocol::Tcp).collect();
        assert_eq!(merged(&few), few.iter().copied().collect::<Vec<_>>());
        let many = scopes(5, Protocol::Udp).chain(few.iter().copied()).collect();
        assert_eq!(merged(&many).len(), 5);
        assert!(merged(&many).contains(&Scope::all(Protocol::Udp)));
    }
}

//! Provokes a packet on idle TCP connections to a lost host, so that the firewall can reset them.
//!
//! A program that waits for its peer sends nothing, and would not notice that the peer is lost. A `SYN` in an open
//! connection causes a challenge ACK (RFC 5961, section 4), which the firewall then answers with a reset
//! ([`crate::firewall`]).
//!
//! Many firewalls drop packets that conntrack calls invalid. In a connection that it knows, a `SYN` is valid for the
//! server, and a `SYN` with `ACK` for the client. The marked packets pass the conntrack of this host without creating a
//! connection, to which the answer would belong.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
};

use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with};

use crate::{
    Protocol,
    conntrack::lost::{ConnectionEnd, Role},
    ip::{IpVersion, checksum},
    netlink::set_option,
};

/// The mark of these packets for the rules of this host. It has none of the bits that kube-proxy uses.
pub(crate) const MARK: u32 = 0x1481;
/// Source: RFC 9293, section 3.1.
const TCP_HEADER: usize = 20;
const DATA_OFFSET: u8 = (TCP_HEADER as u8 / 4) << 4;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const TTL: u8 = 64;

/// Raw sockets in the network namespace in which they were opened.
#[derive(Debug)]
pub(crate) struct Challenger(BTreeMap<IpVersion, OwnedFd>);

impl Challenger {
    /// Without a socket, programs that only wait do not notice the loss of a host.
    pub(crate) fn open(versions: &[IpVersion]) -> Challenger {
        let sockets = versions.iter().filter_map(|version| match open(*version) {
            Ok(socket) => Some((*version, socket)),
            Err(error) => {
                tracing::warn!(%error, ?version, "connections with lost hosts stay open until programs use them");
                None
            }
        });
        Challenger(sockets.collect())
    }

    /// Sends each end a packet that appears to come from its peer. Ignores ends to which there is no route.
    pub(crate) fn send(&self, ends: &[ConnectionEnd]) {
        for end in ends {
            let version = if end.own.is_ipv4() { IpVersion::V4 } else { IpVersion::V6 };
            if let (Some(socket), Some(packet)) = (self.0.get(&version), packet(end)) {
                // IPv6 does not allow a port here.
                let _ = sendto(socket, &packet, SendFlags::empty(), &SocketAddr::new(end.own.ip(), 0));
            }
        }
    }
}

fn open(version: IpVersion) -> io::Result<OwnedFd> {
    let family = match version {
        IpVersion::V4 => AddressFamily::INET,
        IpVersion::V6 => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::RAW, flags, Some(ipproto::RAW))?;
    set_option(&socket, libc::SOL_SOCKET, libc::SO_MARK, MARK as i32);
    Ok(socket)
}

/// Returns an IP packet. `None` if the addresses have different versions.
fn packet(ConnectionEnd { role, own, peer }: &ConnectionEnd) -> Option<Vec<u8>> {
    let protocol = Protocol::Tcp.number();
    // Both versions end their headers with the addresses.
    let (header, addresses) = match (peer.ip(), own.ip()) {
        // The kernel fills in the length and the checksum: raw(7).
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            (vec![0x45, 0, 0, 0, 0, 0, 0, 0, TTL, protocol, 0, 0], [from.octets(), to.octets()].concat())
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            (vec![0x60, 0, 0, 0, 0, TCP_HEADER as u8, protocol, TTL], [from.octets(), to.octets()].concat())
        }
        _ => return None,
    };
    let mut tcp = [0; TCP_HEADER];
    tcp[..2].copy_from_slice(&peer.port().to_be_bytes());
    tcp[2..4].copy_from_slice(&own.port().to_be_bytes());
    let flags = match role {
        Role::Client => SYN | ACK,
        Role::Server => SYN,
    };
    (tcp[12], tcp[13]) = (DATA_OFFSET, flags);
    let pseudo_header = [&addresses[..], &[0, protocol, 0, TCP_HEADER as u8]].concat();
    let sum = checksum(&[&pseudo_header[..], &tcp].concat());
    tcp[16..18].copy_from_slice(&sum.to_be_bytes());
    Some([&header[..], &addresses, &tcp].concat())
}

//! WireGuard interfaces, which encrypt and authenticate all packets between two hosts.
//!
//! rtnetlink creates the interface, generic netlink sets its keys and peers. A packet is encrypted for the peer whose
//! allowed addresses contain its destination, and one that arrives is dropped unless its source is among those of its
//! sender. Source of the messages: linux/wireguard.h.

use std::{
    net::SocketAddrV4,
    time::{Duration, SystemTime},
};

use super::{
    Error, Socket, link,
    message::{Attributes, Batch, attributes, find, flag, read_u16, read_u32},
};
use crate::{PrivateKey, PublicKey, Subnet, ip::IpVersion};

mod uapi {
    pub(super) use crate::netlink::link::uapi::{GROUP, IFNAME, INFO_KIND, LINKINFO, MTU, NEWLINK};

    /// The family with which generic netlink describes the others: linux/genetlink.h.
    pub(super) const CONTROL: u16 = 16;
    pub(super) const GET_FAMILY: u8 = 3;
    pub(super) const FAMILY_ID: u16 = 1;
    pub(super) const FAMILY_NAME: u16 = 2;

    pub(super) const GET_DEVICE: u8 = 0;
    pub(super) const SET_DEVICE: u8 = 1;
    pub(super) const DEVICE_INDEX: u16 = 1;
    pub(super) const DEVICE_PRIVATE_KEY: u16 = 3;
    pub(super) const DEVICE_PUBLIC_KEY: u16 = 4;
    pub(super) const DEVICE_PORT: u16 = 6;
    pub(super) const DEVICE_PEERS: u16 = 8;
    pub(super) const PEER_PUBLIC_KEY: u16 = 1;
    pub(super) const PEER_FLAGS: u16 = 3;
    pub(super) const PEER_ENDPOINT: u16 = 4;
    pub(super) const PEER_KEEPALIVE: u16 = 5;
    pub(super) const PEER_LAST_HANDSHAKE: u16 = 6;
    pub(super) const PEER_ALLOWED: u16 = 9;
    pub(super) const REMOVE_PEER: u32 = 1;
    pub(super) const UPDATE_ONLY: u32 = 4;
    pub(super) const ALLOWED_FAMILY: u16 = 1;
    pub(super) const ALLOWED_ADDRESS: u16 = 2;
    pub(super) const ALLOWED_PREFIX: u16 = 3;
    pub(super) const AF_INET: u16 = 2;
}

/// The kind of these interfaces in rtnetlink, and the name of their generic netlink family.
pub(super) const KIND: &str = "wireguard";

/// Another host, as the interface knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    pub(crate) key: PublicKey,
    /// The first address to send to. Later, the kernel uses the one from which the peer has sent last.
    pub(crate) endpoint: SocketAddrV4,
    /// The addresses behind the peer, in both versions of IP.
    pub(crate) allowed: Subnet,
    /// This host opens the connection and keeps it open; the other one waits for it.
    pub(crate) is_initiator: bool,
}

const VERSIONS: [IpVersion; 2] = [IpVersion::V4, IpVersion::V6];

/// The state of an interface.
#[derive(Debug, Default)]
pub(crate) struct Device {
    /// `None` until the interface has a private key.
    pub(crate) key: Option<PublicKey>,
    pub(crate) port: u16,
    pub(crate) peers: Vec<KnownPeer>,
}

/// A peer in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownPeer {
    pub(crate) key: PublicKey,
    pub(crate) allowed: Vec<(IpVersion, Subnet)>,
    is_initiator: bool,
    /// The address to which the kernel sends.
    pub(crate) endpoint: Option<SocketAddrV4>,
    /// By this host's clock; `None` before the first handshake.
    pub(crate) last_handshake: Option<SystemTime>,
}

impl KnownPeer {
    /// Whether the peer has these settings. Its address may be another one: see [`Peer::endpoint`].
    pub(crate) fn matches(&self, peer: &Peer) -> bool {
        let allowed = |version| self.allowed.contains(&(version, peer.allowed));
        let has_all = self.allowed.len() == VERSIONS.len() && VERSIONS.into_iter().all(allowed);
        has_all && self.is_initiator == peer.is_initiator
    }
}

/// A change of a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Adds the peer, or changes its settings. Further addresses that are allowed stay allowed.
    Put(Peer),
    /// Lets this host open the connection to a known peer.
    Initiate(PublicKey),
    /// Changes the address of a known peer, and keeps the connection.
    Move(PublicKey, SocketAddrV4),
    Remove(PublicKey),
}

/// Creates the interface, down and without keys. Fails with EOPNOTSUPP on a kernel without WireGuard.
pub(crate) fn add(batch: &mut Batch, name: &str, group: u32, mtu: Option<u32>) {
    let flags = flag::CREATE | flag::EXCLUSIVE;
    batch.add("create the encrypted tunnel", uapi::NEWLINK, flags, &link::header(0, 0, 0), |link| {
        link.text(uapi::IFNAME, name);
        link.u32(uapi::GROUP, group);
        if let Some(mtu) = mtu {
            link.u32(uapi::MTU, mtu);
        }
        link.nest(uapi::LINKINFO, |info| info.text(uapi::INFO_KIND, KIND));
    });
}

/// Configures WireGuard interfaces of the namespace in which it was opened.
pub(crate) struct Control {
    socket: Socket,
    /// The number of the generic netlink family, which each boot assigns.
    family: u16,
}

impl Control {
    /// Returns `None` if the kernel has no WireGuard, or has not loaded it because there is no interface yet.
    pub(crate) fn open() -> Result<Option<Control>, Error> {
        let mut socket = Socket::open(super::Protocol::Generic)?;
        let mut batch = Batch::new();
        let header = header(uapi::GET_FAMILY);
        batch.add("find WireGuard", uapi::CONTROL, 0, &header, |m| m.text(uapi::FAMILY_NAME, KIND));
        let mut family = None;
        let found = socket.request(&mut batch, |body| {
            let id = body.get(header.len()..).and_then(|body| find(body, &[uapi::FAMILY_ID]));
            family = family.or(id.and_then(read_u16).map(u16::from_ne_bytes));
        });
        match found {
            Err(error) if error.refusal() == Some(rustix::io::Errno::NOENT) => Ok(None),
            other => other.map(|()| family.map(|family| Control { socket, family })),
        }
    }

    pub(crate) fn device(&mut self, index: u32) -> Result<Device, Error> {
        self.socket.dump(
            "list the peers of the encrypted tunnel",
            self.family,
            &header(uapi::GET_DEVICE),
            |message| message.u32(uapi::DEVICE_INDEX, index),
            |device: &mut Device, body| parse(device, body),
        )
    }

    pub(crate) fn set_key(&mut self, index: u32, key: &PrivateKey) -> Result<(), Error> {
        self.set("set the key of the encrypted tunnel", index, |device| {
            device.bytes(uapi::DEVICE_PRIVATE_KEY, key.as_bytes());
        })
    }

    /// Sets the UDP port to which peers send. Fails with EADDRINUSE if the interface is up and the port is taken.
    pub(crate) fn set_port(&mut self, index: u32, port: u16) -> Result<(), Error> {
        self.set("set the port of the encrypted tunnel", index, |device| {
            device.bytes(uapi::DEVICE_PORT, &port.to_ne_bytes());
        })
    }

    pub(crate) fn change_peers(&mut self, index: u32, changes: &[Change]) -> Result<(), Error> {
        /// Keeps a message below the 64 KiB of an attribute.
        const PEERS_PER_MESSAGE: usize = 200;
        for changes in changes.chunks(PEERS_PER_MESSAGE) {
            self.set("set the peers of the encrypted tunnel", index, |device| {
                device.nest(uapi::DEVICE_PEERS, |peers| {
                    changes.iter().for_each(|change| peers.nest(0, |peer| write(peer, change)));
                });
            })?;
        }
        Ok(())
    }

    fn set(
        &mut self,
        step: &'static str,
        index: u32,
        settings: impl FnOnce(&mut Attributes<'_>),
    ) -> Result<(), Error> {
        let mut batch = Batch::new();
        batch.add(step, self.family, 0, &header(uapi::SET_DEVICE), |device| {
            device.u32(uapi::DEVICE_INDEX, index);
            settings(device);
        });
        self.socket.execute(&mut batch)
    }
}

/// `struct genlmsghdr`, with version 1 of the family.
fn header(command: u8) -> [u8; 4] {
    [command, 1, 0, 0]
}

fn write(message: &mut Attributes<'_>, change: &Change) {
    /// An idle connection is refreshed this often, so that firewalls between the hosts do not forget it. The kernel
    /// sends the first packet when this is set.
    const KEEPALIVE_SECONDS: u16 = 25;
    match change {
        Change::Put(peer) => {
            let keepalive = if peer.is_initiator { KEEPALIVE_SECONDS } else { 0 };
            message.bytes(uapi::PEER_PUBLIC_KEY, peer.key.as_bytes());
            message.bytes(uapi::PEER_ENDPOINT, &socket_address(peer.endpoint));
            write_allowed(message, peer.allowed);
            message.bytes(uapi::PEER_KEEPALIVE, &keepalive.to_ne_bytes());
        }
        Change::Initiate(key) => {
            message.bytes(uapi::PEER_PUBLIC_KEY, key.as_bytes());
            message.u32(uapi::PEER_FLAGS, uapi::UPDATE_ONLY);
            message.bytes(uapi::PEER_KEEPALIVE, &KEEPALIVE_SECONDS.to_ne_bytes());
        }
        Change::Move(key, endpoint) => {
            message.bytes(uapi::PEER_PUBLIC_KEY, key.as_bytes());
            message.u32(uapi::PEER_FLAGS, uapi::UPDATE_ONLY);
            message.bytes(uapi::PEER_ENDPOINT, &socket_address(*endpoint));
        }
        Change::Remove(key) => {
            message.bytes(uapi::PEER_PUBLIC_KEY, key.as_bytes());
            message.u32(uapi::PEER_FLAGS, uapi::REMOVE_PEER);
        }
    }
}

fn write_allowed(message: &mut Attributes<'_>, subnet: Subnet) {
    message.nest(uapi::PEER_ALLOWED, |all| {
        for version in VERSIONS {
            all.nest(0, |allowed| {
                allowed.bytes(uapi::ALLOWED_FAMILY, &u16::from(version.family()).to_ne_bytes());
                allowed.bytes(uapi::ALLOWED_ADDRESS, &version.octets(subnet.network()));
                allowed.u8(uapi::ALLOWED_PREFIX, version.prefix(subnet));
            });
        }
    });
}

/// `struct sockaddr_in`.
fn socket_address(address: SocketAddrV4) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..2].copy_from_slice(&uapi::AF_INET.to_ne_bytes());
    bytes[2..4].copy_from_slice(&address.port().to_be_bytes());
    bytes[4..8].copy_from_slice(&address.ip().octets());
    bytes
}

/// Adds the contents of one message. A long list of peers has several, and the addresses of a peer can continue in the
/// next one.
fn parse(device: &mut Device, body: &[u8]) {
    let Some(body) = body.get(header(0).len()..) else { return };
    device.key = device.key.or(find(body, &[uapi::DEVICE_PUBLIC_KEY]).and_then(key));
    if let Some(port) = find(body, &[uapi::DEVICE_PORT]).and_then(read_u16) {
        device.port = u16::from_ne_bytes(port);
    }
    let peers = attributes(find(body, &[uapi::DEVICE_PEERS]).unwrap_or_default());
    for peer in peers.filter_map(|(_, peer)| parse_peer(peer)) {
        match device.peers.last_mut().filter(|last| last.key == peer.key) {
            Some(last) => last.allowed.extend(peer.allowed),
            None => device.peers.push(peer),
        }
    }
}

fn parse_peer(peer: &[u8]) -> Option<KnownPeer> {
    let subnet = |allowed: &[u8]| {
        let address = find(allowed, &[uapi::ALLOWED_ADDRESS])?;
        let version = if address.len() == 4 { IpVersion::V4 } else { IpVersion::V6 };
        Some((version, version.subnet(address, *find(allowed, &[uapi::ALLOWED_PREFIX])?.first()?)?))
    };
    let allowed = attributes(find(peer, &[uapi::PEER_ALLOWED]).unwrap_or_default());
    let keepalive = find(peer, &[uapi::PEER_KEEPALIVE]).unwrap_or_default();
    Some(KnownPeer {
        key: key(find(peer, &[uapi::PEER_PUBLIC_KEY])?)?,
        allowed: allowed.filter_map(|(_, allowed)| subnet(allowed)).collect(),
        endpoint: find(peer, &[uapi::PEER_ENDPOINT]).and_then(parse_socket_address),
        is_initiator: keepalive.iter().any(|byte| *byte != 0),
        last_handshake: find(peer, &[uapi::PEER_LAST_HANDSHAKE]).and_then(time),
    })
}

fn parse_socket_address(bytes: &[u8]) -> Option<SocketAddrV4> {
    Some(SocketAddrV4::new(read_u32(bytes.get(4..)?)?.into(), u16::from_be_bytes(read_u16(bytes.get(2..)?)?)))
}

fn key(bytes: &[u8]) -> Option<PublicKey> {
    bytes.try_into().ok().map(PublicKey::new)
}

/// Parses `struct __kernel_timespec`, which is zero for "never".
fn time(bytes: &[u8]) -> Option<SystemTime> {
    let (seconds, nanoseconds) = bytes.split_at_checked(8)?;
    let seconds = u64::from_ne_bytes(seconds.try_into().ok()?);
    let nanoseconds = u64::from_ne_bytes(nanoseconds.try_into().ok()?);
    let since_epoch = Duration::from_secs(seconds) + Duration::from_nanos(nanoseconds);
    (!since_epoch.is_zero()).then(|| SystemTime::UNIX_EPOCH + since_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel splits the list where a message is full.
    #[test]
    fn a_peer_whose_addresses_continue_in_the_next_message_is_one_peer() {
        let subnet: Subnet = "10.64.2.0/23".parse().unwrap();
        let peer = Peer {
            key: PublicKey::new([7; 32]),
            endpoint: "192.0.2.2:7480".parse().unwrap(),
            allowed: subnet,
            is_initiator: true,
        };
        let message = |write: &dyn Fn(&mut Attributes<'_>)| {
            let peers = Attributes::collect(|device| {
                device.nest(uapi::DEVICE_PEERS, |peers| peers.nest(0, |peer| write(peer)));
            });
            [&header(0)[..], &peers].concat()
        };
        let mut whole = Device::default();
        parse(&mut whole, &message(&|message| write(message, &Change::Put(peer))));
        assert!(whole.peers[0].matches(&peer), "{whole:?}");

        let mut device = Device::default();
        parse(
            &mut device,
            &message(&|message| {
                message.bytes(uapi::PEER_PUBLIC_KEY, peer.key.as_bytes());
                message.bytes(uapi::PEER_KEEPALIVE, &25u16.to_ne_bytes());
                message.bytes(uapi::PEER_ENDPOINT, &socket_address(peer.endpoint));
            }),
        );
        parse(
            &mut device,
            &message(&|message| {
                message.bytes(uapi::PEER_PUBLIC_KEY, peer.key.as_bytes());
                write_allowed(message, subnet);
            }),
        );
        assert_eq!(device.peers, whole.peers);
    }
}

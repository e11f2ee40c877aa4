//! The configuration of a network, and the names of kernel objects that follow from it.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
};

use crate::{PublicKey, Subnet};

/// The configuration of a host's network. Two networks on one host need different names and subnets.
#[derive(Debug, Clone)]
pub struct Config {
    /// The prefix of everything that the network creates: the bridge `<name>0`, the tunnels `<name>-vxlan` and
    /// `<name>-wg`, the firewall tables `<name>` and link groups. At most eight lower-case letters, digits and dashes,
    /// starting with a letter.
    pub name: String,
    /// The subnet of the sandboxes; the bridge has its first address.
    pub subnet: Subnet,
    /// The directory in which the namespaces of sandboxes are pinned, for example `/run/wharf/netns`. It must contain
    /// nothing else.
    pub state_dir: PathBuf,
    /// The MTU of the bridge and the sandboxes in bytes. By default the largest that fits into the overlay, or the
    /// kernel's 1500.
    pub mtu: Option<u32>,
    /// The overlay that connects sandboxes of several hosts; see [`crate::Network::connect`].
    pub overlay: Option<Overlay>,
    /// The number of sandboxes that are created in advance, which makes creating one ten times faster. Each takes about
    /// 200 KiB of kernel memory.
    pub pool_size: usize,
    pub new_sandboxes: NewSandboxes,
}

/// The overlay that joins the sandboxes of several hosts into one network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// The address by which the other hosts know this one.
    pub address: Ipv4Addr,
    /// The VXLAN network identifier, 24 bits. It is the same on all hosts of a network, and different for another
    /// network on the same hosts.
    pub network: u32,
}

impl Overlay {
    /// The UDP port to which hosts send the packets of both kinds of tunnels. It is not the standard port of VXLAN or
    /// WireGuard, which other programs use.
    pub const PORT: u16 = 7_480;
    /// The UDP port on which the kernel expects VXLAN packets while WireGuard has the other one. Nobody sends to it:
    /// the firewall changes the port of packets that have arrived (`firewall/tunnel.rs`).
    pub const VXLAN_PORT_BESIDE_WIREGUARD: u16 = 7_481;
}

/// Whether other hosts see this one at an address that it does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nat {
    None,
    Present,
}

/// Another host of the overlay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its [`Overlay::address`].
    pub address: Ipv4Addr,
    /// The subnet of its sandboxes.
    pub subnet: Subnet,
    /// The key with which it encrypts. `None` if it cannot.
    pub key: Option<PublicKey>,
    pub path: PeerPath,
}

/// The addresses of a peer as this host sees them. They differ from its own behind NAT, and with several networks.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PeerPath {
    pub reach: Reach,
    /// Further addresses from which the peer sends.
    pub sources: BTreeSet<Ipv4Addr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Reach {
    /// [`Peer::address`] is tried.
    #[default]
    Unknown,
    /// This host can connect to the peer at this address.
    Direct(Ipv4Addr),
    /// The peer is behind a router, which lets only answers in.
    Answering(SocketAddrV4),
}

impl Peer {
    /// Returns the destination of packets.
    pub fn endpoint(&self) -> SocketAddrV4 {
        match self.path.reach {
            Reach::Unknown => SocketAddrV4::new(self.address, Overlay::PORT),
            Reach::Direct(address) => SocketAddrV4::new(address, Overlay::PORT),
            Reach::Answering(endpoint) => endpoint,
        }
    }
}

/// An error that explains why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("`{0}` cannot name a network: use 1 to 8 lower-case letters, digits and dashes, a letter first")]
    Name(String),
    #[error("{0} cannot hold sandboxes: choose a prefix length between 8 and 30")]
    Prefix(Subnet),
    #[error("{0} cannot be the number of an overlay: it has 24 bits")]
    Overlay(u32),
}

/// The names of all kernel objects of one network.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    pub(crate) bridge: String,
    /// The interface of the VXLAN tunnel.
    pub(crate) vxlan: String,
    /// The interface of the WireGuard tunnel.
    pub(crate) wireguard: String,
    /// The link group of both interfaces.
    pub(crate) tunnel_group: u32,
    pub(crate) table: String,
    /// The firewall table of network policies.
    pub(crate) policy_table: String,
    /// The link group of the host's ends of all veth pairs.
    pub(crate) group: u32,
}

/// Who may connect to a sandbox before [`crate::Network::restrict`] mentions it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewSandboxes {
    /// Everybody. For networks without policies.
    Open,
    /// Nobody.
    Closed,
}

impl Config {
    /// Returns a configuration with the kernel's default MTU, no overlay and an empty pool.
    pub fn new(name: impl Into<String>, subnet: Subnet, state_dir: impl Into<PathBuf>) -> Config {
        Config {
            name: name.into(),
            subnet,
            state_dir: state_dir.into(),
            mtu: None,
            overlay: None,
            pool_size: 0,
            new_sandboxes: NewSandboxes::Open,
        }
    }

    pub(crate) fn names(&self) -> Result<Names, ConfigError> {
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let name = &self.name;
        let starts_well = name.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase());
        if !starts_well || name.len() > 8 || !name.bytes().all(allowed) {
            return Err(ConfigError::Name(name.clone()));
        }
        if !(8..=30).contains(&self.subnet.prefix()) {
            return Err(ConfigError::Prefix(self.subnet));
        }
        if let Some(Overlay { network, .. }) = self.overlay.filter(|overlay| overlay.network >> 24 != 0) {
            return Err(ConfigError::Overlay(network));
        }
        let vxlan = format!("{name}-vxlan");
        Ok(Names {
            bridge: format!("{name}0"),
            tunnel_group: group(&vxlan),
            vxlan,
            wireguard: format!("{name}-wg"),
            table: name.clone(),
            policy_table: format!("{name}-policy"),
            group: group(name),
        })
    }
}

/// Derives a link group from the name, by FNV-1a. The highest bit is set to stay clear of the small numbers that
/// administrators choose.
fn group(name: &str) -> u32 {
    let hash =
        name.bytes().fold(0x811c_9dc5u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash | OUR_GROUPS
}

const OUR_GROUPS: u32 = 1 << 31;

/// Whether a link group belongs to a network of this crate, whatever its name.
pub(crate) fn is_our_group(group: u32) -> bool {
    group & OUR_GROUPS != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_subnets() {
        for (name, subnet, expected) in [
            ("wharf", "10.201.0.0/16", Ok("wharf0")),
            ("a-2", "10.201.0.0/30", Ok("a-2" /* the bridge */)),
            ("", "10.201.0.0/16", Err("cannot name a network")),
            ("wharfwharf", "10.201.0.0/16", Err("cannot name a network")),
            ("../x", "10.201.0.0/16", Err("cannot name a network")),
            ("Wharf", "10.201.0.0/16", Err("cannot name a network")),
            ("wharf", "10.201.0.0/31", Err("choose a prefix length")),
            ("wharf", "0.0.0.0/0", Err("choose a prefix length")),
        ] {
            let config = Config::new(name, subnet.parse().unwrap(), "/nowhere");
            match (config.names(), expected) {
                (Ok(names), Ok(expected)) => assert!(names.bridge.starts_with(expected)),
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (seen, expected) => panic!("{name} {subnet}: {seen:?} instead of {expected:?}"),
            }
        }
        assert_ne!(group("wharf"), group("wharf2"));
    }
}

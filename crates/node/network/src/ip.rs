//! The versions of IP. Sandboxes have an address of each, if the kernel of the host has IPv6.
//!
//! The IPv6 address of a sandbox is a constant prefix, followed by its IPv4 address: `10.64.2.3` is
//! `fd77:6861:7266::a40:203`. It therefore needs no allocation and no configuration, and every host knows it. The same
//! holds for gateways and subnets. This crate stores IPv4 addresses only, and converts them in messages to the kernel.

use std::net::{IpAddr, Ipv4Addr};

use ::subnet::{IPV6_PREFIX, ipv6_address};
pub(crate) use subnet::sandbox_address;

use crate::Subnet;

/// A version of IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum IpVersion {
    V4,
    V6,
}

/// The byte of an IPv6 address that tells gateways of tunnels from sandboxes.
const TUNNELS_AT: usize = 7;
const TUNNELS: u8 = 1;

impl IpVersion {
    /// `AF_INET` or `AF_INET6`.
    pub(crate) fn family(self) -> u8 {
        match self {
            IpVersion::V4 => 2,
            IpVersion::V6 => 10,
        }
    }

    /// Returns the address of a sandbox or gateway as it is in packets.
    pub(crate) fn octets(self, address: Ipv4Addr) -> Vec<u8> {
        match self {
            IpVersion::V4 => address.octets().to_vec(),
            IpVersion::V6 => ipv6_address(address).octets().to_vec(),
        }
    }

    /// Returns the address of the gateway at the other end of a tunnel.
    ///
    /// The kernel refuses an IPv6 gateway that it reaches through another link, as while a peer moves from one tunnel
    /// to another. These gateways therefore have a range that is not routed: `fd77:6861:7266:1::/96`.
    pub(crate) fn tunnel_gateway(self, gateway: Ipv4Addr) -> Vec<u8> {
        let mut octets = self.octets(gateway);
        if self == IpVersion::V6 {
            octets[TUNNELS_AT] = TUNNELS;
        }
        octets
    }

    /// Returns the IPv4 address of the gateway at the other end of a tunnel.
    pub(crate) fn of_tunnel_gateway(self, octets: &[u8]) -> Option<Ipv4Addr> {
        let mut octets = octets.to_vec();
        if self == IpVersion::V6 {
            let number = octets.get_mut(TUNNELS_AT).filter(|number| **number == TUNNELS)?;
            *number = 0;
        }
        self.address(&octets)
    }

    /// Returns the length of a subnet's prefix.
    pub(crate) fn prefix(self, subnet: Subnet) -> u8 {
        match self {
            IpVersion::V4 => subnet.prefix(),
            IpVersion::V6 => IPV6_PREFIX.len() as u8 * 8 + subnet.prefix(),
        }
    }

    /// Returns the subnet with this address and length of its prefix. `None` for IPv6 addresses of other networks.
    pub(crate) fn subnet(self, octets: &[u8], prefix: u8) -> Option<Subnet> {
        let prefix = match self {
            IpVersion::V4 => prefix,
            IpVersion::V6 => prefix.checked_sub(IPV6_PREFIX.len() as u8 * 8)?,
        };
        Subnet::containing(self.address(octets)?, prefix)
    }

    /// Returns the IPv4 address of the sandbox or gateway with this address. `None` for IPv6 addresses of other
    /// networks.
    pub(crate) fn address(self, octets: &[u8]) -> Option<Ipv4Addr> {
        let octets = match self {
            IpVersion::V4 => octets,
            IpVersion::V6 => octets.strip_prefix(&IPV6_PREFIX)?,
        };
        <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
    }
}

/// Parses an address of either version.
pub(crate) fn parse_address(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Returns the Internet checksum of a header whose own checksum is zero. Source: RFC 1071.
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words =
        bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | pair.get(1).copied().map_or(0, u32::from));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !sum as u16
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    #[test]
    fn checksums_add_every_carry() {
        for (bytes, expected) in [
            // The example of RFC 1071, section 3.
            (&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7][..], !0xddf2),
            // Adding the first carry causes a second one.
            (&[0xff, 0xff, 0xff, 0xff, 0x00, 0x01], !0x0001),
            (&[0x12], !0x1200),
        ] {
            assert_eq!(checksum(bytes), expected, "{} bytes", bytes.len());
        }
    }

    #[test]
    fn addresses_and_subnets_of_both_versions_are_converted() {
        let (subnet, address) = ("10.64.2.0/23".parse::<Subnet>().unwrap(), Ipv4Addr::new(10, 64, 2, 3));
        for version in [IpVersion::V4, IpVersion::V6] {
            let octets = version.octets(address);
            assert_eq!(version.address(&octets), Some(address));
            assert_eq!(version.subnet(&octets, version.prefix(subnet)), Some(subnet));
            assert_eq!(version.of_tunnel_gateway(&version.tunnel_gateway(address)), Some(address));
        }
        let foreign: Ipv6Addr = "2001:db8::a40:203".parse().unwrap();
        assert_eq!(IpVersion::V6.address(&foreign.octets()), None);
        assert_eq!(sandbox_address(foreign.into()), None);
        for own in [address.into(), ipv6_address(address).into()] {
            assert_eq!(sandbox_address(own), Some(address));
        }
        assert_eq!(IpVersion::V6.subnet(&ipv6_address(address).octets(), 64), None);
    }
}

//! The IPv6 addresses of sandboxes and gateways. Each is a constant prefix, followed by the IPv4 address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A unique local prefix, in which the letters `wharf` are the 40 bits that identify a network. Source: RFC 4193.
pub const IPV6_PREFIX: [u8; 12] = [0xfd, b'w', b'h', b'a', b'r', b'f', 0, 0, 0, 0, 0, 0];

/// Returns the IPv6 address of the sandbox with this IPv4 address: `fd77:6861:7266::a40:203` for `10.64.2.3`.
pub fn ipv6_address(address: Ipv4Addr) -> Ipv6Addr {
    let mut octets = [0; 16];
    octets[..12].copy_from_slice(&IPV6_PREFIX);
    octets[12..].copy_from_slice(&address.octets());
    octets.into()
}

/// Returns the IPv4 address of the sandbox with this IPv6 address. `None` for addresses of other networks.
pub fn ipv4_address(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let octets = address.octets();
    let own: [u8; 4] = octets.strip_prefix(&IPV6_PREFIX)?.try_into().ok()?;
    Some(own.into())
}

/// Returns an IPv4 address, or that of the sandbox or gateway with this IPv6 address. `None` for others.
pub fn sandbox_address(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(address) => ipv4_address(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_contain_the_ipv4_address() {
        let address = Ipv4Addr::new(10, 64, 2, 3);
        assert_eq!(ipv6_address(address).to_string(), "fd77:6861:7266::a40:203");
        assert_eq!(ipv4_address(ipv6_address(address)), Some(address));
        assert_eq!(ipv4_address("2001:db8::a40:203".parse().unwrap()), None);
    }
}

//! The addresses at which clouds offer the credentials of a host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{AddressRange, Ipv6Subnet, Subnet};

/// Returns the link-local ranges, and the documented addresses of metadata services outside of them.
pub fn link_local_ranges() -> impl Iterator<Item = AddressRange> {
    let ipv4 = [
        // RFC 3927.
        (Ipv4Addr::new(169, 254, 0, 0), 16),
        // Alibaba Cloud, and the WireServer of Azure.
        (Ipv4Addr::new(100, 100, 100, 200), 32),
        (Ipv4Addr::new(168, 63, 129, 16), 32),
    ];
    let ipv6 = [
        // RFC 4291 section 2.5.6.
        (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10),
        // AWS, and Google Cloud.
        (Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0), 64),
        (Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254), 128),
    ];
    let ipv4 = ipv4.into_iter().filter_map(|(address, prefix)| Subnet::containing(address, prefix));
    let ipv6 = ipv6.into_iter().filter_map(|(address, prefix)| Ipv6Subnet::containing(address, prefix));
    ipv4.map(AddressRange::V4).chain(ipv6.map(AddressRange::V6))
}

/// Whether an address, also an IPv4 address in IPv6 form, is in one of the [`link_local_ranges`].
pub fn is_link_local(address: IpAddr) -> bool {
    link_local_ranges().any(|range| range.contains(address.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_link_local_addresses_in_all_forms() {
        assert_eq!(link_local_ranges().count(), 6);
        let check = |text: &str| is_link_local(text.parse().unwrap());
        assert_eq!(["169.254.77.77", "::ffff:169.254.77.77", "febf::77"].map(check), [true; 3]);
        assert_eq!(["169.255.0.1", "100.100.100.1", "fec0::77"].map(check), [false; 3]);
    }
}

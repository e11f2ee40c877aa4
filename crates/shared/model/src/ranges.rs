//! The address range of a cluster's replicas, which is divided into one subnet for each node.

use std::net::Ipv4Addr;

use crate::Subnet;

/// The address range of all replicas, and the prefix length of the subnets of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaRange {
    range: Subnet,
    node_prefix: u8,
}

/// Why an address range cannot be used for replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error(
        "{range} cannot be divided into subnets of nodes: its prefix length must be from 8 to {}",
        ReplicaRange::NODE_PREFIX
    )]
    Prefix { range: Subnet },
    #[error("{range} has addresses that no host can have, such as those of loopback or multicast")]
    Reserved { range: Subnet },
}

impl ReplicaRange {
    /// The prefix length of a node's subnet, which has room for 509 replicas.
    pub const NODE_PREFIX: u8 = 23;

    /// Divides a range. Its prefix length must be from 8 to [`Self::NODE_PREFIX`].
    pub fn new(range: Subnet) -> Result<ReplicaRange, RangeError> {
        match range.prefix() {
            8..=Self::NODE_PREFIX => Ok(ReplicaRange { range, node_prefix: Self::NODE_PREFIX }),
            _ => Err(RangeError::Prefix { range }),
        }
    }

    /// Divides a range that a user has entered. It must not contain loopback, link-local or multicast addresses.
    pub fn from_user(range: Subnet) -> Result<ReplicaRange, RangeError> {
        let is_reserved = |address: Ipv4Addr| {
            address.is_loopback() || address.is_link_local() || matches!(address.octets()[0], 0 | 224..)
        };
        match is_reserved(range.network()) || is_reserved(range.broadcast()) {
            true => Err(RangeError::Reserved { range }),
            false => ReplicaRange::new(range),
        }
    }

    pub fn range(self) -> Subnet {
        self.range
    }

    /// Returns the last quarter of the range, for the virtual addresses of services. `None` if the range has less than 128
    /// subnets of nodes, which are then needed for nodes.
    ///
    /// Nodes get the first free subnets, and only use this quarter when all others are taken.
    pub fn virtual_addresses(self) -> Option<Subnet> {
        let quarter = self.range.prefix() + 2;
        (self.range.prefix() <= 16).then(|| Subnet::containing(self.range.broadcast(), quarter)).flatten()
    }

    /// Iterates over the subnets for nodes, in the order of their addresses.
    pub fn node_subnets(self) -> impl Iterator<Item = Subnet> {
        let count = 1u32 << (self.node_prefix - self.range.prefix());
        let (first, size) = (self.range.network().to_bits(), 1u32 << (32 - self.node_prefix));
        (0..count).filter_map(move |index| {
            Subnet::containing(Ipv4Addr::from_bits(first + index * size), self.node_prefix)
        })
    }
}

impl Default for ReplicaRange {
    /// Returns 10.64.0.0/10, which has room for 8,192 nodes.
    fn default() -> ReplicaRange {
        ReplicaRange { range: Subnet::PRIVATE_QUARTER, node_prefix: Self::NODE_PREFIX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_subnets_are_in_the_range_and_do_not_overlap() {
        let range = ReplicaRange::new("10.9.0.0/20".parse().unwrap()).unwrap();
        let subnets: Vec<Subnet> = range.node_subnets().collect();
        let texts: Vec<String> = subnets.iter().map(ToString::to_string).collect();
        assert_eq!(texts[..2], ["10.9.0.0/23", "10.9.2.0/23"]);
        assert_eq!((subnets.len(), texts[7].as_str()), (8, "10.9.14.0/23"));
        for (index, one) in subnets.iter().enumerate() {
            assert!(
                range.range().overlaps(*one) && subnets[..index].iter().all(|other| !other.overlaps(*one))
            );
        }
        assert_eq!(ReplicaRange::default().node_subnets().count(), 8_192);
        assert_eq!(ReplicaRange::default().virtual_addresses(), "10.112.0.0/12".parse().ok());
        assert_eq!(range.virtual_addresses(), None);
        assert!(ReplicaRange::new("10.0.0.0/24".parse().unwrap()).is_err());
        let chosen = |range: &str| ReplicaRange::from_user(range.parse().unwrap()).is_ok();
        assert_eq!(
            ["172.24.0.0/14", "127.0.0.0/8", "224.0.0.0/8", "10.0.0.0/24"].map(chosen),
            [true, false, false, false]
        );
    }
}

//! Weights of a load balancer.

use std::{collections::BTreeSet, net::Ipv4Addr};

/// The part of the new connections that some backends get together, however many they are. The other backends get the
/// rest. A share has no effect unless there are backends of both kinds.
///
/// With session affinity, it is a part of the clients, and they stay in it when it grows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// 1 to 99. Other numbers count as the nearest of these.
    pub percent: u8,
    pub addresses: BTreeSet<Ipv4Addr>,
}

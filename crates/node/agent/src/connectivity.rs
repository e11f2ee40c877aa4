//! The network between replicas: the load balancer of this host, and the hosts that it sends connections to.

pub(crate) mod ipv6_ports;
pub(crate) mod load_balancer;
pub(crate) mod own_addresses;
pub(crate) mod packet_loss;
pub(crate) mod paths;
pub(crate) mod peer_paths;
pub(crate) mod reachability;
pub(crate) mod resolver;

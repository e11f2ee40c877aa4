//! The DNS resolver that every node runs for its replicas.
//!
//! It answers names of services from a local copy of the cluster's directory, so they resolve without any server. All
//! other names go to the host's resolvers, or to the caller's own. `core` decides, and the other modules do the I/O.
//!
//! | name | records |
//! |---|---|
//! | `SERVICE.NAMESPACE.wharf.internal` | A: the virtual address, or those of all ready replicas |
//! | `SLOT.SERVICE.NAMESPACE.wharf.internal` | A: the ready replicas of one slot |
//! | `SERVICE-SLOT.NAMESPACE.wharf.internal` | the same, by the host name of these replicas |
//! | `tasks.SERVICE.NAMESPACE.wharf.internal` | A: all ready replicas, as in Docker Swarm |
//! | `ALIAS.NAMESPACE.wharf.internal` | A: those of all services with this alias, only for callers of the namespace |
//! | `_PORT._tcp.SERVICE.NAMESPACE.wharf.internal`, or `_udp` | SRV: one for each slot with a ready replica |
//! | an address of a service or replica in `in-addr.arpa` or `ip6.arpa` | PTR |
//!
//! The caller's namespace and the domain can be omitted. Dual-stack services have AAAA records beside the A records.

mod core;
mod exchange;
mod failover;
mod forward;
mod queue;
mod server;
mod tcp;
mod upstreams;

pub use core::zone::{Caller, ServicePort, ServiceRecords, Zone};
pub use server::{Server, Sockets, serve};

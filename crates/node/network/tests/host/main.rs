//! Tests of the network on the real kernel, with real packets. They need root, `ip` of iproute2 and `nft` of nftables,
//! which the network itself does not use.
//!
//! Each test runs on its own simulated host (`test_host.rs`): network and mount namespaces with an external host as
//! neighbour. The real host is not changed, and tests run in parallel.

#![allow(clippy::unwrap_used, reason = "all of this is tests, also what they share")]

mod addresses;
mod test_host;

mod affinity;
mod change;
mod crash;
mod encryption;
mod enter;
mod holding;
mod hosts;
mod ipv6;
mod isolation;
mod link_local;
mod lost_host;
mod policies;
mod port_options;
mod proxy;
mod reach;
mod resolver;
mod routing;
mod shares;
mod sources;
mod static_rules;
mod virtual_addresses;

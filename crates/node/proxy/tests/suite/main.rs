//! The proxy on loopback. Most tests play both the client and the replicas, byte by byte and in a fixed order.

#![allow(clippy::unwrap_used)] // Clippy exempts tests, but not the functions around them.

mod applications;
mod bodies;
mod deploys;
mod forward_auth;
mod frames;
mod http2;
mod limits;
mod retries;
mod routing;
mod setup;
mod starts;
mod tls;
mod visitors;
mod wire;

//! The limits that bound the time and memory that clients can use. deploy/reference/routes.md lists them for users.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};

/// Limit of the request line and the headers of a request.
pub(crate) const MAX_HEAD_BYTES: u32 = 32 << 10;
/// Limit of each buffer of a connection or stream, and so of the head of a response.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;
/// Limit of the concurrent requests on one HTTP/2 connection, of a client or to a replica.
pub(crate) const MAX_STREAMS: u32 = 100;
/// The bytes of a body that an HTTP/2 replica may send ahead.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The same for a client, which can be far away. An upload advances by at most this much in each round trip.
pub(crate) const UPLOAD_WINDOW_BYTES: u32 = 3 << 20;
/// The bytes of all bodies that an HTTP/2 client may send ahead. One stalled upload leaves room for others.
pub(crate) const CLIENT_WINDOW_BYTES: u32 = 4 << 20;
/// Limit of the responses that one thread compresses at a time. Further ones are sent uncompressed.
pub(crate) const MAX_ENCODERS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Further connections wait in the kernel's queue. The same number limits running requests, which then get a 503.
    pub connections: usize,
    /// Limit of the requests that wait for a replica to become ready.
    pub held_requests: usize,
    /// For the PROXY header and the TLS handshake together.
    pub handshake: Duration,
    /// For the first byte of a connection's first request, and then for the rest of each head.
    pub head: Duration,
    /// How long a connection may have no request.
    pub keep_alive: Duration,
}

impl Default for Limits {
    /// Leaves a quarter of the open files that the process may have to the connections to replicas.
    fn default() -> Limits {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = (files.saturating_sub(64) / 4 * 3).clamp(16, 50_000) as usize;
        Limits {
            connections,
            held_requests: (connections / 2).min(10_000),
            handshake: Duration::from_secs(10),
            head: Duration::from_secs(30),
            keep_alive: Duration::from_secs(120),
        }
    }
}

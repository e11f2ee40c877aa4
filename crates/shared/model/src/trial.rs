//! Trial requests: during a rollout, the leader lets nodes ask a replica of the old and of the new revision for a route.

use crate::{HostName, ReplicaId};

/// A GET request that a node sends to one of its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrialRequest {
    pub replica: ReplicaId,
    pub port: u16,
    pub host: HostName,
    pub path: String,
    /// Whether visitors use HTTPS. Many programs only redirect unless they are told so.
    pub is_secure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialAnswer {
    pub replica: ReplicaId,
    /// `None` if there was no HTTP response within [`TrialRequest::TIMEOUT`].
    pub status: Option<u16>,
}

impl TrialRequest {
    pub const TIMEOUT: crate::Millis = crate::Millis::from_secs(5);
}

/// Whether an HTTP status says that a program has failed. 501 and 505 only say that it does not understand the request.
pub fn is_server_error(status: u16) -> bool {
    status >= 500 && !matches!(status, 501 | 505)
}

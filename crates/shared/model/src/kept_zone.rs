//! The DNS zones in which the cluster keeps the A and AAAA records of its routes. The crate `dns_planner` decides.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{ClusterId, HostName, Name, NodeId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptZone {
    /// Written by users.
    pub settings: ZoneSettings,
    /// Written by the leader.
    pub status: ZoneStatus,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneSettings {
    /// The name of a [`crate::DnsZone`].
    pub zone: String,
    pub ttl_seconds: u32,
    /// Whether the records have the main addresses of the nodes in place of their public ones.
    pub is_private: bool,
    /// The names that have records without a route, as targets of CNAME records.
    pub names: BTreeSet<HostName>,
    /// The names whose foreign records are replaced. That is tried once for each generation.
    pub adopted: BTreeSet<HostName>,
    /// Grows with each request of a user.
    pub generation: u64,
    /// The cluster that the marks of the records name.
    pub owner: ClusterId,
    /// The cluster that the owner has replaced. Its records count as those of the owner.
    pub predecessor: Option<ClusterId>,
    /// Set in a restored state, until a user confirms that this cluster is the real one.
    pub is_paused: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneStatus {
    /// The last generation of the settings for which all names were tried.
    pub generation: u64,
    pub hosts: Vec<ZoneHost>,
    /// Sorted. A name is stored before its records are written, and until they are removed.
    pub names: Vec<ZoneName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneHost {
    pub node: NodeId,
    pub name: Name,
    pub listing: HostListing,
    /// The addresses with which it was last listed. Empty if it never was.
    pub addresses: Vec<IpAddr>,
    /// Why it is not [`HostListing::Listed`].
    pub reason: String,
}

/// ```text
/// Absent ─▶ Listed ─▶ Leaving ─▶ Absent
///             └─▶ Last ─┘
/// ```
/// A healthy host returns from each state to `Listed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostListing {
    Listed,
    /// It should leave, but stays in the records because no host is healthy.
    Last,
    /// Its records are being removed, or resolvers may still have them.
    Leaving,
    Absent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneName {
    pub name: HostName,
    pub state: RecordState,
    /// Whether the name had the mark of this cluster when it was last read or written.
    pub is_own: bool,
    /// Explains the state, with advice.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    Pending,
    Kept,
    /// No route has the name any more. Its records stay for a while.
    Unused,
    /// A CNAME record leads to another name of the cluster.
    Alias,
    /// The cluster does not write the records unless a user adopts the name.
    Foreign,
    Failed,
}

impl KeptZone {
    pub const MAX_NAMES: usize = 500;

    /// Whether the cluster owns the records of a name.
    pub fn keeps(&self, name: &HostName) -> bool {
        self.status.names.iter().any(|it| it.name == *name && it.is_own)
    }
}

impl HostListing {
    pub fn has_records(self) -> bool {
        match self {
            HostListing::Listed | HostListing::Last => true,
            HostListing::Leaving | HostListing::Absent => false,
        }
    }
}

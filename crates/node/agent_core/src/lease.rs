//! The lease: the time until which this node may run replicas with `onPartition: stop`. For those with `failover`, it
//! lasts longer by a fixed time.
//!
//! The leader extends the lease with each heartbeat reply. After the lease has expired it replaces these replicas on
//! other nodes, and relies on this node to have stopped them, so that at most one runs. Without a lease none is
//! started, and running ones are drained and stopped. SIGKILL follows [`Settings::LEASE_GRACE`] after the end of the
//! lease, even if their own grace period or the drain is not over. They start again under a new lease if they are still
//! desired.
//!
//! Times are those of the agent's clock, which continues while the host sleeps. If the agent is dead or hangs, the
//! keepers kill their containers at [`Lease::kills_at`]. The agent therefore writes this time to the lease file before
//! it tells the core about a lease.

use model::{Millis, Settings, Timestamp};

use crate::event::ShutdownReason;

/// The latest lease. The default has already expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lease {
    until: Timestamp,
}

impl Lease {
    /// Extends the lease. A delayed heartbeat reply cannot shorten it.
    pub(super) fn renew(&mut self, until: Timestamp) {
        self.until = self.until.max(until);
    }

    /// Returns the lease of a replica with this [`model::ReplicaTemplate::lease_extension`].
    pub(super) fn extended(self, extension: Millis) -> Lease {
        if self == Lease::default() { self } else { Lease { until: self.until + extension } }
    }

    /// Returns the permission of a replica that needs the lease, if that has expired.
    pub(super) fn expired(self, now: Timestamp) -> Option<RunPermission> {
        (self.until <= now).then(|| RunPermission::LeaseExpired { kill_at: self.kills_at() })
    }

    /// Returns the next time at which the permission of such a replica changes.
    pub(super) fn next_change(self, now: Timestamp) -> Option<Timestamp> {
        [self.until, self.kills_at()].into_iter().find(|at| now < *at)
    }

    /// The time at which replicas that still run without a lease are killed.
    fn kills_at(self) -> Timestamp {
        self.until + Settings::LEASE_GRACE
    }
}

/// Whether a replica may run, regardless of its desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunPermission {
    Allowed,
    /// Everything on the host stops.
    ShuttingDown(ShutdownReason),
    /// The replica stops, and is killed at this time.
    LeaseExpired {
        kill_at: Timestamp,
    },
}

impl RunPermission {
    pub(super) fn requires_stop(self) -> bool {
        match self {
            RunPermission::Allowed => false,
            RunPermission::ShuttingDown(_) | RunPermission::LeaseExpired { .. } => true,
        }
    }

    pub(super) fn kill_at(self) -> Option<Timestamp> {
        match self {
            RunPermission::Allowed | RunPermission::ShuttingDown(_) => None,
            RunPermission::LeaseExpired { kill_at } => Some(kill_at),
        }
    }
}

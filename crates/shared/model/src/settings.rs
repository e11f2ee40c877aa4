//! The replicated settings of a cluster, and the heartbeat intervals and timeouts that follow from them.

use crate::{Millis, ReplicaRange, Timestamp};

/// The leader's reply to the heartbeat of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// The number of the heartbeat.
    pub number: u64,
    /// The duration of the lease, from when the agent *sent* the heartbeat. After that, the agent stops replicas that
    /// must not run twice.
    pub lease: Millis,
    /// The time until the next heartbeat.
    pub next: Millis,
    /// The period over which agents spread their attempts to reconnect after they have lost the leader.
    pub scatter: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// A node that has been unreachable for this long counts as down. Also the duration of a lease.
    pub node_lost_after: Millis,
    /// The longest lease that was ever granted. An agent may still hold one of this duration.
    pub longest_lease: Millis,
    /// The address range from which new nodes get their subnets.
    pub replica_range: ReplicaRange,
}

impl Default for Settings {
    fn default() -> Settings {
        let fifteen = Millis::from_secs(15);
        Settings { node_lost_after: fifteen, longest_lease: fifteen, replica_range: ReplicaRange::default() }
    }
}

impl Settings {
    pub const MIN_NODE_LOST_AFTER: Millis = Millis::from_secs(5);
    pub const MAX_NODE_LOST_AFTER: Millis = Millis::from_secs(3_600);
    /// The time between the end of a lease, when its replicas get their stop signal, and SIGKILL.
    pub const LEASE_GRACE: Millis = Millis::from_secs(3);
    /// The time after the end of a lease until its replicas count as stopped: the grace period, and two seconds for
    /// clock drift (500 ppm of the longest lease) and for the kernel to end killed processes.
    pub const LEASE_MARGIN: Millis = Millis::from_secs(5);
    /// Limit of the heartbeats that a server receives per second from all nodes.
    const HEARTBEATS_PER_SECOND: u64 = 500;
    /// The longest heartbeat interval in a cluster with few nodes, regardless of `node_lost_after`.
    const MAX_INTERVAL_OF_FEW: Millis = Millis::from_secs(3);
    /// Limit of the sessions that agents open per second when all of them reconnect.
    const SESSIONS_PER_SECOND: u64 = 1_000;

    /// Returns the interval between heartbeats. A node counts as down after three to five missing ones: three in
    /// clusters with many nodes, to limit their number.
    pub fn heartbeat_interval(&self, nodes: usize) -> Millis {
        let shortest = Millis(self.node_lost_after.0 / 5).min(Settings::MAX_INTERVAL_OF_FEW);
        let longest = Millis(self.node_lost_after.0 / 3);
        let shared = Millis(nodes as u64 * 1_000 / Settings::HEARTBEATS_PER_SECOND);
        shared.clamp(shortest, longest)
    }

    /// Returns [`HeartbeatReply::scatter`]. It is short enough for all nodes to reconnect before they count as down.
    pub fn scatter(&self, nodes: usize) -> Millis {
        let all = Millis(nodes as u64 * 1_000 / Settings::SESSIONS_PER_SECOND);
        all.clamp(Millis(50), Millis(self.node_lost_after.0 / 3))
    }

    /// Returns the reply to a heartbeat in a cluster with this number of nodes.
    pub fn heartbeat_reply(&self, number: u64, nodes: usize) -> HeartbeatReply {
        let (next, scatter) = (self.heartbeat_interval(nodes), self.scatter(nodes));
        HeartbeatReply { number, lease: self.node_lost_after, next, scatter }
    }

    /// Returns the time from which a silent node has stopped a replica with this [`crate::ReplicaTemplate::lease_extension`].
    pub fn lease_end(&self, silent_since: Timestamp, extension: Millis) -> Timestamp {
        let clock_drift = Millis(extension.0 / 2_000);
        silent_since + self.longest_lease + extension + clock_drift + Settings::LEASE_MARGIN
    }

    /// Returns the time without any message after which a session counts as dead.
    pub fn session_timeout(&self) -> Millis {
        Millis(self.node_lost_after.0 * 2 / 3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengthens_the_heartbeat_interval_with_many_nodes() {
        let settings = Settings::default();
        let interval = |nodes| settings.heartbeat_interval(nodes).0;
        assert_eq!([1, 100, 2_000, 5_000].map(interval), [3_000, 3_000, 4_000, 5_000]);
        assert!(settings.session_timeout() > settings.heartbeat_interval(5_000));
    }

    #[test]
    fn spreads_the_reconnects_of_many_nodes() {
        let settings = Settings::default();
        let scatter = |nodes| settings.scatter(nodes).0;
        assert_eq!([1, 100, 3_000, 100_000].map(scatter), [50, 100, 3_000, 5_000]);
    }
}

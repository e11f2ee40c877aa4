//! The reachability of peers, measured in ticks since their last message.

use std::collections::BTreeMap;

/// A peer that has missed this many heartbeats does not count as responding.
const MISSED_HEARTBEATS: u32 = 3;

/// A peer counts as lost after this many election timeouts: about as long as a node.
const LOST_ELECTION_TIMEOUTS: u32 = 20;

#[derive(Debug)]
pub(super) struct Reachability {
    id: u64,
    /// The longest silence of a reachable peer: the election timeout.
    pub(super) election_ticks: u32,
    /// The longest silence of a responding peer.
    responding_ticks: u32,
    /// The longest silence of a peer that is not lost.
    lost_ticks: u32,
    /// The ticks since the last message of each peer.
    silent_ticks: BTreeMap<u64, u32>,
    /// The ticks since the last message of any peer.
    pub(super) isolated_ticks: u32,
    /// For how many ticks this server has led.
    leading_ticks: u32,
}

impl Reachability {
    pub(super) fn new(config: &consensus::Config) -> Reachability {
        Reachability {
            id: config.id,
            election_ticks: config.election_ticks,
            responding_ticks: (config.heartbeat_ticks * MISSED_HEARTBEATS).min(config.election_ticks),
            lost_ticks: config.election_ticks * LOST_ELECTION_TIMEOUTS,
            silent_ticks: BTreeMap::new(),
            isolated_ticks: 0,
            leading_ticks: 0,
        }
    }

    pub(super) fn tick(&mut self, is_leader: bool) {
        self.silent_ticks.values_mut().for_each(|ticks| *ticks = ticks.saturating_add(1));
        self.isolated_ticks = self.isolated_ticks.saturating_add(1);
        self.leading_ticks = if is_leader { self.leading_ticks.saturating_add(1) } else { 0 };
    }

    pub(super) fn message_received(&mut self, from: u64) {
        self.silent_ticks.insert(from, 0);
        self.isolated_ticks = 0;
    }

    /// Whether the peer has sent a message within an election timeout.
    pub(super) fn is_reachable(&self, id: u64) -> bool {
        self.was_active_within(self.election_ticks, id)
    }

    /// Whether the peer has answered a recent heartbeat: the best evidence that it works at this moment.
    pub(super) fn is_responding(&self, id: u64) -> bool {
        self.was_active_within(self.responding_ticks, id)
    }

    /// Whether the peer has been silent for so long that another server may replace it. A new leader waits for as long
    /// itself, because it did not receive messages of all peers before.
    pub(super) fn is_lost(&self, id: u64) -> bool {
        self.leading_ticks > self.lost_ticks && !self.was_active_within(self.lost_ticks, id)
    }

    fn was_active_within(&self, ticks: u32, id: u64) -> bool {
        id == self.id || self.silent_ticks.get(&id).is_some_and(|silent| *silent <= ticks)
    }
}

/// Checks that more than half of the voters count. Returns the number that counts and the quorum otherwise.
pub(super) fn check_quorum(voters: &[u64], counts: impl Fn(u64) -> bool) -> Result<(), (usize, usize)> {
    let reachable = voters.iter().filter(|id| counts(**id)).count();
    if reachable * 2 > voters.len() { Ok(()) } else { Err((reachable, voters.len() / 2 + 1)) }
}

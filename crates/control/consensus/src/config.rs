//! The configuration of one member.

use crate::MemberId;

/// Sizes are in bytes, times in ticks. The caller decides how long a tick is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub id: MemberId,
    /// The election timeout. A member that has not heard from a leader for this long may start an election. It waits
    /// between one and two timeouts; the exact time follows from the voters' ids and the term, so that elections do not
    /// collide and a simulation can be replayed. All members should use the same value.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// The maximum size of a command.
    pub max_command_bytes: u64,
    /// Proposals are refused while more than this is uncommitted.
    pub max_uncommitted_bytes: u64,
    pub max_message_bytes: u64,
    pub max_committed_bytes_per_ready: u64,
    /// The number of entries that stay in memory behind a snapshot, so that a slightly lagging member needs no
    /// snapshot.
    pub entries_kept: u64,
}

impl Config {
    pub fn new(id: MemberId) -> Config {
        Config {
            id,
            // With ticks of 100 ms, a cluster of three replaces a lost leader 0.7 to 1.1 s after its last message, and
            // accepts writes again within two seconds.
            election_ticks: 8,
            heartbeat_ticks: 1,
            max_command_bytes: 8 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_message_bytes: 1 << 20,
            max_committed_bytes_per_ready: 4 << 20,
            entries_kept: 1_000,
        }
    }

    pub(crate) fn raft(&self, applied: u64) -> raft::Config {
        raft::Config {
            id: self.id,
            election_tick: self.election_ticks as usize,
            heartbeat_tick: self.heartbeat_ticks as usize,
            applied,
            max_size_per_msg: self.max_message_bytes,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            min_election_tick: self.election_ticks as usize,
            max_election_tick: self.election_ticks as usize * 2,
            // Lease-based reads skip the quorum, but correctness must not depend on clocks.
            read_only_option: raft::ReadOnlyOption::Safe,
            skip_bcast_commit: false,
            // With batching, raft-rs 0.7 can append entries to an empty message for another index when a peer's
            // progress was reset in between. The receiver would store the wrong entries. The simulation detects this.
            batch_append: false,
            priority: 0,
            max_uncommitted_size: self.max_uncommitted_bytes,
            max_committed_size_per_ready: self.max_committed_bytes_per_ready,
        }
    }

    /// Returns the election timeout of this member in `term`, in ticks, given all voters.
    ///
    /// raft-rs draws the timeout at random. When two members draw the same value, each votes for itself and another
    /// timeout passes. `Consensus::finish_step` therefore replaces the drawn value: the members of a small cluster get
    /// different timeouts, spread evenly between one and two election timeouts. Their order changes with each term, and
    /// is the order of the pseudo-random values that members of older versions use directly.
    pub(crate) fn election_timeout(&self, term: u64, voters: impl Iterator<Item = MemberId>) -> usize {
        let spread = (self.election_ticks as usize).max(1);
        let draw = |id| {
            let mixed = mixed(id, term);
            (mixed % spread as u64, mixed)
        };
        let own = draw(self.id);
        let (mut others, mut before) = (0, 0);
        for other in voters.filter(|voter| *voter != self.id) {
            others += 1;
            before += usize::from(draw(other) < own);
        }
        let spacing = ((spread - 1) / others.max(1)).max(1);
        self.election_ticks as usize + before * spacing % spread
    }
}

/// The finalizer of SplitMix64.
fn mixed(id: MemberId, term: u64) -> u64 {
    let mut x = id ^ term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn members_of_a_small_cluster_have_different_election_timeouts() {
        for (voters, spacing) in [(1, 0), (2, 7), (3, 3), (4, 2), (5, 1), (8, 1)] {
            for term in 0..100 {
                let wait =
                    |id: u64| Config::new(id * 77).election_timeout(term, (1..=voters).map(|id| id * 77));
                let waits: BTreeSet<usize> = (1..=voters).map(wait).collect();
                let expected: BTreeSet<usize> =
                    (0..voters as usize).map(|place| 8 + place * spacing).collect();
                assert_eq!(waits, expected, "{voters} in term {term}");
            }
        }
        let many = |id: u64| Config::new(id).election_timeout(1, 1..=100);
        assert!((1..=100).map(many).all(|wait| (8..16).contains(&wait)));
    }
}

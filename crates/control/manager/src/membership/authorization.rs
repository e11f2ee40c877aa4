//! Peer authorization: decides whose messages a server accepts, beyond the certificate that every peer must have. The
//! manager checks each message, and the server checks the last view ([`View::accepts_messages_from`]) before it reads
//! a snapshot.
//!
//! - Messages of members are accepted.
//! - Messages of removed servers are refused, and the sender is told that it was removed: see `removal_notice`.
//! - Messages of unknown servers are accepted only by a server without a leader. Raft requires that some are accepted:
//!   a server that was away may have missed the change that added the current leader, or a candidate that needs its
//!   vote, and may not reach any member that it knows. A server that leads, or that receives messages of a leader it
//!   knows, has not fallen behind in this way: missing changes are on their way to it. If an unknown server takes over
//!   as leader, its messages are thus accepted about a second later.
//!
//! So a server with a certificate that is not a member cannot depose a leader, raise its term or fill the memory of a
//! follower. Its influence on a server without a leader is small: `consensus` (`message.rs`) limits what unknown
//! senders can do. A certificate that was never used may join the cluster by announcing itself, so this gives it no
//! additional rights.

use consensus::Membership as Configuration;
use model::{MemberId, MemberPart};
use store::State;

use super::{Cluster, Membership};
use crate::View;

/// The relation of another server to the cluster, as far as this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerMembership {
    /// Includes servers whose removal is not complete.
    Member,
    Unknown,
    Removed,
}

impl PeerMembership {
    fn of(id: u64, state: &State, configuration: &Configuration) -> PeerMembership {
        let part = state.member(MemberId(id)).map(|member| member.part);
        match part {
            _ if configuration.contains(id) => PeerMembership::Member,
            Some(MemberPart::Voter | MemberPart::Learner) => PeerMembership::Member,
            Some(MemberPart::Removed) => PeerMembership::Removed,
            None => PeerMembership::Unknown,
        }
    }

    /// Whether messages of such a server are accepted. `has_leader` is evaluated for unknown servers only.
    fn is_accepted(self, has_leader: impl FnOnce() -> bool) -> bool {
        match self {
            PeerMembership::Member => true,
            PeerMembership::Removed => false,
            PeerMembership::Unknown => !has_leader(),
        }
    }
}

impl View {
    pub fn peer_membership(&self, id: u64) -> PeerMembership {
        PeerMembership::of(id, &self.state, &self.membership)
    }

    pub fn accepts_messages_from(&self, id: u64) -> bool {
        self.peer_membership(id).is_accepted(|| self.has_leader)
    }
}

impl Cluster<'_> {
    pub(super) fn peer_membership(&self, id: u64) -> PeerMembership {
        PeerMembership::of(id, self.state, self.consensus.membership())
    }
}

impl Membership {
    /// Whether this server leads, or receives messages of a `leader` that it knows as a member.
    pub(crate) fn has_leader(&self, cluster: Cluster<'_>, leader: Option<u64>) -> bool {
        let is_known = |leader| {
            cluster.peer_membership(leader) == PeerMembership::Member
                && self.reachability.is_reachable(leader)
        };
        cluster.is_leader || leader.is_some_and(is_known)
    }

    pub(super) fn accepts_messages_from(&self, cluster: Cluster<'_>, sender: PeerMembership) -> bool {
        sender.is_accepted(|| self.has_leader(cluster, cluster.consensus.leader()))
    }
}

//! The members of a cluster, and changes of their set.

use crate::MemberId;

/// The members at one position of the log.
///
/// During a joint change there are two sets of voters, and decisions need a majority of both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub voters: Vec<MemberId>,
    /// Members that receive the log but have no vote.
    pub learners: Vec<MemberId>,
    /// The voters before a joint change; empty at other times.
    pub voters_outgoing: Vec<MemberId>,
    /// Outgoing voters that become learners after the joint change.
    pub learners_next: Vec<MemberId>,
    /// Whether the leader ends the joint state automatically.
    pub auto_leave: bool,
}

impl Membership {
    pub fn single(id: MemberId) -> Membership {
        Membership { voters: vec![id], ..Membership::default() }
    }

    pub fn of_voters(voters: impl IntoIterator<Item = MemberId>) -> Membership {
        Membership { voters: voters.into_iter().collect(), ..Membership::default() }
    }

    pub fn contains(&self, id: MemberId) -> bool {
        self.members().any(|member| member == id)
    }

    /// All members. Members of both voter sets occur twice.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next]
            .into_iter()
            .flatten()
            .copied()
    }

    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// Whether `id` alone forms a quorum.
    pub fn is_only_voter(&self, id: MemberId) -> bool {
        self.voters == [id] && !self.is_joint()
    }
}

/// One step of a membership change. Several steps form a joint change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    AddVoter(MemberId),
    AddLearner(MemberId),
    Remove(MemberId),
}

//! Reconfiguration: changes the Raft configuration step by step until every member has its desired part.

use std::collections::BTreeMap;

use consensus::{MemberChange, Membership as Configuration};
use model::{Member, MemberId, MemberPart};
use store::Command;

use super::{Cluster, MemberWaiting, Membership, Output, reachability::check_quorum};

/// A learner whose log lacks at most this many entries may become a voter. It receives them together with new ones.
const MAX_BEHIND: u64 = 64;

/// The next change of the configuration, and the reasons for everything that has to wait.
#[derive(Debug, Default)]
struct Plan {
    changes: Vec<MemberChange>,
    waiting: BTreeMap<MemberId, MemberWaiting>,
    /// The leader is to lose its vote.
    leader_leaves: bool,
}

impl Membership {
    /// Adds this server to the members if it is the first one of its cluster, and updates its name and address.
    pub(super) fn advertise(&mut self, cluster: Cluster<'_>) {
        let Some((name, address)) = self.advertised.clone() else { return };
        let id = self.id;
        let known = cluster.proposed.member(id);
        if known.is_some_and(|known| known.name == name && known.address == address) {
            return;
        }
        let part = known.map_or(MemberPart::Voter, |known| known.part);
        let other_addresses = known.map(|known| known.other_addresses.clone()).unwrap_or_default();
        let member = Member { id, name, address, other_addresses, part, since: cluster.now };
        self.outputs.push(Output::Propose(Command::PutMember { member }));
    }

    /// Makes the next change towards the desired parts.
    pub(super) fn reconfigure(&mut self, cluster: Cluster<'_>) {
        let Plan { changes, waiting, leader_leaves } =
            if cluster.consensus.is_changing() { Plan::default() } else { self.plan(cluster) };
        if waiting != *self.waiting {
            *self.waiting.change() = waiting;
        }
        if !changes.is_empty() {
            self.outputs.push(Output::ChangeMembers(changes));
        } else if leader_leaves && let Some(to) = self.best_transferee(cluster) {
            self.outputs.push(Output::TransferLeadership(to));
        }
    }

    fn plan(&self, cluster: Cluster<'_>) -> Plan {
        let configuration = cluster.consensus.membership();
        let mut plan = Plan::default();
        let mut losing_vote = Vec::new();
        for member in cluster.state.members() {
            let id = member.id.0;
            let (votes, learns) = (configuration.voters.contains(&id), configuration.learners.contains(&id));
            match (member.part, votes, learns) {
                (MemberPart::Voter, true, _)
                | (MemberPart::Learner, false, true)
                | (MemberPart::Removed, false, false) => {}
                (MemberPart::Voter | MemberPart::Learner, false, false) => {
                    plan.changes.push(MemberChange::AddLearner(id));
                }
                (MemberPart::Voter, false, true) => match self.waits_for_promotion(cluster, id) {
                    None => plan.changes.push(MemberChange::AddVoter(id)),
                    Some(waiting) => {
                        plan.waiting.insert(member.id, waiting);
                    }
                },
                (MemberPart::Learner | MemberPart::Removed, true, _) if member.id == self.id => {
                    plan.leader_leaves = true;
                    plan.waiting.insert(member.id, MemberWaiting::LeadershipTransfer);
                }
                (MemberPart::Learner, true, _) => losing_vote.push((member.id, MemberChange::AddLearner(id))),
                (MemberPart::Removed, true, _) => losing_vote.push((member.id, MemberChange::Remove(id))),
                (MemberPart::Removed, false, true) => plan.changes.push(MemberChange::Remove(id)),
            }
        }
        self.plan_lost_votes(configuration, losing_vote, &mut plan);
        plan
    }

    /// Returns the reason why a learner cannot become a voter yet.
    fn waits_for_promotion(&self, cluster: Cluster<'_>, id: u64) -> Option<MemberWaiting> {
        if !self.reachability.is_responding(id) {
            return Some(MemberWaiting::Unreachable);
        }
        let matched = cluster.consensus.matched(id);
        let behind = cluster.consensus.last_index() - matched;
        (behind > MAX_BEHIND || matched == 0).then_some(MemberWaiting::CatchingUp { behind })
    }

    /// Adds the changes that take a vote away, as far as the remaining voters keep a quorum.
    fn plan_lost_votes(
        &self,
        configuration: &Configuration,
        losing_vote: Vec<(MemberId, MemberChange)>,
        plan: &mut Plan,
    ) {
        let mut voters = configuration.voters.clone();
        voters.extend(plan.changes.iter().filter_map(|change| match change {
            MemberChange::AddVoter(id) => Some(*id),
            MemberChange::AddLearner(_) | MemberChange::Remove(_) => None,
        }));
        for (member, change) in losing_vote {
            let left: Vec<u64> = voters.iter().copied().filter(|id| *id != member.0).collect();
            match check_quorum(&left, |id| self.reachability.is_responding(id)) {
                Ok(()) => {
                    voters = left;
                    plan.changes.push(change);
                }
                Err((reachable, needed)) => {
                    plan.waiting.insert(member, MemberWaiting::Quorum { reachable, needed });
                }
            }
        }
    }
}

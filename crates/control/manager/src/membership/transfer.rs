//! Leadership transfer at the request of a user.

use model::{MemberId, MemberPart};

use super::{Cluster, MemberError, Membership, Output};
use crate::RequestId;

/// A requested transfer that has not succeeded yet.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) id: RequestId,
    to: MemberId,
    ticks: u32,
}

impl Membership {
    /// Starts a transfer. It is answered when this server stops leading, or after a timeout.
    pub(super) fn start_transfer(
        &mut self,
        cluster: Cluster<'_>,
        id: RequestId,
        to: Option<MemberId>,
    ) -> Result<(), MemberError> {
        let to = match to {
            Some(to) if to == self.id => {
                self.reply(id, Ok(()));
                return Ok(());
            }
            Some(to) => to,
            None => self.best_transferee(cluster).ok_or(MemberError::NoTransferee)?,
        };
        if !cluster.consensus.membership().voters.contains(&to.0) {
            return Err(MemberError::NoVoter { member: to });
        }
        if self.transfer.is_some() {
            return Err(MemberError::TransferInProgress);
        }
        self.transfer = Some(Transfer { id, to, ticks: 0 });
        self.outputs.push(Output::TransferLeadership(to));
        Ok(())
    }

    /// Repeats a transfer that Raft has given up, and reports its failure after two election timeouts.
    pub(super) fn tick_transfer(&mut self, cluster: Cluster<'_>) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.ticks += 1;
        let Transfer { id, to, ticks } = *transfer;
        let election_ticks = self.reachability.election_ticks;
        if ticks > election_ticks * 2 {
            self.transfer = None;
            self.reply(id, Err(MemberError::TransferTimedOut { to }));
        } else if !cluster.consensus.is_transferring() && ticks <= election_ticks + 1 {
            // No later than that, so that no transfer can still succeed after its failure was reported.
            self.outputs.push(Output::TransferLeadership(to));
        }
    }

    /// Returns the reachable voter with the longest log that is to keep its vote.
    pub(super) fn best_transferee(&self, cluster: Cluster<'_>) -> Option<MemberId> {
        let is_candidate = |id: &u64| {
            let part = cluster.state.member(MemberId(*id)).map(|member| member.part);
            *id != self.id.0
                && part.is_none_or(|part| part == MemberPart::Voter)
                && self.reachability.is_reachable(*id)
        };
        let candidates = cluster.consensus.membership().voters.iter().copied().filter(is_candidate);
        let best = candidates.max_by_key(|id| (cluster.consensus.matched(*id), std::cmp::Reverse(*id)));
        best.map(MemberId)
    }
}

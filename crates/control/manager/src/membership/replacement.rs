//! Replaces a server that lost its disk by the new server at the same address.
//!
//! Each data directory has its own id, so the predecessor can never return, but would count as a voter forever. The
//! equal addresses show that one server replaces the other. The predecessor must also have been silent for a long time
//! ([`Reachability::is_lost`]), so that a wrong address in the configuration of one server cannot remove another one
//! that is being restarted. Silence alone removes no member: a machine that is repaired days later still is one.
//!
//! The predecessor loses its vote under the same conditions as any removed member: only if the others have a quorum
//! without it, when the request arrives and when the change is made. Anyone with a server certificate could request
//! that removal anyway.
//!
//! [`Reachability::is_lost`]: super::reachability::Reachability::is_lost

use model::{Member, MemberId, MemberPart};

use super::{Cluster, Membership};

impl Membership {
    /// Returns the lost member at the address of a server that is not a member yet. A known member that has moved
    /// replaces nobody.
    pub(super) fn predecessor(&self, cluster: Cluster<'_>, id: MemberId, address: &str) -> Option<Member> {
        if cluster.proposed.member(id).is_some() {
            return None;
        }
        let mut members = cluster.proposed.members().filter(|member| member.address == address);
        let predecessor = members.find(|member| member.part != MemberPart::Removed)?;
        self.reachability.is_lost(predecessor.id.0).then(|| Member::clone(predecessor))
    }
}

impl Cluster<'_> {
    /// Whether another member has the address of this one, so that nothing at that address waits for messages to it.
    pub(super) fn is_replaced(&self, member: &Member) -> bool {
        let mut others = self.state.members().filter(|other| other.id != member.id);
        others.any(|other| other.part != MemberPart::Removed && other.address == member.address)
    }
}

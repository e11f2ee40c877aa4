//! Feature levels: decides when the cluster may use what newer builds support. See [`model::feature_level`].
//!
//! - Each member states the level of its build with every message. Levels are not part of the state: the state would
//!   need a field for them, which older builds ignore, and so the states of the members would differ.
//! - An unreachable member may run another build when it returns, so the level is not raised while one is unreachable.
//!   The level of a peer is forgotten when its connection ends, because that may be the end of its process.
//! - Levels of servers that are not members are ignored.

use std::collections::BTreeSet;

use imbl::OrdMap;
use model::{FeatureLevel, MemberId, MemberPart};
use store::Command;

use super::{Cluster, Membership, Output};
use crate::RequestError;

impl Membership {
    pub(super) fn set_level(&mut self, peer: u64, level: FeatureLevel) {
        if self.levels.get(&MemberId(peer)) != Some(&level) {
            self.levels.change().insert(MemberId(peer), level);
        }
    }

    pub(crate) fn forget_level(&mut self, peer: u64) {
        self.levels.change_if(|levels| levels.remove(&MemberId(peer)).is_some());
    }

    /// Returns the known levels. Followers return only their own: the others rarely send them messages, so what they
    /// know may be outdated.
    pub(crate) fn levels(&self, is_leader: bool) -> OrdMap<MemberId, FeatureLevel> {
        match is_leader {
            true => self.levels.clone(),
            false => self.levels.get(&self.id).map(|own| OrdMap::unit(self.id, *own)).unwrap_or_default(),
        }
    }

    /// Returns the level of a member; `None` if it is not responding.
    fn level_of(&self, member: MemberId) -> Option<FeatureLevel> {
        self.levels.get(&member).copied().filter(|_| self.reachability.is_responding(member.0))
    }

    /// Raises the level in use once every member supports a higher one.
    pub(super) fn raise_level(&mut self, cluster: Cluster<'_>) {
        let lowest = cluster.all_members().map(|member| self.level_of(member)).min().flatten();
        if let Some(to) = lowest.filter(|level| *level > cluster.proposed.level() && !self.holds_level) {
            self.outputs.push(Output::Propose(Command::Raise { to }));
        }
    }

    /// Explains which servers prevent the use of level `needs` while the cluster uses `in_use`.
    pub(crate) fn explain_level(
        &self,
        cluster: Cluster<'_>,
        needs: FeatureLevel,
        in_use: FeatureLevel,
    ) -> RequestError {
        let (mut older, mut away) = (BTreeSet::new(), BTreeSet::new());
        for member in cluster.all_members() {
            match self.level_of(member) {
                Some(level) if level >= needs => false,
                Some(_) => older.insert(member),
                None => away.insert(member),
            };
        }
        let name = |id: MemberId| {
            cluster.proposed.member(id).map_or_else(|| id.to_string(), |known| known.name.to_string())
        };
        let names = |ids: BTreeSet<MemberId>| ids.into_iter().map(name).collect();
        RequestError::NeedsLevel { needs, in_use, older: names(older), away: names(away) }
    }
}

impl<'a> Cluster<'a> {
    /// Returns the current members and those that are about to be added. Some occur twice.
    fn all_members(&self) -> impl Iterator<Item = MemberId> + use<'a> {
        let desired = self.proposed.members().filter(|member| member.part != MemberPart::Removed);
        desired.map(|member| member.id).chain(self.consensus.membership().members().map(MemberId))
    }
}

/// The state uses a feature level that this build does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster uses {in_use}, and this build supports at most {supported}: install the build of the other servers \
     here. What is on this server's disk stays as it is"
)]
pub struct StateTooNew {
    pub in_use: FeatureLevel,
    pub supported: FeatureLevel,
}

impl StateTooNew {
    pub fn check(in_use: FeatureLevel, supported: FeatureLevel) -> Result<(), StateTooNew> {
        if in_use > supported { Err(StateTooNew { in_use, supported }) } else { Ok(()) }
    }
}

//! The state that readers see: an immutable view of one moment, which is cheap to copy.

use std::{collections::BTreeMap, sync::Arc};

use consensus::{Membership, Status};
use imbl::OrdMap;
use model::{
    FeatureLevel, LevelSkew, Member, MemberId, MemberPart, Millis, Node, NodeReadiness, RevisionNumber,
    Service, ServiceKey, Timestamp, UpdateOrder, Version, WaitingOn,
};
use store::{Observations, State};

use crate::{
    ClockMapping, Codec, Manager, MemberWaiting, membership::refusal_of_peer,
    requests::applies::images::replicable_digests,
};

/// Everything that readers can see, at one moment.
#[derive(Clone, Debug)]
pub struct View {
    pub state: State,
    pub observed: Observations,
    pub waiting_on: OrdMap<ServiceKey, Arc<[WaitingOn]>>,
    /// Converts between the times in this view and the server's own clock.
    pub clock: ClockMapping,
    pub is_leader: bool,
    /// The Raft term in which this server leads.
    pub term_led: Option<u64>,
    pub leader: Option<u64>,
    /// The current Raft configuration; `state` contains the desired one.
    pub membership: Membership,
    /// The reasons why members do not have their desired part yet. Known to the leader only.
    pub members_waiting: BTreeMap<MemberId, MemberWaiting>,
    /// The feature levels of this server, its leader, and those that it refuses; on the leader, of all that it can reach.
    pub levels: OrdMap<MemberId, FeatureLevel>,
    /// Whether this server leads, or receives messages of a leader that it knows as a member.
    pub has_leader: bool,
}

impl View {
    /// Returns the level up to which requests to this server are understood. A follower forwards them to a leader that
    /// may be older, and would drop unknown fields.
    pub fn level_of_requests(&self) -> FeatureLevel {
        let may_forward = !self.is_leader && self.state.members().count() > 1;
        let of_leader = self.leader.and_then(|leader| self.levels.get(&MemberId(leader)).copied());
        match may_forward {
            true => of_leader.unwrap_or(self.state.level()).min(FeatureLevel::NEWEST),
            false => FeatureLevel::NEWEST,
        }
    }

    /// Iterates over the members whose messages this server ignores, with the reasons.
    pub fn refused_servers(&self) -> impl Iterator<Item = (&Arc<Member>, LevelSkew)> {
        let refused = |(id, level): (&MemberId, &FeatureLevel)| {
            self.state
                .member(*id)
                .filter(|member| member.part != MemberPart::Removed)
                .zip(refusal_of_peer(&self.state, *level))
        };
        self.levels.iter().filter_map(refused)
    }

    /// Returns the reasons why a service is not done yet; empty if it has converged.
    pub fn waiting_on(&self, service: &ServiceKey) -> &[WaitingOn] {
        self.waiting_on.get(service).map_or(&[], |waiting| waiting)
    }

    /// Whether a new leader would resolve an image name as this one does. `wharf image load` waits for that.
    pub fn is_image_name_replicated(&self, name: &str) -> bool {
        let names = self.state.image_names();
        let reported = replicable_digests(&self.state, &self.observed, name);
        match names.get(name) {
            Some(digests) => *digests == reported,
            None => reported.is_empty() || names.is_full(),
        }
    }

    /// Returns the revision to which an abort of the rollout of a service would return.
    pub fn abort_target(&self, service: &Service) -> Option<RevisionNumber> {
        orchestrator::rollback_target(&self.state, service, service.revision)
    }

    /// Whether the replicas of a service stop before their successors start.
    pub fn stops_first(&self, service: &Service) -> bool {
        orchestrator::RolloutLimits::of(&self.state, service).order == UpdateOrder::StopFirst
    }

    /// Counts the ready, available and up-to-date slots of a service. `now` is the cluster's time: see [`View::clock`].
    pub fn counts(&self, service: &ServiceKey, now: Timestamp) -> orchestrator::Counts {
        orchestrator::counts(&self.state, &self.observed, service, now)
    }

    /// Returns the judge of rollouts. `now` is the cluster's time.
    pub fn judge(&self, now: Timestamp) -> orchestrator::Judge<'_> {
        let View { state, observed, waiting_on, .. } = self;
        orchestrator::Judge { state, observed, waiting_on, now }
    }

    /// Returns each node with the resources that its replicas reserve.
    pub fn node_loads(&self) -> Vec<scheduler::NodeView> {
        scheduler::views(&self.state, &self.observed).1
    }

    /// Returns since when this leader waits for the first session of a node. `None` if the node is down.
    pub fn awaited_since(&self, node: &Node) -> Option<Timestamp> {
        let report = self.observed.node(node.info.id).filter(|_| node.down_since.is_none())?;
        (report.unreachable_reason == Some(model::UnreachableReason::NotConnectedYet)).then_some(report.since)
    }

    /// Returns a node's readiness: its session with this leader combined with the committed decision whether it is
    /// down.
    pub fn readiness(&self, node: &Node) -> NodeReadiness {
        match (self.observed.is_ready(node.info.id), node.down_since) {
            (true, _) => NodeReadiness::Ready,
            (false, Some(_)) => NodeReadiness::Down,
            (false, None) => NodeReadiness::Unknown,
        }
    }
}

/// Identifies the content of a published view. Equal values mean that readers would see no difference.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Published {
    versions: Versions,
    membership: Membership,
}

/// The parts of [`Published`] that can be compared without looking at the content of the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Versions {
    state: Version,
    observed: u64,
    /// The term that this server leads. The version of its `waiting_on` starts anew with each term.
    term_led: Option<u64>,
    waiting_on: u64,
    members: u64,
    leader: Option<u64>,
    has_leader: bool,
    clock_offset: (Millis, Millis),
}

impl<C: Codec> Manager<C> {
    /// Returns the current view. Copies a few reference counts.
    pub fn view(&self) -> View {
        let status = self.consensus.status();
        let has_leader = self.has_leader(status.leader);
        self.view_of(status, has_leader)
    }

    /// Returns the current view if it differs from the last published one, and remembers it as published.
    ///
    /// Called in every step, so it compares versions and builds the view only if there is a difference.
    pub(crate) fn changed_view(&mut self) -> Option<View> {
        let status = self.consensus.status();
        let versions = Versions {
            state: self.state.version(),
            observed: self.observed.version(),
            term_led: self.leader.term,
            waiting_on: self.leader.waiting_on.version(),
            members: self.membership.version(),
            leader: status.leader,
            has_leader: self.has_leader(status.leader),
            clock_offset: self.clock.mapping().offset(),
        };
        let is_published = |published: &Published| {
            published.versions == versions && published.membership == status.membership
        };
        if self.published.as_ref().is_some_and(is_published) {
            return None;
        }
        self.published = Some(Published { versions, membership: status.membership.clone() });
        Some(self.view_of(status, versions.has_leader))
    }

    fn view_of(&self, status: Status, has_leader: bool) -> View {
        View {
            state: self.state.clone(),
            observed: self.observed.clone(),
            waiting_on: self.leader.waiting_on.clone(),
            clock: self.clock.mapping(),
            is_leader: self.leader.leads(),
            term_led: self.leader.term,
            leader: status.leader,
            membership: status.membership,
            members_waiting: self.membership.waiting().clone(),
            levels: self.membership.levels(self.cluster()),
            has_leader,
        }
    }

    fn has_leader(&self, leader: Option<u64>) -> bool {
        self.membership.has_leader(self.cluster(), leader)
    }
}

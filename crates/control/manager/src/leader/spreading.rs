//! Spreads replicas without data that crowd on one node, after a node has returned or was added.
//!
//! It starts once no node has changed for a while, and takes one move at a time from the plan of `wharf rebalance`. Each
//! move goes to a node with at least two replicas fewer of the service, so no replica can move back. A move that fails is
//! not repeated before the next change of a node.

use std::collections::BTreeSet;

use model::{
    Millis, Mode, Mount, NodeId, ReplicaId, RolloutPhase, Service, SessionAffinity, Timestamp, UpdateOrder,
};
use orchestrator::RolloutLimits;
use scheduler::{Move, MoveStatus, Obstacle, Volumes};
use store::{Observations, State};

use crate::{Codec, Manager};

/// The time without changes of nodes before the first move.
const STABLE_FOR: Millis = Millis::from_secs(300);
/// The time between two examinations.
const PAUSE: Millis = Millis::from_secs(30);

/// The leader's state. It needs no timer, because the next tick is early enough.
#[derive(Debug, Default)]
pub(crate) struct Spreading {
    pub(crate) due: Option<Timestamp>,
    tried: BTreeSet<ReplicaId>,
}

impl Spreading {
    pub(crate) fn node_changed(&mut self, now: Timestamp) {
        *self = Spreading { due: Some(now + STABLE_FOR), tried: BTreeSet::new() };
    }
}

impl<C: Codec> Manager<C> {
    /// Starts the next move if that is due. Returns whether it was.
    pub(crate) fn spread_if_due(&mut self, now: Timestamp) -> bool {
        if self.leader.spreading.due.take_if(|due| *due <= now).is_none() {
            return false;
        }
        let state = self.proposed_state().clone();
        let services = Vec::from_iter(state.services().map(|it| &**it).filter(|it| may_spread(&state, it)));
        let mut moves = scheduler::rebalance(&state, &self.observed, &services, Volumes::Stay);
        let is_moving = moves.iter().any(|one| one.status == MoveStatus::Started);
        let spreading = &mut self.leader.spreading;
        moves.retain(|one| {
            one.status != MoveStatus::Blocked(Obstacle::Volumes)
                && !spreading.tried.contains(&one.replica)
                && relieves(&state, one)
        });
        spreading.due = (is_moving || !moves.is_empty()).then_some(now + PAUSE);
        let next = moves.into_iter().find(|one| may_start(&state, &self.observed, one));
        if let Some(next) = next.filter(|_| !is_moving) {
            spreading.tried.insert(next.replica);
            self.propose_moves(now, &[next]);
        }
        true
    }
}

/// Whether clients cannot tell the replicas of a service apart, and a successor starts before its predecessor stops.
/// Members stop first.
fn may_spread(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let is_stateless = state.target_template(service).is_some_and(|it| !it.mounts().any(Mount::keeps_writes));
    let has_sessions = spec.session_affinity != SessionAffinity::None
        || spec.routes.iter().any(|route| route.sticky_cookie.is_some());
    spec.repairs.spread
        && !spec.placement.rebalance
        && spec.mode == Mode::Replicated
        && service.wanted() > 1
        && service.halt().is_none()
        && is_stateless
        && !has_sessions
        && RolloutLimits::of(state, service).order == UpdateOrder::StartFirst
}

fn relieves(state: &State, one: &Move) -> bool {
    let count = |node: NodeId| {
        state
            .replicas_of(&one.service)
            .filter(|replica| replica.fills_slot() && replica.node == Some(node))
            .count()
    };
    count(one.from) >= count(one.to) + 2
}

/// A new replica may need any service of its namespace, and a node that reaches all others.
fn may_start(state: &State, observed: &Observations, one: &Move) -> bool {
    let is_deploying = state.services_in(&one.service.namespace).any(|service| {
        matches!(service.rollout.phase, RolloutPhase::Progressing | RolloutPhase::RollingBack { .. })
    });
    let usage = observed.node(one.to).and_then(|report| report.usage.as_ref());
    let is_cut_off = usage.is_some_and(|usage| {
        usage.obstacle.is_some()
            || usage.health.symptoms.unreachable.iter().any(|node| observed.is_ready(*node))
    });
    one.status == MoveStatus::Planned && !is_deploying && !is_cut_off
}

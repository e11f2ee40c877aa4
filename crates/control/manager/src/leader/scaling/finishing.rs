//! Lets the replicas that a shrink removes finish their work, for as long as nothing has to wait for them.
//!
//! A queue is empty while its last jobs still run, and may take minutes. Such a replica is told to stop at once, with
//! [`model::ReplicaTemplate::time_to_finish`]. A second stop gives it the usual grace period from then on.

use std::{slice, sync::Arc};

use model::{
    Desired, FeatureLevel, Replica, ScaledBy, Scheduling, Service, ServiceKey, Sleep, StopReason, WaitingOn,
};
use store::Step;

use crate::{Codec, Manager};

impl<C: Codec> Manager<C> {
    /// Returns the stops of the replicas beyond this number.
    pub(super) fn let_finish(&self, service: &Service, replicas: u32) -> Vec<Step> {
        let state = self.proposed_state();
        if state.level() < FeatureLevel::LEVEL_27 {
            return Vec::new();
        }
        let surplus =
            state.replicas_of(&service.key).filter(|it| it.fills_slot() && it.slot.get() > replicas);
        surplus.map(|it| stop(it, ScaledBy::Load { may_finish: true })).collect()
    }

    /// Returns the second stops of the finishing replicas that are in the way now.
    pub(in crate::leader) fn end_finishing(&self, key: &ServiceKey) -> Vec<Step> {
        let Some(service) = self.state.service(key) else { return Vec::new() };
        let second_stop = |replica: &Arc<Replica>| {
            let by = if self.is_awaited_by_command(service, replica) {
                ScaledBy::User
            } else if self.sleeps(service)
                || self.blocks_its_slot(service, replica)
                || self.holds_needed_room(replica)
            {
                ScaledBy::Load { may_finish: false }
            } else {
                return None;
            };
            Some(stop(replica, by))
        };
        self.state.replicas_of(key).filter(|replica| replica.is_finishing()).filter_map(second_stop).collect()
    }

    /// Whether a user deploys, scales, stops or deletes the service, drains the node, or moves or restores volumes.
    fn is_awaited_by_command(&self, service: &Service, replica: &Replica) -> bool {
        let node = replica.node.and_then(|node| self.state.node(node));
        let is_drained = node.is_some_and(|node| matches!(node.scheduling, Scheduling::Draining { .. }));
        let mut others = self.state.replicas_of(&service.key);
        let is_copied = self.state.transfer_for(replica).is_some()
            || others.any(|other| other.stop_reason == Some(StopReason::VolumesCopied));
        !service.rollout.phase.is_over() || !service.should_serve() || is_drained || is_copied
    }

    fn sleeps(&self, service: &Service) -> bool {
        let mut kept =
            self.state.replicas_of(&service.key).filter(|it| it.desired == Desired::Running).peekable();
        kept.peek().is_some()
            && kept.all(|it| self.observed.replica(it.id).is_some_and(|seen| seen.sleep == Sleep::Asleep))
    }

    /// Whether the service has grown again, and two replicas of a slot can never run at the same time.
    fn blocks_its_slot(&self, service: &Service, replica: &Replica) -> bool {
        replica.slot.get() <= service.replicas()
            && self.state.template_of(replica).is_some_and(|it| it.runs_once())
    }

    /// Whether a replica has no node only because of stopping ones, and this one may be among them.
    fn holds_needed_room(&self, replica: &Replica) -> bool {
        let reserves =
            self.state.template_of(replica).is_some_and(|it| it.reserved() != model::Amount::default());
        let node = replica.node.and_then(|node| self.state.node(node));
        let may_use_node = |service: &&Arc<Service>| {
            node.is_some_and(|node| service.spec.placement.lacking(&node.effective_labels()).is_none())
        };
        let fits_afterwards = |service: &Arc<Service>| {
            let changed = self.changed_service(&self.state, service);
            let mut unfit = scheduler::forecast(&self.state, &self.observed, slice::from_ref(&changed));
            unfit.remove(&service.key).is_none_or(|unfit| unfit.is_empty())
        };
        self.leader.placement.unplaceable.iter().any(|(key, waiting)| {
            let lacks_room = |on: &WaitingOn| {
                let WaitingOn::Placement { reason, .. } = on else { return false };
                *key == replica.service || reserves && reason.too_little_cpu + reason.too_little_memory > 0
            };
            waiting.iter().any(lacks_room)
                && self.state.service(key).filter(may_use_node).is_some_and(fits_afterwards)
        })
    }
}

fn stop(replica: &Replica, by: ScaledBy) -> Step {
    Step::Stop { id: replica.id, reason: StopReason::ScaledDown { by } }
}

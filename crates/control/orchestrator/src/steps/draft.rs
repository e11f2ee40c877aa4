//! A plan in progress: its steps so far, and the facts as they will be once these steps are committed.
//!
//! Only this module and `tracks` add steps. Each step also changes the facts, so that later decisions of the same plan
//! take it into account.

mod tracks;

use std::{collections::BTreeMap, ops::Deref};

use model::{
    Desired, IdSource, Instruction, PauseCause, RevisionNumber, RolloutPhase, ScriptRuns, ScriptState, Slot,
    StopReason,
};
use store::Step;

use crate::facts::{Eviction, Facts, SlotReplica, wanted::wanted};

pub(crate) use tracks::Track;

#[derive(Clone)]
pub(crate) struct Draft<'a> {
    facts: Facts<'a>,
    steps: Vec<Step>,
    /// Whether an outdated replica was kept only because too few others are available.
    pub(crate) is_blocked_by_availability: bool,
    /// Whether the plan evicts a replica that was available at the target.
    pub(crate) has_evicted_available: bool,
}

impl<'a> Deref for Draft<'a> {
    type Target = Facts<'a>;

    fn deref(&self) -> &Facts<'a> {
        &self.facts
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(facts: Facts<'a>) -> Draft<'a> {
        Draft { facts, steps: Vec::new(), is_blocked_by_availability: false, has_evicted_available: false }
    }

    pub(crate) fn into_steps(self) -> Vec<Step> {
        self.steps
    }

    pub(crate) fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Forgets the replicas of which nothing is left on any node.
    pub(crate) fn forget_removed(&mut self) {
        let gone = self.replicas().filter(|replica| replica.is_gone());
        let steps: Vec<Step> = gone.map(|replica| Step::Forget { id: replica.id }).collect();
        self.steps.extend(steps);
        self.facts.slots.retain(|_, replicas| {
            replicas.retain(|replica| !replica.is_gone());
            !replicas.is_empty()
        });
        self.facts.update_limits();
    }

    pub(crate) fn set_spent(&mut self, slots: BTreeMap<Slot, ScriptState>) {
        if slots != self.spent {
            let has_new_success = slots.iter().any(|(slot, script)| {
                *script == ScriptState::Succeeded && self.spent.get(slot) != Some(script)
            });
            let succeeded_at = match has_new_success {
                true => Some(self.now),
                false => self.service.scripts.as_ref().and_then(|runs| runs.succeeded_at),
            };
            self.facts.spent.clone_from(&slots);
            let (generation, revision) = (self.service.generation, self.target);
            self.steps.push(Step::Scripts(ScriptRuns { generation, revision, slots, succeeded_at }));
        }
    }

    pub(crate) fn instruct(&mut self, instruction: Instruction) {
        self.steps.push(Step::Instruct(instruction.after(self.service.instruction, self.now)));
    }

    /// Restarts the replica of a slot in place.
    pub(crate) fn restart_unhealthy(&mut self, slot: Slot, reason: String) {
        self.steps.push(Step::Repair { slot, reason });
        self.instruct(Instruction { slot: Some(slot), ..Instruction::of(model::Operation::Restart) });
    }

    /// Stops a replica, so that the next plan fills its slot.
    pub(crate) fn replace_unhealthy(&mut self, replica: &SlotReplica<'_>, cause: String) {
        let reason = format!("a new replica follows, because a restart did not help: {cause}");
        self.steps.push(Step::Repair { slot: replica.slot, reason });
        self.stop(replica, StopReason::Failed { reason: cause });
    }

    /// Creates a replica, unless the script of the slot has run.
    pub(crate) fn create(
        &mut self,
        slot: Slot,
        revision: RevisionNumber,
        desired: Desired,
        ids: &mut IdSource,
    ) {
        if self.spent.contains_key(&slot) {
            return;
        }
        let id = ids.replica();
        self.steps.push(Step::Create { id, slot, revision, desired });
        let target = self.wanted.node_of(slot).or_else(|| self.destination(slot));
        self.steps.extend(target.map(|node| Step::Target { id, node: Some(node) }));
        let replica = SlotReplica { target, ..SlotReplica::created(id, slot, revision, desired, self.now) };
        self.facts.slots.entry(slot).or_default().push(replica);
    }

    /// Ends the move of a replica, or lets the scheduler choose any node for it.
    pub(crate) fn clear_target(&mut self, replica: &SlotReplica<'_>) {
        self.steps.push(Step::Target { id: replica.id, node: None });
        let replicas = self.facts.slots.get_mut(&replica.slot).into_iter().flatten();
        for other in replicas.filter(|other| other.id == replica.id) {
            other.target = None;
            if other.eviction == Eviction::Moved {
                other.eviction = Eviction::NotNeeded;
            }
        }
    }

    pub(crate) fn start(&mut self, replica: &SlotReplica<'_>) {
        self.steps.push(Step::Start { id: replica.id });
        self.set_desired(replica, Desired::Running);
    }

    /// Stops a replica. One without a node is forgotten at once, because no node will report that it is gone.
    pub(crate) fn stop(&mut self, replica: &SlotReplica<'_>, reason: StopReason) {
        let is_eviction = matches!(
            reason,
            StopReason::NodeDrained { .. } | StopReason::Misplaced { .. } | StopReason::VolumesCopied
        );
        self.has_evicted_available |=
            is_eviction && self.is_kept_at_target(replica) && self.is_available(replica);
        self.steps.push(Step::Stop { id: replica.id, reason });
        self.set_desired(replica, Desired::Stopped);
        if replica.node.is_some() {
            return;
        }
        self.steps.push(Step::Forget { id: replica.id });
        if let Some(replicas) = self.facts.slots.get_mut(&replica.slot) {
            replicas.retain(|other| other.id != replica.id);
            if replicas.is_empty() {
                self.facts.slots.remove(&replica.slot);
            }
        }
    }

    fn set_desired(&mut self, replica: &SlotReplica<'_>, desired: Desired) {
        let replicas = self.facts.slots.get_mut(&replica.slot).into_iter().flatten();
        for other in replicas.filter(|other| other.id == replica.id) {
            assert!(other.desired.may_become(desired), "{other:?} cannot become {desired:?}");
            other.desired = desired;
        }
    }

    pub(crate) fn progressed(&mut self, available: u32) {
        self.steps.push(Step::Progressed { available });
        self.facts.rollout.available = available;
        self.facts.rollout.progressed_at = self.now;
    }

    pub(crate) fn roll_back(&mut self, back_to: RevisionNumber, reason: String) {
        self.steps.push(Step::RollBack { back_to, reason: reason.clone() });
        self.facts.target = back_to;
        self.facts.spent.clear();
        self.facts.wanted = wanted(self.state, self.observations, self.service, back_to);
        self.facts.rollout.awaited_run = None;
        self.facts.update_limits();
        self.facts.rollout.available = 0;
        self.facts.rollout.progressed_at = self.now;
        self.facts.rollout.phase = RolloutPhase::RollingBack { back_to, reason };
    }

    pub(crate) fn pause(&mut self, reason: String, cause: PauseCause) {
        self.steps.push(Step::Pause { reason: reason.clone(), cause });
        self.facts.rollout.phase = RolloutPhase::Paused { reason, cause, at: self.now };
    }

    pub(crate) fn complete(&mut self) {
        self.steps.push(Step::Complete);
        self.facts.rollout.phase = RolloutPhase::Completed { at: self.now };
    }

    pub(crate) fn rolled_back(&mut self, reason: String) {
        self.steps.push(Step::RolledBack);
        let back_to = self.target;
        self.facts.rollout.phase = RolloutPhase::RolledBack { back_to, reason, at: self.now };
    }

    pub(crate) fn remove(&mut self) {
        assert!(self.slots.is_empty(), "a service is removed after its last replica");
        self.steps.push(Step::Remove);
    }
}

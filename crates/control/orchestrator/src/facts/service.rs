//! A service with its slots and its rollout, at one time. During a plan, they include the effects of its steps so far.
//!
//! Start at [`Facts::new`].

use std::collections::BTreeMap;

use model::{
    Desired, Mode, Name, NodeId, OnFailure, PauseCause, Phase, Replica, RestartWhen, RevisionNumber,
    RevisionStatus, Rollout, RolloutPhase, ScriptState, Service, Slot, Stage, StageProgress, Timestamp,
    Transfer, VolumeCopy,
};
use store::{Observations, State};

use crate::facts::{
    Eviction, RolloutLimits, SlotReplica,
    wanted::{Wanted, wanted},
};

/// The progress of the services that a rollout depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Dependencies {
    /// All services are far enough, the last one since `since`.
    Ready {
        since: Option<Timestamp>,
    },
    Awaited {
        service: Name,
    },
    /// The rollout of a service has failed, so that this one cannot continue.
    Failed {
        service: Name,
        reason: String,
    },
    /// The services are ready, but the run that the rollout waits for has not ended.
    Run,
    /// The backup that precedes the rollout has not ended.
    Backup,
    /// The run or the backup that the rollout waits for has ended without success.
    RunFailed {
        reason: String,
    },
}

/// Whether the release of a service keeps visitors with its old replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    No,
    ByOther,
    /// No other service has done so after this time.
    Until(Timestamp),
}

#[derive(Clone)]
pub(crate) struct Facts<'a> {
    pub(crate) state: &'a State,
    pub(crate) observations: &'a Observations,
    pub(crate) service: &'a Service,
    pub(crate) now: Timestamp,
    pub(crate) limits: RolloutLimits,
    pub(crate) wanted: Wanted<'a>,
    /// The revision that every slot is to run.
    pub(crate) target: RevisionNumber,
    /// The rollout after the steps so far.
    pub(crate) rollout: Rollout,
    /// The progress of the services that this one depends on. [`crate::reconcile`] sets it before the first step.
    pub(crate) dependencies: Dependencies,
    /// Set like `dependencies`.
    pub(crate) held: Held,
    /// The slots whose scripts have run at the target.
    pub(crate) spent: BTreeMap<Slot, ScriptState>,
    /// No list is empty.
    pub(crate) slots: BTreeMap<Slot, Vec<SlotReplica<'a>>>,
}

impl<'a> Facts<'a> {
    pub(crate) fn new(
        state: &'a State,
        observations: &'a Observations,
        service: &'a Service,
        now: Timestamp,
    ) -> Facts<'a> {
        let mut slots: BTreeMap<Slot, Vec<SlotReplica<'a>>> = BTreeMap::new();
        let is_replicated = service.spec.mode == Mode::Replicated;
        let misplaced = if is_replicated { scheduler::misplaced(state, service) } else { Default::default() };
        let is_unproven = service.spec.update.on_failure != OnFailure::Continue
            && state
                .revision(&service.key, service.revision)
                .is_some_and(|it| it.status != RevisionStatus::Stable);
        for replica in state.replicas_of(&service.key).filter(|replica| replica.run.is_none()) {
            let may_be_upgrading = observations.may_be_upgrading(state, replica, now);
            let eviction = match Eviction::of(state, observations, service, replica, now)
                .or_by_rules(state, replica, &misplaced)
            {
                Eviction::MissesWrittenFiles if may_be_upgrading => Eviction::NotNeeded,
                Eviction::Drained { .. } | Eviction::Misplaced { .. } | Eviction::Moved
                    if may_be_running_script(state, observations, replica) =>
                {
                    Eviction::NotNeeded
                }
                eviction => eviction,
            };
            let mut slot_replica = SlotReplica::new(replica, eviction, observations);
            slot_replica.ended_early = ended_early(state, service, &slot_replica, now);
            slot_replica.is_halted = service.halt().is_some()
                && slot_replica
                    .observed
                    .is_some_and(|seen| seen.instruction.halts() && !seen.failed_to_prepare());
            slot_replica.has_open_instruction = slot_replica
                .observed
                .is_some_and(|seen| seen.instruction.number < service.instruction.number);
            slot_replica.may_be_upgrading = may_be_upgrading;
            if replica.revision == service.revision {
                slot_replica.closed_port = match is_unproven {
                    true => observations.closed_port(state, replica, &service.spec.routes),
                    // The way back from a failed revision must not depend on it.
                    false if matches!(service.rollout.phase, RolloutPhase::RollingBack { .. }) => None,
                    false => observations.port_of_predecessor(state, replica, &service.spec.routes),
                };
            }
            slot_replica.has_discarded_copy = replica.node.is_some_and(|node| {
                replica.volumes.values().any(|id| state.volumes().is_unwanted(VolumeCopy { id: *id, node }))
            });
            slots.entry(replica.slot).or_default().push(slot_replica);
        }
        for replicas in slots.values_mut() {
            // Oldest first. Ids are random, and only break ties.
            replicas.sort_by_key(|replica| (replica.revision, replica.created_at, replica.id));
        }
        let wanted = wanted(state, observations, service, service.revision);
        let limits = limits(state, service, &wanted, &slots, service.revision);
        Facts {
            state,
            observations,
            service,
            now,
            limits,
            wanted,
            target: service.revision,
            rollout: service.rollout.clone(),
            dependencies: Dependencies::Ready { since: None },
            held: Held::No,
            spent: service.spent_slots().clone(),
            slots,
        }
    }

    pub(crate) fn update_limits(&mut self) {
        self.limits = limits(self.state, self.service, &self.wanted, &self.slots, self.target);
    }

    pub(crate) fn wanted_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        self.wanted.slots.iter().map(|(slot, _)| *slot).collect::<Vec<_>>().into_iter()
    }

    /// Returns all replicas in the order of their slots.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &SlotReplica<'a>> {
        self.slots.values().flatten()
    }

    pub(crate) fn slot(&self, slot: Slot) -> &[SlotReplica<'a>] {
        self.slots.get(&slot).map_or(&[], Vec::as_slice)
    }

    /// Returns the replica of a slot that is to remain: it has the target revision and is not evicted.
    ///
    /// There can be several if an eviction was cancelled. The successor is then the available one, or otherwise the
    /// oldest.
    pub(crate) fn successor(&self, slot: Slot) -> Option<SlotReplica<'a>> {
        let may_remain = |replica: &&SlotReplica<'a>| {
            self.is_kept_at_target(replica) && !replica.eviction.needs_replacement()
        };
        let preference =
            |replica: &&SlotReplica<'a>| (self.is_available(replica), replica.desired == Desired::Running);
        // `max_by_key` returns the last of equal elements, which is the oldest in this order.
        self.slot(slot).iter().rev().filter(may_remain).max_by_key(preference).copied()
    }

    /// Returns the other kept replicas of a slot: those of another revision, evicted ones and surplus ones. The newest
    /// comes first, because it has served for the shortest time.
    pub(crate) fn outdated(&self, slot: Slot) -> impl Iterator<Item = &SlotReplica<'a>> {
        let successor = self.successor(slot).map(|replica| replica.id);
        self.slot(slot).iter().rev().filter(move |replica| replica.is_kept() && Some(replica.id) != successor)
    }

    /// Returns the outdated replicas of all wanted slots, as they are before any of them is stopped.
    pub(crate) fn all_outdated(&self) -> Vec<SlotReplica<'a>> {
        self.wanted_slots().flat_map(|slot| self.outdated(slot).copied().collect::<Vec<_>>()).collect()
    }

    pub(crate) fn surplus(&self) -> Vec<SlotReplica<'a>> {
        let is_known = |slot| self.wanted.contains(slot) || self.wanted.left_out.contains_key(&slot);
        self.replicas().filter(|replica| replica.is_kept() && !is_known(replica.slot)).copied().collect()
    }

    pub(crate) fn is_kept_at_target(&self, replica: &SlotReplica<'_>) -> bool {
        replica.is_kept() && replica.revision == self.target
    }

    pub(crate) fn is_available(&self, replica: &SlotReplica<'_>) -> bool {
        let min_ready = self.service.spec.update.min_ready;
        replica.available_from(min_ready).is_some_and(|from| from <= self.now)
    }

    /// Counts the available replicas in wanted slots that are not told to stop.
    pub(crate) fn available(&self) -> u32 {
        self.replicas().filter(|one| self.wanted.contains(one.slot) && self.is_available(one)).count() as u32
    }

    /// Counts the slots with an available replica of the target revision. Evicted replicas count, because an eviction
    /// does not depend on the revision.
    pub(crate) fn available_at_target(&self) -> u32 {
        let serves =
            |replica: &SlotReplica<'_>| self.is_kept_at_target(replica) && self.is_available(replica);
        self.wanted_slots().filter(|&slot| self.slot(slot).iter().any(serves)).count() as u32
    }

    /// Whether the rollout is paused, and its replicas have not recovered by themselves. Available replicas say nothing
    /// about their error rate, or about the rest of their release.
    pub(crate) fn awaits_decision(&self) -> bool {
        let RolloutPhase::Paused { cause, .. } = self.rollout.phase else { return false };
        match cause {
            PauseCause::Failure | PauseCause::User => !self.is_all_available_at_target(),
            PauseCause::ErrorRate | PauseCause::Release => true,
        }
    }

    /// Whether every wanted slot is available at the target. `false` if a global service leaves out all its nodes.
    pub(crate) fn is_all_available_at_target(&self) -> bool {
        self.available_at_target() == self.limits.wanted
            && (self.limits.wanted > 0 || self.wanted.left_out.is_empty())
    }

    /// Whether the services that this one depends on, and its `preDeploy` commands, allow new replicas to run.
    pub(crate) fn may_start(&self) -> bool {
        match self.dependencies {
            Dependencies::Ready { .. } => true,
            Dependencies::Awaited { .. }
            | Dependencies::Failed { .. }
            | Dependencies::Backup
            | Dependencies::Run
            | Dependencies::RunFailed { .. } => false,
        }
    }

    /// Returns the stage after the steps so far, like [`model::Service::stage`].
    pub(crate) fn stage(&self) -> Option<(Stage, StageProgress)> {
        let progress = self.rollout.stage.filter(|_| self.target == self.rollout.to)?;
        Some((self.service.spec.update.strategy.stage(progress.position)?, progress))
    }

    /// Returns the time at which the rollout fails unless another replica becomes available. The time in which it
    /// waits for other services does not count, nor does the pause of a stage.
    pub(crate) fn progress_due(&self) -> Option<Timestamp> {
        let Dependencies::Ready { since } = self.dependencies else { return None };
        if self.stage().is_some_and(|(_, progress)| progress.since.is_some()) {
            return None;
        }
        let due = self.rollout.progress_due(self.service.spec.update.progress_deadline);
        // A time in the future is from before the cluster's time was set back.
        let since = since.filter(|since| *since <= self.now).max(self.released_at());
        Some(due.max(since.unwrap_or_default() + self.service.spec.update.progress_deadline))
    }

    /// Returns the last time at which the rollout could have gone on, had its release not held the visitors.
    pub(crate) fn released_at(&self) -> Option<Timestamp> {
        match self.held {
            _ if self.rollout.available == 0 => None,
            Held::No => None,
            Held::ByOther => Some(self.now),
            Held::Until(at) => Some(at),
        }
    }

    /// Returns the node to which the replica of a slot moves.
    pub(crate) fn destination(&self, slot: Slot) -> Option<NodeId> {
        self.slot(slot).iter().find(|one| one.is_kept() && one.eviction == Eviction::Moved)?.target
    }

    /// Returns the transfer that concerns the next replica of a slot, or else the last one that failed.
    pub(crate) fn transfer(&self, slot: Slot) -> Option<&'a Transfer> {
        let target = self.state.revision(&self.service.key, self.target)?;
        self.state.volumes().transfer(&self.service.key, slot, &target.template).map(|transfer| &**transfer)
    }

    /// Whether a rollout to this revision of the service has completed.
    pub(crate) fn is_stable(&self, revision: RevisionNumber) -> bool {
        let revision = self.state.revision(&self.service.key, revision);
        revision.is_some_and(|revision| revision.status == RevisionStatus::Stable)
    }
}

fn limits(
    state: &State,
    service: &Service,
    wanted: &Wanted<'_>,
    slots: &BTreeMap<Slot, Vec<SlotReplica<'_>>>,
    target: RevisionNumber,
) -> RolloutLimits {
    let placed = slots.values().flatten().filter(|replica| replica.node.is_some());
    let revisions = placed.clone().map(|replica| replica.revision).chain([target]);
    let limits = RolloutLimits::with_revisions(state, service, wanted, revisions);
    // A new leader has no reports, but sees what the earlier one has decided.
    let has_begun = placed.clone().any(|replica| replica.desired == Desired::Prepared);
    let mut seen = placed.filter_map(|replica| replica.observed);
    let is_single = service.spec.mode == Mode::Replicated && service.spec.replicas == 1;
    let must_not_overlap = service.spec.update.runs_alone
        && is_single
        && (has_begun || seen.clone().any(|seen| seen.timeline.started.is_some()))
        && !seen.any(|seen| seen.listens);
    if must_not_overlap { limits.stop_first() } else { limits }
}

/// Whether a script may have started without the leader's knowledge. A successor would then run it a second time.
fn may_be_running_script(state: &State, observations: &Observations, replica: &Replica) -> bool {
    // An obstacle to the start may last for ever.
    let is_about_to_start = observations.replica(replica.id).is_none_or(|seen| {
        seen.timeline.started.is_none()
            && seen.obstacle().is_none()
            && !seen.has_ended()
            && !seen.instruction.halts()
    });
    replica.desired == Desired::Running
        && replica.node.is_some_and(|node| is_about_to_start || !observations.is_ready(node))
        && state.template_of(replica).is_some_and(|template| template.restart.when == RestartWhen::Once)
}

/// See [`SlotReplica::ended_early`].
fn ended_early(state: &State, service: &Service, replica: &SlotReplica<'_>, now: Timestamp) -> bool {
    let Some(seen) = replica.observed.filter(|seen| seen.phase == Phase::Completed) else { return false };
    let revision = state.revision(&service.key, replica.revision);
    let must_stay_up = revision.is_some_and(|revision| revision.template.traits().must_stay_up());
    let is_in_stage = service.stage().is_some() && replica.revision == service.rollout.to;
    must_stay_up && (is_in_stage || !seen.was_ever_ready_for(service.spec.update.min_ready, now))
}

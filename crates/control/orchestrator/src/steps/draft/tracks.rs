//! Tracks: during the stages of a rollout, the replicas of each revision are planned like a service of their own.

use model::{RevisionNumber, Rollout, RolloutPhase, StageProgress};
use store::Step;

use crate::{
    facts::{Dependencies, RolloutLimits, SlotReplica},
    steps::Draft,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Track {
    /// The replicas of the target, which belong in the first `slots` slots.
    New { slots: u32 },
    /// The replicas of the baseline, which belong in every slot.
    Baseline(RevisionNumber),
    /// All replicas that are not of the target. This revision replaces the others, and then becomes the baseline.
    Mixed(RevisionNumber),
}

impl Track {
    fn contains(self, replica: &SlotReplica<'_>, target: RevisionNumber) -> bool {
        match self {
            Track::New { .. } => replica.revision == target,
            Track::Baseline(revision) => {
                replica.revision == revision || replica.revision != target && !replica.is_kept()
            }
            Track::Mixed(_) => replica.revision != target,
        }
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn set_stage(&mut self, stage: Option<StageProgress>) {
        self.steps.push(Step::Stage(stage));
        self.facts.rollout.stage = stage;
        self.facts.rollout.progressed_at = self.now;
    }

    /// Pauses the rollout without marking its revision as failed.
    pub(crate) fn suspend(&mut self) {
        self.steps.push(Step::PauseByUser);
        self.facts.rollout.phase = RolloutPhase::Paused {
            reason: "by a user".to_owned(),
            at: self.now,
            cause: model::PauseCause::User,
        };
    }

    /// Calls `plan` with a draft that has only the replicas and the slots of a track. `plan` must not end the rollout.
    pub(crate) fn within<T>(&mut self, track: Track, plan: impl FnOnce(&mut Draft<'a>) -> T) -> T {
        let (target, wanted, limits) = (self.target, self.wanted.clone(), self.limits);
        let mut hidden = Vec::new();
        self.facts.slots.retain(|_, replicas| {
            hidden.extend(replicas.extract_if(.., |replica| !track.contains(replica, target)));
            !replicas.is_empty()
        });
        if let Track::New { slots } = track {
            self.facts.wanted.slots.truncate(slots as usize);
            self.facts.wanted.size = slots;
        }
        self.facts.limits = RolloutLimits::of_track(self.service, &self.wanted);
        self.is_blocked_by_availability = false;
        let at_rest = RolloutPhase::Completed { at: self.now };
        let result = match (track, self.rollout.phase.clone()) {
            (Track::New { .. }, _) => plan(self),
            (Track::Mixed(revision), paused @ RolloutPhase::Paused { .. }) => {
                self.outside_rollout(revision, paused, plan)
            }
            (Track::Baseline(revision) | Track::Mixed(revision), _) => {
                self.outside_rollout(revision, at_rest, plan)
            }
        };
        (self.facts.target, self.facts.wanted, self.facts.limits) = (target, wanted, limits);
        for replica in hidden {
            self.facts.slots.entry(replica.slot).or_default().push(replica);
        }
        for replicas in self.facts.slots.values_mut() {
            replicas.sort_by_key(|replica| (replica.revision, replica.created_at, replica.id));
        }
        result
    }

    /// Calls `plan` for a revision that waits for nothing, and whose failures are not those of the rollout.
    fn outside_rollout<T>(
        &mut self,
        revision: RevisionNumber,
        phase: RolloutPhase,
        plan: impl FnOnce(&mut Draft<'a>) -> T,
    ) -> T {
        let ended = Rollout { phase, awaited_run: None, ..self.rollout.clone() };
        let rollout = std::mem::replace(&mut self.facts.rollout, ended);
        let dependencies =
            std::mem::replace(&mut self.facts.dependencies, Dependencies::Ready { since: None });
        self.facts.target = revision;
        let result = plan(self);
        (self.facts.rollout, self.facts.dependencies) = (rollout, dependencies);
        result
    }
}

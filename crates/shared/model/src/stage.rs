//! Canary and blue-green rollouts. Both are a list of stages before the usual replacement of the replicas.
//!
//! During the stages, the replicas of the previous revision all stay, and those of the new one run beside them. A stage
//! starts its replicas, gives them a share of the traffic once they are available, and then pauses.

use crate::{HostName, Millis, RevisionNumber, RolloutPhase, Service, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// No stages.
    #[default]
    Rolling,
    /// Not empty. The shares do not decrease.
    Canary(Vec<CanaryStep>),
    BlueGreen(BlueGreen),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CanaryStep {
    /// The share of the new revision in percent, 1 to 100.
    pub traffic: u8,
    /// `None`: until a user promotes the rollout.
    pub pause: Option<Millis>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlueGreen {
    /// A host name that always leads to the newest revision.
    pub preview: Option<HostName>,
    /// The time from when all new replicas are available to the switch. `None`: until a user promotes the rollout.
    pub pause: Option<Millis>,
    /// How long the previous replicas stay after the switch.
    pub keep: Millis,
}

impl Default for BlueGreen {
    fn default() -> BlueGreen {
        BlueGreen { preview: None, pause: None, keep: Millis::from_secs(300) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stage {
    /// The share of the slots that get a new replica, in percent. It is rounded up.
    pub replicas: u8,
    /// The share of the new revision in percent.
    pub traffic: u8,
    /// `None`: until a user promotes the rollout.
    pub pause: Option<Millis>,
}

impl Strategy {
    /// Limit of the steps of a canary rollout.
    pub const MAX_STEPS: usize = 20;

    /// Returns `None` if the strategy has no stage at this position.
    pub fn stage(&self, position: StagePosition) -> Option<Stage> {
        let StagePosition::At(index) = position else { return None };
        match (self, index) {
            (Strategy::Canary(steps), _) => {
                let CanaryStep { traffic, pause } = *steps.get(index as usize)?;
                Some(Stage { replicas: traffic, traffic, pause })
            }
            (Strategy::BlueGreen(both), 0) => Some(Stage { replicas: 100, traffic: 0, pause: both.pause }),
            (Strategy::BlueGreen(both), 1) => {
                Some(Stage { replicas: 100, traffic: 100, pause: Some(both.keep) })
            }
            (Strategy::BlueGreen(_) | Strategy::Rolling, _) => None,
        }
    }

    pub fn stages(&self) -> impl Iterator<Item = Stage> {
        (0..).map_while(|index| self.stage(StagePosition::At(index)))
    }
}

/// The place of a rollout in the stages of its strategy. Later places are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StagePosition {
    /// The index of a stage, below [`Strategy::MAX_STEPS`].
    At(u32),
    /// No stage is left, but the split still keeps traffic from replicas that are to stop.
    AfterStages,
}

impl StagePosition {
    pub const FIRST: StagePosition = StagePosition::At(0);

    /// Reads the stored form, in which [`Strategy::MAX_STEPS`] means [`StagePosition::AfterStages`].
    pub fn from_index(index: u32) -> StagePosition {
        if index < Strategy::MAX_STEPS as u32 { StagePosition::At(index) } else { StagePosition::AfterStages }
    }

    pub fn index(self) -> u32 {
        match self {
            StagePosition::At(index) => index,
            StagePosition::AfterStages => Strategy::MAX_STEPS as u32,
        }
    }

    /// Returns the number of the step for users, who count from 1.
    pub fn number(self) -> u32 {
        self.index() + 1
    }

    pub fn next(self) -> StagePosition {
        StagePosition::from_index(self.index() + 1)
    }
}

/// The replicas that serve the traffic which the new revision does not get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Baseline {
    Revision(RevisionNumber),
    /// An unfinished rollout has left replicas of several revisions. They all serve until a stable revision has replaced
    /// the others, and the first stage begins only then.
    Mixed,
}

/// The progress of a rollout through its stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageProgress {
    pub position: StagePosition,
    /// The stored form of the [`Baseline`]: see [`StageProgress::baseline_of`].
    pub baseline: RevisionNumber,
    /// The share of the new revision that is in effect, in percent. It is that of the previous stage until `since`.
    pub traffic: u8,
    /// When the pause of the stage began. `None` while its replicas start.
    pub since: Option<Timestamp>,
}

impl StageProgress {
    /// Returns the baseline of a rollout to `target`. [`Baseline::Mixed`] is stored as the target itself.
    pub fn baseline_of(&self, target: RevisionNumber) -> Baseline {
        if self.baseline == target { Baseline::Mixed } else { Baseline::Revision(self.baseline) }
    }
}

/// The division of requests and connections between two revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    pub new: RevisionNumber,
    pub old: RevisionNumber,
    /// The share of `new`, 0 to 100.
    pub percent: u8,
}

impl Split {
    /// Divides ready replicas into groups, each with its share in percent. No group is empty or has a share of 0, and
    /// the shares add up to 100 unless there is no group.
    ///
    /// If one side has no replica, the other takes over, except that a revision with 0 % is not released by the failure
    /// of another. Replicas of further revisions are about to stop, and are used only if `old` has none.
    pub fn groups<T>(self, ready: impl IntoIterator<Item = (RevisionNumber, T)>) -> Vec<(u8, Vec<T>)> {
        let (mut new, mut old, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (revision, replica) in ready {
            match revision {
                _ if revision == self.new => new.extend((self.percent > 0).then_some(replica)),
                _ if revision == self.old => old.push(replica),
                _ => others.push(replica),
            }
        }
        let old = if old.is_empty() { others } else { old };
        match (new.is_empty(), old.is_empty()) {
            (true, true) => Vec::new(),
            (true, false) => vec![(100, old)],
            (false, false) if self.percent < 100 => vec![(self.percent, new), (100 - self.percent, old)],
            (false, _) => vec![(100, new)],
        }
    }
}

impl Service {
    /// Returns the stage that the rollout is in. `None` during a rollback, and if the spec no longer has that stage.
    pub fn stage(&self) -> Option<(Stage, StageProgress)> {
        let progress = self.rollout.stage.filter(|_| self.revision == self.rollout.to)?;
        Some((self.spec.update.strategy.stage(progress.position)?, progress))
    }

    /// Whether the rollout continues only when a user promotes it.
    pub fn awaits_promotion(&self) -> bool {
        self.rollout.phase == RolloutPhase::Progressing
            && self.stage().is_some_and(|(stage, progress)| stage.pause.is_none() && progress.since.is_some())
    }

    /// Whether a blue-green rollout sends all traffic to the new revision, and only keeps the previous replicas.
    pub fn only_keeps_old_replicas(&self) -> bool {
        matches!(self.spec.update.strategy, Strategy::BlueGreen(_))
            && self.rollout.phase == RolloutPhase::Progressing
            && self.stage().is_some_and(|(_, progress)| progress.traffic == 100)
    }

    /// Returns the target of a paused rollout, which any change of the service sets going again. A paused rollback has none.
    pub fn paused_target(&self) -> Option<RevisionNumber> {
        let is_paused = matches!(self.rollout.phase, RolloutPhase::Paused { .. });
        (is_paused && self.revision == self.rollout.to).then_some(self.revision)
    }

    pub fn split(&self) -> Option<Split> {
        let StageProgress { baseline, traffic, .. } = self.rollout.stage?;
        Some(Split { new: self.rollout.to, old: baseline, percent: traffic })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(percent: u8, revisions: &[u64]) -> Vec<(u8, Vec<u64>)> {
        let split = Split { new: RevisionNumber(3), old: RevisionNumber(1), percent };
        split.groups(revisions.iter().map(|number| (RevisionNumber(*number), *number)))
    }

    #[test]
    fn one_side_takes_over_unless_its_revision_is_not_released() {
        assert_eq!(groups(10, &[1, 1, 2, 3]), [(10, vec![3]), (90, vec![1, 1])]);
        assert_eq!(groups(10, &[3]), [(100, vec![3])]);
        assert_eq!(groups(100, &[1, 3]), [(100, vec![3])]);
        assert_eq!(groups(100, &[1]), [(100, vec![1])]);
        assert_eq!(groups(0, &[2, 3]), [(100, vec![2])]);
        assert_eq!(groups(0, &[3]), []);
    }
}

//! Reports the leader's verdict about a release and its services.
//!
//! A failure that the release has recorded comes first. Until the release ends, no doubt ends a wait.

use std::{collections::BTreeSet, time::Duration};

use model::{
    FailureKind, Release, ReleaseChange, ReleaseFailure, ReleaseState, ReleasedService, RolloutPhase,
    ServiceKey, WaitingOn,
};

use super::{Doubt, Outcome, Step, Verdict, rollouts};
use crate::status::{ClusterStatus, ServiceView};

/// How long to wait for the other replicas of a service that serves, if they are starting.
const STARTING_TIMEOUT: Duration = Duration::from_secs(30);

/// The release that a wait belongs to. The default is for a change that is no release.
#[derive(Clone, Debug, Default)]
pub struct Released {
    /// The number of the stored release.
    pub number: Option<u64>,
    /// The services that only have to serve.
    pub unchanged: BTreeSet<ServiceKey>,
}

impl Released {
    fn stored<'a>(&self, answer: &'a ClusterStatus) -> Option<&'a Release> {
        answer.release(self.number?)
    }

    pub fn has_ended(&self, answer: &ClusterStatus) -> bool {
        self.stored(answer).is_some_and(Release::is_over)
    }

    /// Returns the release if it is atomic, and has failed or was replaced.
    pub fn abandoned<'a>(&self, answer: &'a ClusterStatus) -> Option<&'a Release> {
        use ReleaseState::{AwaitsPromotion, Running, Succeeded};
        let goes_on =
            |it: &Release| matches!(it.state, Running | Succeeded | AwaitsPromotion) && !it.has_to_return();
        self.stored(answer).filter(|it| it.options.atomic.is_some() && !goes_on(it))
    }

    /// Returns the failure of a service that the release has recorded.
    fn failure<'a>(&self, key: &ServiceKey, answer: &'a ClusterStatus) -> Option<&'a ReleaseFailure> {
        self.stored(answer)?.service(key)?.failure.as_ref()
    }

    /// Adds the state of the release to that of one service. A text is empty if the release's result says it all.
    pub fn complete(&self, key: &ServiceKey, own: Verdict, answer: &ClusterStatus) -> Verdict {
        let (stored, is_abandoned) = (self.stored(answer), self.abandoned(answer).is_some());
        // The proxies say more about a route, as long as it exists.
        if let Some(failure) =
            self.failure(key, answer).filter(|it| is_abandoned || it.kind != FailureKind::Route)
        {
            return match own {
                // Its own text has more advice.
                Verdict::Ended(outcome, text) | Verdict::Open(_, Some(Doubt { outcome, text, .. }))
                    if outcome == failure.kind.into() =>
                {
                    Verdict::Ended(outcome, text)
                }
                _ => Verdict::Ended(failure.kind.into(), failure.reason.clone()),
            };
        }
        match (own, self.degraded(key, answer)) {
            _ if is_abandoned => Verdict::Ended(Outcome::Superseded, String::new()),
            (Verdict::Open(step, Some(doubt)), _)
                if doubt.outcome != Outcome::Done
                    && stored.is_some_and(|it| it.state == ReleaseState::Running) =>
            {
                Verdict::Open(step, Some(Doubt { patience: Duration::MAX, ..doubt }))
            }
            (Verdict::Open(step, _), Some(found)) => {
                let is_starting = |waiting: &WaitingOn| {
                    matches!(
                        waiting,
                        WaitingOn::Preparation { .. }
                            | WaitingOn::Readiness { .. }
                            | WaitingOn::MinReady { .. }
                    )
                };
                let starts = found.waiting_on.iter().any(|waiting| is_starting(&waiting.on));
                let patience = if starts { STARTING_TIMEOUT } else { Duration::ZERO };
                let text = format!("serves revision {}", found.service.revision);
                Verdict::Open(step, Some(Doubt { patience, outcome: Outcome::Done, text }))
            }
            (verdict, _) => verdict,
        }
    }

    /// Returns a service that lacks replicas, and still serves as much as the release needs.
    fn degraded<'a>(&self, key: &ServiceKey, answer: &'a ClusterStatus) -> Option<&'a ServiceView> {
        let found = answer.service(key).filter(|_| self.number.is_some() || self.unchanged.contains(key))?;
        let is_completed = matches!(found.service.rollout.phase, RolloutPhase::Completed { .. });
        (is_completed && found.judgement.as_ref()?.serves && rollouts::lacks_replicas(found)).then_some(found)
    }

    /// Returns a warning for each service that has lost redundancy.
    pub fn warnings(&self, answer: &ClusterStatus) -> Vec<String> {
        let warning = |found: &ServiceView| {
            let headline =
                format!("{} has {} of {} replicas", found.service.key, found.available, found.wanted);
            Step { headline, ..rollouts::current_step(found) }.text()
        };
        answer
            .services
            .iter()
            .filter_map(|found| self.degraded(&found.service.key, answer))
            .map(warning)
            .collect()
    }
}

/// Returns the verdict about a release as a whole. It is `None` after the deletion of its namespace. The causes of the
/// failures of the services in `told` are left out.
pub fn evaluate(release: Option<&Release>, told: &BTreeSet<ServiceKey>) -> Verdict {
    let Some(release) = release else { return Verdict::Ended(Outcome::Superseded, "was deleted".to_owned()) };
    let open = |headline: &str| Verdict::Open(Step { headline: headline.to_owned(), detail: None }, None);
    let (outcome, text) = match release.state {
        ReleaseState::Running if release.has_to_return() => {
            return open("has failed, and awaits the new images that have started on data");
        }
        ReleaseState::Running => return open("running"),
        ReleaseState::Failing | ReleaseState::TakingBack => return open("taking back its changes"),
        ReleaseState::Succeeded => (Outcome::Done, "has succeeded"),
        ReleaseState::AwaitsPromotion => (Outcome::AwaitsPromotion, "awaits promotion"),
        ReleaseState::Superseded => (Outcome::Superseded, "was superseded by another change"),
        ReleaseState::Undone => (Outcome::Superseded, "was undone by a user"),
        ReleaseState::TakenBack => (Outcome::RolledBack, "has failed, and was taken back"),
        ReleaseState::Stuck => (Outcome::FailedAndPaused, "has failed, and needs you"),
        ReleaseState::Failed => {
            let kinds = release.services.iter().filter_map(|part| Some(part.failure.as_ref()?.kind));
            let is_own =
                |part: &ReleasedService| part.failure.is_some() && part.change != ReleaseChange::AlreadyDown;
            let text = match release.services.iter().any(is_own) {
                true => "has failed; nothing was taken back",
                false => "is deployed, but a service was down before it and still is; nothing was taken back",
            };
            (kinds.max().map_or(Outcome::FailedAndPaused, Into::into), text)
        }
    };
    let causes = release.failures().map(|(part, failure)| match told.contains(&part.key) {
        true => format!("see {} above", part.key),
        false => format!("{} {}", part.key, failure.reason),
    });
    let reason = Vec::from_iter(causes.chain(release.remark.clone())).join("; ");
    Verdict::Ended(outcome, if reason.is_empty() { text.to_owned() } else { format!("{text}: {reason}") })
}

impl From<FailureKind> for Outcome {
    fn from(kind: FailureKind) -> Outcome {
        match kind {
            FailureKind::Route => Outcome::RouteFailed,
            FailureKind::RolledBack => Outcome::RolledBack,
            FailureKind::Paused => Outcome::FailedAndPaused,
            FailureKind::Late => Outcome::DeadlinePassed,
            FailureKind::Unplaceable => Outcome::Unplaceable,
        }
    }
}

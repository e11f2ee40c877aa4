//! The trial requests of rollouts, with their answers. `orchestrator::facts::trial` decides about them.

use imbl::OrdMap;
use model::{ReplicaId, RevisionNumber, Service, ServiceKey, Timestamp, TrialAnswer};

use crate::{State, compared_revision};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trials(OrdMap<ServiceKey, Trial>);

/// The requests of one attempt to roll out a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The target and the start of the rollout.
    attempt: (RevisionNumber, Timestamp),
    /// The replica whose answer is awaited, and the time of the request.
    pub pending: Option<(ReplicaId, Timestamp)>,
    pub old: Option<Asked>,
    pub new: Option<Asked>,
}

/// The requests to one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The time since which the status has been the same.
    pub since: Timestamp,
    /// The time of the last request, or of its answer.
    pub last_at: Timestamp,
    /// The HTTP status of the last answer. `None` before the first answer, and after a timeout.
    pub status: Option<u16>,
}

impl Trials {
    pub fn of(&self, service: &Service) -> Trial {
        let attempt = (service.rollout.to, service.rollout.started_at);
        let known = self.0.get(&service.key).filter(|trial| trial.attempt == attempt);
        known.copied().unwrap_or(Trial { attempt, pending: None, old: None, new: None })
    }

    /// Records that a replica is being asked, and forgets the trials of updates that have ended.
    pub fn ask(&mut self, state: &State, id: ReplicaId, now: Timestamp) {
        let is_current = |key: &ServiceKey| {
            state.service(key).is_some_and(|it| it.rollout.from.is_none() || compared_revision(it).is_some())
        };
        self.0 = std::mem::take(&mut self.0).into_iter().filter(|(key, _)| is_current(key)).collect();
        let Some((service, revision)) = owner(state, id) else { return };
        let mut trial = self.of(service);
        trial.pending = Some((id, now));
        trial.side(revision).get_or_insert(Asked { since: now, last_at: now, status: None }).last_at = now;
        self.0.insert(service.key.clone(), trial);
    }

    /// Records an answer. Returns its service, unless it was not awaited.
    pub fn answer(&mut self, state: &State, answer: TrialAnswer, now: Timestamp) -> Option<ServiceKey> {
        let (service, revision) = owner(state, answer.replica)?;
        let mut trial = self.of(service);
        trial.pending.take_if(|(asked, _)| *asked == answer.replica)?;
        let side = trial.side(revision);
        let since = side.filter(|before| before.status == answer.status).map_or(now, |before| before.since);
        *side = Some(Asked { since, last_at: now, status: answer.status });
        self.0.insert(service.key.clone(), trial);
        Some(service.key.clone())
    }
}

impl Trial {
    fn side(&mut self, revision: RevisionNumber) -> &mut Option<Asked> {
        if revision == self.attempt.0 { &mut self.new } else { &mut self.old }
    }
}

fn owner(state: &State, id: ReplicaId) -> Option<(&Service, RevisionNumber)> {
    let replica = state.replica(id)?;
    Some((state.service(&replica.service)?, replica.revision))
}

//! Requests of users about the stages of a rollout, and the responses by which rollouts are judged.

use model::{
    Millis, Responses, RevisionNumber, RolloutPhase, Service, ServiceKey, StagePosition, StageProgress,
    Timestamp, TrialAnswer, TrialRequest,
};
use store::{Command, Step};

use crate::{Codec, Effect, Manager, RequestError, RunError, SessionId, requests};

/// The time in which a program that has one port may open others.
const FURTHER_PORTS: Millis = Millis::from_secs(30);

/// The reason why a rollout cannot be promoted or aborted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StageError {
    #[error(
        "service {0} is in no step of a canary or blue-green rollout, so there is nothing to promote; `wharf rollout \
         status {0}` shows its rollout"
    )]
    NoStage(ServiceKey),
    #[error(
        "the new replicas of service {0} are not all available yet, so there is no pause to end; `wharf rollout status \
         {0}` shows what they wait for, and --full skips all steps"
    )]
    NotAvailable(ServiceKey),
    #[error(
        "the rollout of service {service} is paused ({reason}); `wharf rollout resume {service}` continues it, and \
         `wharf rollout abort {service}` goes back"
    )]
    Paused { service: ServiceKey, reason: String },
    #[error(
        "the rollout of service {0} has ended, so there is nothing to abort; `wharf rollout history {0}` shows the \
         current revision, and those to which an undo can return"
    )]
    Ended(ServiceKey),
    #[error(
        "the rollout of service {0} is being rolled back already; `wharf rollout status {0}` shows the progress"
    )]
    RollingBack(ServiceKey),
    #[error(
        "service {service} has returned to revision {back_to} already ({reason}), so there is nothing to abort; apply a \
         corrected manifest"
    )]
    RolledBack { service: ServiceKey, back_to: RevisionNumber, reason: String },
    #[error(
        "service {0} has no earlier revision that worked and can run now, so the rollout cannot be aborted; apply a \
         corrected manifest, or delete the service"
    )]
    NoWayBack(ServiceKey),
}

impl<C: Codec> Manager<C> {
    /// Returns the command that ends the pause of a stage, or with `full` skips all stages. The reconciler changes the
    /// traffic, because that needs available replicas.
    pub(crate) fn promote_command(
        &self,
        at: Timestamp,
        key: ServiceKey,
        full: bool,
    ) -> Result<Command, RequestError> {
        let service = self.service_with_rollouts(&key)?;
        let Some((_, progress)) = service.stage() else { return Err(StageError::NoStage(key).into()) };
        if let RolloutPhase::Paused { reason, .. } = &service.rollout.phase {
            return Err(StageError::Paused { service: key, reason: reason.clone() }.into());
        }
        if !full && progress.since.is_none() {
            return Err(StageError::NotAvailable(key).into());
        }
        let position = if full { StagePosition::AfterStages } else { progress.position.next() };
        let steps = vec![Step::Stage(Some(StageProgress { position, since: None, ..progress }))];
        Ok(requests::progress(service, steps, at))
    }

    pub(crate) fn abort_command(&self, at: Timestamp, key: ServiceKey) -> Result<Command, RequestError> {
        let service = self.service_with_rollouts(&key)?;
        match service.rollout.phase {
            RolloutPhase::Progressing | RolloutPhase::Paused { .. }
                if service.revision == service.rollout.to => {}
            RolloutPhase::Progressing | RolloutPhase::Paused { .. } | RolloutPhase::RollingBack { .. } => {
                return Err(StageError::RollingBack(key).into());
            }
            RolloutPhase::RolledBack { back_to, ref reason, .. } => {
                return Err(StageError::RolledBack { service: key, back_to, reason: reason.clone() }.into());
            }
            RolloutPhase::Completed { .. } => return Err(StageError::Ended(key).into()),
        }
        match orchestrator::abort(self.proposed_state(), service) {
            Some(steps) => Ok(requests::progress(service, steps, at)),
            None => Err(StageError::NoWayBack(key).into()),
        }
    }

    fn service_with_rollouts(&self, key: &ServiceKey) -> Result<&Service, RequestError> {
        let service = self.kept_service(key)?;
        if service.spec.is_job() {
            return Err(RunError::NoRollouts(key.clone()).into());
        }
        Ok(service)
    }

    /// Without a session, the request is recorded all the same, and is lost like one whose session ends.
    pub(crate) fn send_trial(&mut self, now: Timestamp, request: TrialRequest) {
        self.observed.change().trials.ask(&self.state, request.replica, now);
        let node = self.state.replica(request.replica).and_then(|replica| replica.node);
        let session = node.and_then(|node| self.sessions.of_node(node));
        self.effects.extend(session.map(|session| Effect::Trial { session, request }));
    }

    pub(crate) fn trial_answered(&mut self, now: Timestamp, session: SessionId, answer: TrialAnswer) {
        let Some(node) = self.sessions.heard(session, now) else { return };
        if self.state.replica(answer.replica).is_some_and(|replica| replica.node == Some(node)) {
            let service = self.observed.change().trials.answer(&self.state, answer, now);
            self.mark_dirty(service);
        }
    }

    /// Counts the responses of one proxy. Readers see the rates only in the plans of rollouts, so no view is published.
    pub(crate) fn responses_reported(&mut self, now: Timestamp, mut responses: Vec<Responses>) {
        // Without a probe, a program gets requests while it starts. Soon after it listens elsewhere, it has started.
        let is_starting = |id| {
            self.observed.replica(id).is_some_and(|it| {
                !it.listens || it.ready_since.is_some_and(|since| now.since(since) < FURTHER_PORTS)
            })
        };
        responses.retain(|counted| {
            let routes = self.state.service(&counted.service).map_or(&[][..], |service| &service.spec.routes);
            let mut replicas =
                self.state.replicas_of(&counted.service).filter(|it| it.revision == counted.revision);
            counted.failed == 0
                || replicas.all(|it| {
                    !is_starting(it.id) || self.observed.closed_port(&self.state, it, routes).is_none()
                })
        });
        let mut changed = Vec::new();
        self.observed.change_if(|observed| {
            changed = observed.responses_mut().record(&self.state, now, responses);
            false
        });
        self.mark_dirty(changed);
    }
}

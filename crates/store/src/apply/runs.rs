//! Executes the steps that change runs, and decides which rollouts wait for a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Attempt, AwaitedRun, Desired, Ending, EventKind, NodeId, Replica, ReplicaId, ReplicaTemplate,
    RevisionNumber, RevisionStatus, Run, RunCause, RunNumber, RunResult, Runs, Service, ServiceKey, Slot,
    Timestamp, schedule,
};

use super::Changes;
use crate::{RunStep, State};

/// The reason why a service gets a new rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RolloutCause {
    Apply,
    Undo,
}

impl State {
    pub(super) fn step_run(&mut self, key: &ServiceKey, step: RunStep, at: Timestamp, changes: &mut Changes) {
        match step {
            RunStep::Create { cause, revision } => self.create_run(key, cause, revision, at),
            RunStep::Halt { run, halt } => {
                if let Some(run) = self.run_mut(key, run) {
                    // A user can still cancel a restored run. Nothing takes a cancellation back.
                    run.halt = run.halt.filter(|known| *known == model::Halt::Cancelled).or(Some(halt));
                }
            }
            RunStep::Attempt { run, id, slot } => {
                self.create_attempt(key, run, id, slot, at);
                changes.replicas.insert(id);
            }
            RunStep::Started { run, id, at } => {
                if let Some(attempt) = self.attempt_mut(key, run, id) {
                    attempt.started_at = Some(at);
                }
            }
            RunStep::Stop { id } => self.set_desired(id, Desired::Stopped, None, changes),
            RunStep::EndAttempt { run, id, end: Some(end) } => {
                if let Some(attempt) = self.attempt_mut(key, run, id) {
                    attempt.end = Some(end);
                }
            }
            RunStep::EndAttempt { run, id, end: None } => {
                if let Some(run) = self.run_mut(key, run) {
                    run.attempts.retain(|attempt| attempt.replica != id);
                }
            }
            RunStep::End { run, end } => self.end_run(key, run, end, at),
            RunStep::Schedule { until, skipped } => {
                if let Some(service) = self.service_mut(key) {
                    (service.runs.scheduled_until, service.runs.is_schedule_new) = (until, false);
                }
                if let Some(change) = skipped {
                    self.record_service_event(at, key, EventKind::Applied { change });
                }
            }
        }
    }

    /// Must not be used for changes of the spec or the revisions, on which indexes depend.
    fn service_mut(&mut self, key: &ServiceKey) -> Option<&mut Service> {
        self.services.get_mut(key).map(Arc::make_mut)
    }

    fn run_mut(&mut self, key: &ServiceKey, number: RunNumber) -> Option<&mut Run> {
        self.service_mut(key)?.runs.kept.iter_mut().find(|run| run.number == number).map(Arc::make_mut)
    }

    fn attempt_mut(&mut self, key: &ServiceKey, run: RunNumber, id: ReplicaId) -> Option<&mut Attempt> {
        self.run_mut(key, run)?.attempts.iter_mut().rfind(|attempt| attempt.replica == id)
    }

    fn create_run(&mut self, key: &ServiceKey, cause: RunCause, revision: RevisionNumber, at: Timestamp) {
        let commands = self.revision(key, revision).map_or(0, |known| known.template.pre_deploy.len());
        let with_replicas = self.replicas_of(key).filter_map(|replica| replica.run).collect();
        let Some(service) = self.service_mut(key) else { return };
        let completions = service.spec.mode.as_job().map_or(1, |job| job.completions);
        let (slots, because) = match cause {
            RunCause::Change => (completions, format!("for revision {revision}")),
            RunCause::Request { .. } => (completions, "on request".to_owned()),
            RunCause::Schedule { at } => (completions, format!("for {}", schedule::utc(at))),
            RunCause::PreDeploy => (commands as u32, format!("for revision {revision}")),
            RunCause::Attached { .. } => (1, "for `wharf run`".to_owned()),
        };
        let number = service.runs.next_number();
        if service.rollout.awaited_run == Some(AwaitedRun::Due) && service.rollout_cause() == Some(cause) {
            service.rollout.awaited_run = Some(AwaitedRun::Created(number));
        }
        prune(service, &with_replicas);
        let (halt, attempts, end) = (None, Vec::new(), None);
        let run = Run { number, revision, cause, slots, created_at: at, halt, attempts, end };
        let change = format!("{} started {because}", run.label());
        service.runs.kept.push(Arc::new(run));
        self.record_service_event(at, key, EventKind::Applied { change });
    }

    fn create_attempt(
        &mut self,
        key: &ServiceKey,
        number: RunNumber,
        id: ReplicaId,
        slot: Slot,
        at: Timestamp,
    ) {
        let Some(run) = self.run_mut(key, number) else { return };
        run.attempts.push(Attempt { replica: id, slot, node: None, started_at: None, end: None });
        let revision = run.revision;
        self.put_replica(Replica {
            id,
            service: key.clone(),
            slot,
            revision,
            node: None,
            desired: Desired::Running,
            created_at: at,
            placed_at: None,
            volumes: BTreeMap::new(),
            stop_reason: None,
            run: Some(number),
            target: None,
        });
    }

    pub(super) fn place_attempt(&mut self, replica: &Replica, run: RunNumber, node: NodeId) {
        if let Some(attempt) = self.attempt_mut(&replica.service, run, replica.id) {
            attempt.node = Some(node);
        }
    }

    fn end_run(&mut self, key: &ServiceKey, number: RunNumber, end: Ending, at: Timestamp) {
        let Some(run) = self.run_mut(key, number) else { return };
        let (result, revision, cause) = (end.result, run.revision, run.cause);
        let change = format!("{} {end}", run.label());
        let is_first_end = run.end.replace(end).is_none();
        let Some(service) = self.service_mut(key) else { return };
        service.runs.failures += u64::from(is_first_end && result.is_failure());
        // After a failed run of a job, a user can repair the cause and request another one.
        let is_awaited = |awaited| match (awaited, cause) {
            (AwaitedRun::Created(awaited), RunCause::Request { .. }) => awaited < number,
            (AwaitedRun::Created(awaited), _) => awaited == number,
            (AwaitedRun::Due, _) => false,
        };
        let rollout = &mut service.rollout;
        if result == RunResult::Succeeded
            && revision == rollout.to
            && rollout.awaited_run.is_some_and(is_awaited)
        {
            (rollout.awaited_run, rollout.progressed_at) = (None, at);
        }
        self.record_service_event(at, key, EventKind::Applied { change });
    }

    /// Returns the run that a new rollout to `to` waits for. `service` has the new spec and the previous rollout.
    pub(super) fn awaited_run(
        &self,
        service: &Service,
        to: RevisionNumber,
        cause: RolloutCause,
    ) -> Option<AwaitedRun> {
        let target = self.revision(&service.key, to).filter(|target| needs_run(service, &target.template))?;
        let is_restart = self.revision(&service.key, service.revision).is_some_and(|from| {
            let restart_nonce = target.template.restart_nonce;
            *target.template == ReplicaTemplate { restart_nonce, ..ReplicaTemplate::clone(&from.template) }
        });
        // A job that ran only on request until now may never have run with this template.
        let is_untried = service.spec.is_job()
            && service.rollout.awaited_run.is_none()
            && service.runs.last_success().is_none_or(|run| run.revision != to);
        match (is_restart && !is_untried, cause) {
            // Scaling, restarts and retries need no run of their own, but do not skip one that has not succeeded.
            (true, _) => match service.rollout.awaited_run? {
                AwaitedRun::Created(number) if service.runs.active().any(|run| run.number == number) => {
                    Some(if to == service.revision { AwaitedRun::Created(number) } else { AwaitedRun::Due })
                }
                AwaitedRun::Created(_) | AwaitedRun::Due => Some(AwaitedRun::Due),
            },
            (false, RolloutCause::Undo) if target.status == RevisionStatus::Stable => None,
            (false, RolloutCause::Apply | RolloutCause::Undo) => Some(AwaitedRun::Due),
        }
    }
}

/// Whether a rollout to the template begins with a run.
pub(super) fn needs_run(service: &Service, template: &ReplicaTemplate) -> bool {
    service
        .rollout_cause()
        .is_some_and(|cause| cause != RunCause::PreDeploy || !template.pre_deploy.is_empty())
}

/// Makes room for another run: removes old runs and most attempts of ended ones, unless they are in use.
fn prune(service: &mut Service, with_replicas: &BTreeSet<RunNumber>) {
    let runs = &mut service.runs;
    let last_failure = runs.iter().rfind(|run| run.result().is_some_and(RunResult::is_failure));
    let notable = [runs.last_success(), last_failure].map(|run| run.map(|run| run.number));
    let oldest = runs.next_number().0.saturating_sub(Runs::KEPT as u64 - 1);
    let is_in_use = |run: &Run| {
        run.end.is_none()
            || with_replicas.contains(&run.number)
            || service.rollout.awaited_run == Some(AwaitedRun::Created(run.number))
    };
    runs.kept.retain(|run| run.number.0 >= oldest || notable.contains(&Some(run.number)) || is_in_use(run));
    let is_large = |run: &&mut Arc<Run>| run.attempts.len() > Run::KEPT_ATTEMPTS && !is_in_use(run);
    for run in runs.kept.iter_mut().filter(is_large) {
        let attempts = &mut Arc::make_mut(run).attempts;
        let mut by_interest: Vec<&Attempt> = attempts.iter().rev().collect();
        by_interest.sort_by_key(|attempt| attempt.result() == Some(RunResult::Succeeded));
        let kept: BTreeSet<_> = by_interest.iter().take(Run::KEPT_ATTEMPTS).map(|one| one.replica).collect();
        attempts.retain(|attempt| kept.contains(&attempt.replica));
    }
}

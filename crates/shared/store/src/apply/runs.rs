//! Executes the steps that change runs, and decides which rollouts wait for a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Attempt, AwaitedRun, Desired, Ending, EventKind, NodeId, Replica, ReplicaId, RevisionNumber, Run,
    RunCause, RunNumber, RunResult, Runs, Service, ServiceKey, ServiceSpec, Slot, Timestamp, schedule,
};

use super::Changes;
use crate::{RunStep, State};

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
                    service.runs.scheduled_until = until;
                }
                if let Some(change) = skipped {
                    self.record_service_event(at, key, EventKind::Applied { change, slot: None });
                }
            }
        }
    }

    /// Must not be used for changes of the spec or the revisions, on which indexes depend.
    pub(super) fn service_mut(&mut self, key: &ServiceKey) -> Option<&mut Service> {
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
        if service.rollout.awaited_run == Some(AwaitedRun::Due) && service.spec.rollout_cause() == Some(cause)
        {
            service.rollout.awaited_run = Some(AwaitedRun::Created(number));
        }
        prune(service, &with_replicas);
        let (halt, attempts, end) = (None, Vec::new(), None);
        let run = Run { number, revision, cause, slots, created_at: at, halt, attempts, end };
        let change = format!("{} started {because}", run.label());
        service.runs.kept.push(Arc::new(run));
        self.record_service_event(at, key, EventKind::Applied { change, slot: None });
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
            reserved: None,
            reported: None,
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
        let is_counted = run.end.replace(end).is_none() && !run.is_attached();
        let Some(Service { runs, rollout, .. }) = self.service_mut(key) else { return };
        runs.failures += u64::from(is_counted && result.is_failure());
        // After a failed run of a job, a user can repair the cause and request another one.
        let is_repair = matches!(cause, RunCause::Request { .. }) && revision == rollout.to;
        let is_awaited = match rollout.awaited_run {
            Some(AwaitedRun::Created(awaited)) => awaited == number || is_repair && awaited < number,
            Some(AwaitedRun::Due) | None => false,
        };
        if result == RunResult::Succeeded && is_awaited {
            (rollout.awaited_run, rollout.progressed_at) = (None, at);
        }
        self.record_service_event(at, key, EventKind::Applied { change, slot: None });
    }

    /// Returns the run that the rollout of a changed spec waits for.
    pub(super) fn awaited_run(&self, service: &Service, spec: &ServiceSpec) -> Option<AwaitedRun> {
        service.awaited_run_for(&self.revision(&service.key, service.revision)?.template, spec)
    }
}

/// Makes room for another run: removes old runs and most attempts of ended ones, unless they are in use.
fn prune(service: &mut Service, with_replicas: &BTreeSet<RunNumber>) {
    let runs = &mut service.runs;
    let last_failure = runs.own().rfind(|run| run.result().is_some_and(RunResult::is_failure));
    let newest_own = runs.own().rev().take(Runs::KEPT - 1);
    let newest_attached = runs.iter().rev().filter(|run| run.is_attached()).take(Runs::KEPT - 1);
    let notable = newest_own.chain(newest_attached).chain(runs.last_success()).chain(last_failure);
    let notable: BTreeSet<RunNumber> = notable.map(|run| run.number).collect();
    let is_in_use = |run: &Run| {
        run.end.is_none()
            || with_replicas.contains(&run.number)
            || service.rollout.awaited_run == Some(AwaitedRun::Created(run.number))
    };
    runs.kept.retain(|run| notable.contains(&run.number) || is_in_use(run));
    let is_large = |run: &&mut Arc<Run>| run.attempts.len() > Run::KEPT_ATTEMPTS && !is_in_use(run);
    for run in runs.kept.iter_mut().filter(is_large) {
        let attempts = &mut Arc::make_mut(run).attempts;
        let mut by_interest: Vec<&Attempt> = attempts.iter().rev().collect();
        by_interest.sort_by_key(|attempt| attempt.result() == Some(RunResult::Succeeded));
        let kept: BTreeSet<_> = by_interest.iter().take(Run::KEPT_ATTEMPTS).map(|one| one.replica).collect();
        attempts.retain(|attempt| kept.contains(&attempt.replica));
    }
}

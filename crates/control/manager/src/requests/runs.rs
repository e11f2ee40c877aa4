//! Runs: the requests of users, and the timers of schedules. The orchestrator plans everything else about them.

use model::{
    Halt, Millis, Overlap, Run, RunCause, RunNumber, RunResult, Runs, Service, ServiceKey, Timestamp, Trigger,
};
use orchestrator::Plan;
use store::{Command, RunStep, State, Step};

use crate::{Codec, Manager, RequestError, requests};

/// The longest time for which a schedule is not compared with the time of day, which can be set meanwhile.
const MAX_SCHEDULE_SLEEP: Millis = Millis::from_secs(600);

/// A request of a user that concerns the runs of a job or service.
#[derive(Clone, Copy, Debug)]
pub enum RunRequest {
    /// Starts a run. A request with the cause of a kept run changes nothing, so clients can repeat it.
    Start { cause: RunCause },
    /// Cancels a run, or all active ones except those of `wharf run`.
    Cancel { run: Option<RunNumber> },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    #[error(
        "{0} is a service, not a job; `wharf run --from {0} -- COMMAND` runs a command with its settings"
    )]
    NotAJob(ServiceKey),
    #[error("{0} is a job, which has no replicas to replace; `wharf job run {0}` starts a run")]
    NoRollouts(ServiceKey),
    #[error(
        "preDeploy of service {0} has not succeeded, and a restart does not run it: apply the manifest again, or go \
         back with `wharf rollout undo {0}`"
    )]
    NotMigrated(ServiceKey),
    #[error(
        "run {run} of job {job} is still active, and runs must not overlap: wait for it, end it with `wharf job cancel \
         {job}`, or set `overlap: allow`"
    )]
    Active { job: ServiceKey, run: RunNumber },
    #[error("{0} has {max} active runs, which is the limit; wait for one, or end one with `wharf job cancel {0} --run NUMBER`", max = Runs::MAX_ACTIVE)]
    TooMany(ServiceKey),
    #[error("{service} has no run {run}; `wharf get runs {service}` lists those that are kept")]
    NoRun { service: ServiceKey, run: RunNumber },
    #[error(
        "{0} has no such active run; `wharf get runs {0}` lists all, and those of `wharf run` need `--run`"
    )]
    NotActive(ServiceKey),
}

impl<C: Codec> Manager<C> {
    pub(crate) fn run_command(
        &self,
        at: Timestamp,
        key: ServiceKey,
        request: RunRequest,
    ) -> Result<Command, RequestError> {
        let service = self.kept_service(&key)?;
        let steps = match request {
            RunRequest::Start { cause } => start(service, cause)?,
            RunRequest::Cancel { run } => cancel(self.proposed_state(), service, run)?,
        };
        let steps = steps.into_iter().map(Step::Run).collect();
        Ok(requests::progress(service, steps, at))
    }

    /// Adds the steps and the timer of a job's schedule to a plan.
    pub(crate) fn add_schedule(&self, now: Timestamp, job: &ServiceKey, plan: &mut Plan) {
        // The job is reconciled again after these steps.
        if !plan.steps.is_empty() {
            return;
        }
        let wall = self.clock.wall();
        let schedule = orchestrator::plan_schedule(&self.state, &self.observed, job, wall);
        let wake_at = schedule.next.map(|next| now + next.since(wall).min(MAX_SCHEDULE_SLEEP));
        plan.steps = schedule.steps;
        plan.wake_at = plan.wake_at.into_iter().chain(wake_at).min();
    }

    /// Sets the timers of all schedules again, because the time of day has jumped.
    pub(crate) fn reschedule(&mut self) {
        let scheduled = self.state.services().filter(|job| job.spec.schedule().is_some());
        let scheduled: Vec<ServiceKey> = scheduled.map(|job| job.key.clone()).collect();
        self.mark_dirty(scheduled);
    }
}

fn start(service: &Service, cause: RunCause) -> Result<Vec<RunStep>, RunError> {
    let key = || service.key.clone();
    if service.runs.iter().any(|run| run.cause == cause) {
        return Ok(Vec::new());
    }
    if service.runs.active().count() >= Runs::MAX_ACTIVE {
        return Err(RunError::TooMany(key()));
    }
    if !matches!(cause, RunCause::Attached { .. }) {
        let job = service.spec.mode.as_job().filter(|job| job.trigger != Trigger::Attach);
        let job = job.ok_or_else(|| RunError::NotAJob(key()))?;
        let active = service.runs.own().find(|run| run.end.is_none());
        if let Some(active) = active.filter(|_| job.overlap == Overlap::Forbid) {
            return Err(RunError::Active { job: key(), run: active.number });
        }
    }
    // Until the migration has succeeded, the new code may not work with the data.
    let is_migrating = service.rollout.awaited_run.is_some() && !service.spec.is_job();
    let revision = service.rollout.from.filter(|_| is_migrating).unwrap_or(service.revision);
    Ok(vec![RunStep::Create { cause, revision }])
}

fn cancel(state: &State, service: &Service, number: Option<RunNumber>) -> Result<Vec<RunStep>, RunError> {
    if let Some(run) = number.filter(|number| service.runs.get(*number).is_none()) {
        return Err(RunError::NoRun { service: service.key.clone(), run });
    }
    // A run with an unknown result may still be running on its node.
    let is_meant = |run: &&Run| match number {
        Some(number) => {
            run.number == number && run.result().is_none_or(|result| result == RunResult::Unknown)
        }
        // The consoles of other users are ended only by their numbers.
        None => run.end.is_none() && !run.is_attached(),
    };
    let halt = |run: &Run| RunStep::Halt { run: run.number, halt: Halt::Cancelled };
    let meant = || service.runs.iter().filter(is_meant);
    let restored = meant().filter(|run| run.halt == Some(Halt::Restored));
    let steps = Vec::from_iter(restored.flat_map(|run| possible_starts(state, run)).chain(meant().map(halt)));
    if steps.is_empty() { Err(RunError::NotActive(service.key.clone())) } else { Ok(steps) }
}

/// Counts the placed attempts of a run as started. One that is both cancelled and restored keeps only the first mark, so
/// nodes would report its attempts as stopped before their start, even if they have succeeded long ago.
pub(crate) fn possible_starts<'a>(state: &'a State, run: &'a Run) -> impl Iterator<Item = RunStep> + 'a {
    let undecided = run.attempts.iter().filter(|it| matches!(it.result(), None | Some(RunResult::Unknown)));
    let unconfirmed = undecided.filter(|it| it.started_at.is_none());
    unconfirmed.filter_map(|attempt| {
        let at = state.replica(attempt.replica)?.placed_at?;
        Some(RunStep::Started { run: run.number, id: attempt.replica, at })
    })
}

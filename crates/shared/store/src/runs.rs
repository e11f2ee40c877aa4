//! The steps that change runs, and the template and rules that a node gets for an attempt.

use std::sync::Arc;

use model::{
    AttemptRules, AwaitedRun, Ending, Halt, Replica, ReplicaId, ReplicaTemplate, RevisionNumber, Run,
    RunCause, RunNumber, Service, Slot, StopReason, Timestamp,
};

use crate::{State, Step};

/// A change of the runs of a job or service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunStep {
    /// Creates a run with the next number. A scheduled run is in the same command as its [`RunStep::Schedule`].
    Create {
        cause: RunCause,
        revision: RevisionNumber,
    },
    Halt {
        run: RunNumber,
        halt: Halt,
    },
    /// Creates an attempt and its replica, which the scheduler then places.
    Attempt {
        run: RunNumber,
        id: ReplicaId,
        slot: Slot,
    },
    /// Records that a node has started an attempt.
    Started {
        run: RunNumber,
        id: ReplicaId,
        at: Timestamp,
    },
    /// Tells the node to stop and remove the replica of an attempt.
    Stop {
        id: ReplicaId,
    },
    /// Records the result of an attempt. `None` removes an attempt that never started, so that it uses up no retry.
    EndAttempt {
        run: RunNumber,
        id: ReplicaId,
        end: Option<Ending>,
    },
    End {
        run: RunNumber,
        end: Ending,
    },
    /// Records that all scheduled times up to a time of day are handled. `skipped` is the event for those without a run.
    Schedule {
        until: Timestamp,
        skipped: Option<String>,
    },
}

impl State {
    /// Returns the run of which a replica is an attempt.
    pub fn run_of(&self, replica: &Replica) -> Option<&Run> {
        let number = replica.run?;
        self.service(&replica.service)?.runs.get(number)
    }

    /// Returns the template that the node of a replica runs. That of an attempt differs from its revision.
    pub fn template_of(&self, replica: &Replica) -> Option<Arc<ReplicaTemplate>> {
        let template = &self.revision(&replica.service, replica.revision)?.template;
        match replica.run {
            None => Some(Arc::clone(template)),
            Some(_) => Some(Arc::new(self.run_of(replica)?.template(template, replica.slot))),
        }
    }

    /// `None` if the replica is not an attempt.
    pub fn attempt_rules(&self, replica: &Replica) -> Option<AttemptRules> {
        let (run, service) = (self.run_of(replica)?, self.service(&replica.service)?);
        let timeout = match run.cause {
            RunCause::Change | RunCause::Request { .. } | RunCause::Schedule { .. } => {
                service.spec.mode.as_job().and_then(|job| job.timeout)
            }
            RunCause::PreDeploy => {
                let commands = &self.revision(&service.key, run.revision)?.template.pre_deploy;
                commands.get(replica.slot.get() as usize - 1).and_then(|command| command.timeout)
            }
            RunCause::Attached { .. } => None,
        };
        let is_known_to_have_started = run.attempt(replica.id).is_some_and(|one| one.started_at.is_some());
        Some(AttemptRules {
            timeout,
            is_attached: run.is_attached(),
            may_have_started: is_known_to_have_started || run.halt == Some(Halt::Restored),
        })
    }
}

/// Returns the steps that keep a state from repeating runs after it was restored at the time of day `now`. The cluster
/// that it was copied from may have continued.
pub fn steps_after_restore(state: &State, service: &Service, now: Timestamp) -> Vec<Step> {
    // A run that has ended still has an attempt on a node that was down.
    let has_attempts = |run: &Run| state.replicas_of(&service.key).any(|one| one.run == Some(run.number));
    let halted = service.runs.iter().filter(|run| run.end.is_none() || has_attempts(run));
    let halted = halted.map(|run| RunStep::Halt { run: run.number, halt: Halt::Restored });
    let schedule = service.spec.schedule().filter(|schedule| !schedule.is_suspended).map(|_| {
        let skipped =
            "the cluster was restored; scheduled times before that are skipped, because they may have run";
        RunStep::Schedule { until: now.max(service.runs.scheduled_until), skipped: Some(skipped.to_owned()) }
    });
    let is_due = service.rollout.awaited_run == Some(AwaitedRun::Due);
    let reason = "the cluster was restored, and the run for this revision may have happened after the backup";
    let pause = is_due.then(|| Step::Pause { reason: reason.to_owned(), cause: model::PauseCause::Failure });
    // Their nodes may have forgotten these replicas, and would start them again.
    let spent = state
        .replicas_of(&service.key)
        .filter(|one| one.fills_slot() && service.spent_slots().contains_key(&one.slot));
    let reason =
        StopReason::Failed { reason: "the cluster was restored, and scripts are not repeated".to_owned() };
    let scripts = spent.map(|replica| Step::Stop { id: replica.id, reason: reason.clone() });
    halted.chain(schedule).map(Step::Run).chain(pause).chain(scripts).collect()
}

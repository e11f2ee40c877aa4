//! Runs: creates their attempts, records their results, and ends them.
//!
//! Invariants:
//! - An attempt is one replica, which is committed before a node learns of it, and which that node starts at most once.
//!   A slot gets another attempt only after a failure, or after an unknown result if the job allows that.
//! - A result is stored in the same command that tells the node to remove the replica, so it is never lost.
//! - An exclusive run gets no attempt while an attempt of an earlier one may be running. For jobs, attempts on lost nodes
//!   are given up instead, because one broken host must not end a schedule. For `preDeploy` they are awaited.
//! - Only a cancellation, a deletion or the deadline of a drain stops an attempt that runs on a reachable node. Its
//!   node enforces the timeout.
//!
//! Start reading at [`plan`]; `attempts` follows the reports of nodes, `progress` decides what a run does next, and
//! `schedule` creates runs at scheduled times.

mod attempts;
mod progress;
pub(crate) mod schedule;

use model::{
    AwaitedRun, Desired, IdSource, Millis, Overlap, Phase, Replica, ReplicaId, RolloutPhase, Run, RunCause,
    Service, Timestamp, Trigger, WaitingOn,
};
use store::{Observations, RunStep, State, Step};

use crate::{
    facts::{Dependencies, Eviction},
    steps::Plan,
};

/// How long the job of a `wharf run` remains after its run, so that the client can read why it failed.
const TEMPORARY_JOB_KEPT: Millis = Millis::from_secs(5);

/// The plan for the runs of one job or service, while it is made.
struct Planner<'a> {
    state: &'a State,
    observed: &'a Observations,
    service: &'a Service,
    now: Timestamp,
    plan: Plan,
}

/// Plans the steps of all runs of a job or service.
pub(crate) fn plan(
    state: &State,
    observed: &Observations,
    service: &Service,
    dependencies: &Dependencies,
    ids: &mut IdSource,
    now: Timestamp,
) -> Plan {
    let mut planner = Planner { state, observed, service, now, plan: Plan::default() };
    let in_use: Vec<_> = planner.replicas().filter_map(|replica| replica.run).collect();
    // Removing a node removes its replicas, so an active run can have attempts without one.
    for run in service.runs.iter().filter(|run| run.end.is_none() || in_use.contains(&run.number)) {
        let run = planner.follow_attempts(run);
        planner.advance(&run, dependencies, ids);
    }
    if service.deleting_since.is_none() {
        planner.create_awaited_run(dependencies);
        planner.remove_temporary_job();
    }
    planner.plan
}

impl<'a> Planner<'a> {
    fn push(&mut self, step: RunStep) {
        self.plan.steps.push(Step::Run(step));
    }

    fn wait(&mut self, state: String) {
        self.plan.waiting_on.push(WaitingOn::Run { state });
    }

    /// Returns whether a span has passed since `start`, and otherwise plans again at its end. A start in the future is
    /// from before the cluster's time was set back, and counts as long ago.
    fn has_passed(&mut self, start: Timestamp, span: Millis) -> bool {
        let end = start + span;
        if start > self.now || end <= self.now {
            return true;
        }
        self.plan.wake_at = Some(self.plan.wake_at.map_or(end, |at| at.min(end)));
        false
    }

    /// Iterates over the replicas that are attempts.
    fn replicas(&self) -> impl Iterator<Item = &'a Replica> + use<'a> {
        self.state.replicas_of(&self.service.key).map(|replica| &**replica).filter(|one| one.run.is_some())
    }

    fn eviction(&self, replica: &Replica) -> Eviction {
        Eviction::of(self.state, self.observed, self.service, replica, self.now)
    }

    /// Whether a process of the replica may run now or later.
    fn may_run(&self, replica: &Replica) -> bool {
        !self.observed.replica(replica.id).is_some_and(|seen| seen.has_ended())
    }

    /// Stops the replica of an attempt, and forgets it once nothing is left of it.
    fn stop(&mut self, replica: &Replica) {
        let id = replica.id;
        let is_removed = self.observed.replica(id).is_some_and(|seen| seen.phase == Phase::Removed);
        if replica.node.is_none() || is_removed {
            self.plan.steps.push(Step::Forget { id });
        } else if replica.desired != Desired::Stopped && !self.is_stopped(id) {
            self.push(RunStep::Stop { id });
        }
    }

    fn is_stopped(&self, id: ReplicaId) -> bool {
        self.plan.steps.contains(&Step::Run(RunStep::Stop { id }))
    }

    /// Whether runs with this cause must not overlap with each other.
    fn is_exclusive(&self, cause: RunCause) -> bool {
        match cause {
            RunCause::Change | RunCause::Request { .. } | RunCause::Schedule { .. } => {
                self.service.spec.mode.as_job().is_some_and(|job| job.overlap == Overlap::Forbid)
            }
            RunCause::PreDeploy => true,
            RunCause::Attached { .. } => false,
        }
    }

    fn exclusive_runs(&self) -> impl Iterator<Item = &'a Run> {
        self.service.runs.iter().filter(|run| self.is_exclusive(run.cause))
    }

    fn create_awaited_run(&mut self, dependencies: &Dependencies) {
        let rollout = &self.service.rollout;
        let is_due =
            rollout.awaited_run == Some(AwaitedRun::Due) && rollout.phase == RolloutPhase::Progressing;
        let Some(cause) = self.service.spec.rollout_cause().filter(|_| is_due) else { return };
        if *dependencies != Dependencies::Run {
            return;
        }
        let earlier = self.exclusive_runs().find(|run| run.end.is_none());
        match earlier {
            Some(earlier) => {
                let (label, key) = (earlier.label(), &self.service.key);
                self.wait(format!("{label} has to end first; `wharf job cancel {key}` stops it"));
            }
            None => self.push(RunStep::Create { cause, revision: rollout.to }),
        }
    }

    fn remove_temporary_job(&mut self) {
        let is_temporary = self.service.spec.mode.as_job().is_some_and(|job| job.trigger == Trigger::Attach);
        let last_end = self.service.runs.iter().next_back().and_then(|run| run.end.as_ref());
        if let Some(end) = last_end.filter(|_| is_temporary && self.replicas().next().is_none())
            && self.has_passed(end.at, TEMPORARY_JOB_KEPT)
        {
            self.plan.steps.push(Step::Remove);
        }
    }
}

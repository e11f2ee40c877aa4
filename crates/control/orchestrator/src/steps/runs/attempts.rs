//! Follows the attempts of a run: records their starts and results from the reports of nodes, and stops their replicas.

use model::{
    Attempt, Desired, Ending, ExitCause, Halt, Observed, Phase, Replica, Run, RunCause, RunResult, Timestamp,
};
use store::RunStep;

use super::Planner;
use crate::facts::{Eviction, needs_other_node};

/// The longest reason that is stored, in characters. Nodes supply the text.
const MAX_REASON: usize = 500;

/// The change of an attempt without a final result.
enum Change {
    None,
    End(Ending),
    /// The attempt never started and does not count.
    Withdraw,
}

impl Planner<'_> {
    /// Returns the run as it is after the steps for its attempts.
    pub(super) fn follow_attempts(&mut self, stored: &Run) -> Run {
        let mut run = stored.clone();
        run.attempts.retain_mut(|attempt| self.follow(stored, attempt));
        // Withdrawn attempts have replicas too.
        let is_active = |replica: &Replica| {
            let result = run.attempt(replica.id).map(Attempt::result);
            matches!(result, Some(None | Some(RunResult::Unknown)))
        };
        for replica in self.replicas().filter(|replica| replica.run == Some(run.number)) {
            if !is_active(replica) || !self.may_run(replica) || self.must_stop(&run, replica) {
                self.stop(replica);
            }
        }
        run
    }

    /// Updates an attempt. Returns whether it remains in its run.
    fn follow(&mut self, run: &Run, attempt: &mut Attempt) -> bool {
        if attempt.result().is_some_and(|result| result != RunResult::Unknown) {
            return true;
        }
        let (number, id) = (run.number, attempt.replica);
        let started = self.observed.replica(id).and_then(|seen| seen.timeline.started);
        if let (None, Some(at)) = (attempt.started_at, started) {
            attempt.started_at = Some(at);
            self.push(RunStep::Started { run: number, id, at });
        }
        match self.change(run, attempt) {
            Change::End(end) if attempt.result() != Some(end.result) => {
                attempt.end = Some(end.clone());
                self.push(RunStep::EndAttempt { run: number, id, end: Some(end) });
                true
            }
            Change::Withdraw if attempt.end.is_none() => {
                self.push(RunStep::EndAttempt { run: number, id, end: None });
                false
            }
            Change::None | Change::End(_) | Change::Withdraw => true,
        }
    }

    fn change(&mut self, run: &Run, attempt: &Attempt) -> Change {
        let Some(replica) = self.state.replica(attempt.replica) else {
            return Change::End(self.ending(RunResult::Unknown, "its node was removed".to_owned()));
        };
        let Some(node) = replica.node else { return self.change_without_node(run, replica) };
        match self.observed.replica(replica.id).filter(|seen| seen.has_ended()) {
            Some(_) if attempt.end.is_none() && needs_other_node(replica, self.observed) => Change::Withdraw,
            Some(seen) => Change::End(reported_ending(seen, run.halt, self.now)),
            None if self.eviction(replica).is_lost() => {
                let reason = format!("node {} is down", self.state.node_name(node));
                Change::End(self.ending(RunResult::Unknown, reason))
            }
            None => Change::None,
        }
    }

    fn change_without_node(&mut self, run: &Run, replica: &Replica) -> Change {
        if self.is_halted(run) {
            return Change::Withdraw;
        }
        let reason = match self.observed.refusals().exhausted(replica.id) {
            Some(reason) => format!("no node is left: {reason}"),
            // Jobs wait for room without a limit.
            None if is_awaited(run) && self.is_too_late(replica.created_at) => {
                format!("no node could take it within {}", self.service.spec.update.progress_deadline)
            }
            None => return Change::None,
        };
        Change::End(self.ending(RunResult::Failed, reason))
    }

    fn is_too_late(&mut self, since: Timestamp) -> bool {
        self.has_passed(since.min(self.now), self.service.spec.update.progress_deadline)
    }

    /// Whether the node has failed to start an attempt for too long. A slow pull of an image is no failure for a job.
    fn is_stuck(&mut self, run: &Run, replica: &Replica) -> bool {
        let is_reported = replica.node.is_some_and(|node| self.observed.is_ready(node));
        let seen =
            self.observed.replica(replica.id).filter(|seen| is_reported && seen.timeline.started.is_none());
        let Some((seen, placed_at)) = seen.zip(replica.placed_at) else { return false };
        let has_problem = seen.obstacle().is_some();
        has_problem && self.is_superseded(run)
            || (has_problem || is_awaited(run)) && self.is_too_late(placed_at)
    }

    /// Whether an attempt is stopped before it has ended.
    fn must_stop(&mut self, run: &Run, replica: &Replica) -> bool {
        if run.halt == Some(Halt::Cancelled) || self.service.deleting_since.is_some() {
            return true;
        }
        let eviction = self.eviction(replica);
        let has_started = run.attempt(replica.id).is_some_and(|attempt| attempt.started_at.is_some());
        if let Some(at) = eviction.changes_at().filter(|_| replica.desired != Desired::Stopped) {
            let is_due = self.has_passed(self.now, at.since(self.now));
            if is_due && matches!(eviction, Eviction::Drained { .. }) {
                return true;
            }
        }
        // An attempt that is known to run may finish on a lost node. Any other could start days later when it returns.
        if eviction == Eviction::WrongCopy || eviction.is_lost() && !has_started {
            return true;
        }
        !has_started && self.is_stuck(run, replica)
    }

    pub(super) fn ending(&self, result: RunResult, reason: String) -> Ending {
        Ending { at: self.now, result, exit: None, reason: Some(reason) }
    }
}

/// Whether a rollout or a person waits for the run.
fn is_awaited(run: &Run) -> bool {
    matches!(run.cause, RunCause::PreDeploy | RunCause::Attached { .. })
}

/// Returns the result of an attempt whose containers have all ended.
///
/// A node reports a failure for every attempt that did not complete by itself, and keeps it after the removal. So a
/// program that answers its stop signal with exit code 0 has not succeeded.
fn reported_ending(seen: &Observed, halt: Option<Halt>, now: Timestamp) -> Ending {
    let exit = seen.containers.last().and_then(|main| main.last_exit.clone());
    let cause = exit.as_ref().map(|exit| &exit.cause);
    let has_completed = seen.phase == Phase::Completed
        || seen.phase == Phase::Removed
            && !seen.reports_failure()
            && cause.is_some_and(ExitCause::is_success);
    let message = || {
        let reason = seen.obstacle().map(str::to_owned).or(cause.map(ExitCause::to_string));
        reason.unwrap_or_else(|| "its node did not start it in time, or was told to stop it first".to_owned())
    };
    let (result, reason) = match (has_completed, halt, cause) {
        (true, _, _) => (RunResult::Succeeded, seen.message_text().map(str::to_owned)),
        (false, _, Some(ExitCause::Unknown)) => (RunResult::Unknown, Some(message())),
        (false, Some(Halt::Cancelled), _) if seen.phase == Phase::Removed => (RunResult::Cancelled, None),
        (false, _, _) => (RunResult::Failed, Some(message())),
    };
    let reason = reason.map(|text| text.chars().take(MAX_REASON).collect());
    Ending { at: exit.as_ref().map_or(now, |exit| exit.at.min(now)), result, exit, reason }
}

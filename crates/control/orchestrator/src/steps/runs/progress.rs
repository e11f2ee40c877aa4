//! Decides what a run does next: create attempts for its slots, wait, or end.

use std::collections::BTreeMap;

use model::{
    Attempt, AwaitedRun, Ending, Halt, IdSource, JobSpec, Replica, Run, RunCause, RunResult, Slot, WaitingOn,
};
use store::RunStep;

use super::Planner;
use crate::facts::{Dependencies, others::migrations};

/// The progress of one slot of a run.
#[derive(Clone, Copy, Debug)]
enum SlotState<'a> {
    Untried,
    Active(&'a Attempt),
    Succeeded(&'a Ending),
    /// The slot gets retry number `retry`.
    Retry {
        retry: u32,
        last: &'a Ending,
    },
    /// The slot has not succeeded, and gets no further attempt.
    Exhausted(&'a Ending),
}

fn slot_state<'a>(attempts: &[&'a Attempt], rules: &JobSpec) -> SlotState<'a> {
    let ends: Vec<&Ending> = attempts.iter().filter_map(|attempt| attempt.end.as_ref()).collect();
    if let Some(active) = attempts.iter().find(|attempt| attempt.end.is_none()) {
        return SlotState::Active(active);
    }
    if let Some(success) = ends.iter().find(|end| end.result == RunResult::Succeeded) {
        return SlotState::Succeeded(success);
    }
    let Some(last) = ends.last() else { return SlotState::Untried };
    let unknown = ends.iter().find(|end| end.result == RunResult::Unknown);
    let retry = ends.len() as u32;
    match retry <= rules.retries && (unknown.is_none() || rules.retry_unknown) {
        true => SlotState::Retry { retry, last },
        // An earlier attempt may have done the work.
        false => SlotState::Exhausted(unknown.unwrap_or(last)),
    }
}

impl Planner<'_> {
    pub(super) fn advance(&mut self, run: &Run, dependencies: &Dependencies, ids: &mut IdSource) {
        if run.result().is_some_and(|result| result != RunResult::Unknown) {
            return;
        }
        let rules = self.rules(run);
        let mut by_slot: BTreeMap<Slot, Vec<&Attempt>> = BTreeMap::new();
        run.attempts.iter().for_each(|attempt| by_slot.entry(attempt.slot).or_default().push(attempt));
        let state_of = |slot| (slot, slot_state(by_slot.get(&slot).map_or(&[], Vec::as_slice), &rules));
        let slots: Vec<(Slot, SlotState<'_>)> = (1..=run.slots).filter_map(Slot::new).map(state_of).collect();
        let mut active = 0;
        for (slot, state) in &slots {
            if let SlotState::Active(attempt) = state {
                active += 1;
                self.explain_active(run, *slot, attempt);
            }
        }
        let is_exhausted = slots.iter().any(|(_, state)| matches!(state, SlotState::Exhausted(_)));
        let is_complete = slots.iter().all(|(_, state)| matches!(state, SlotState::Succeeded(_)));
        if run.end.is_none() && !is_exhausted && !is_complete && !self.is_halted(run) {
            if self.may_continue(run, dependencies) {
                self.create_attempts(run, &slots, rules.parallelism.saturating_sub(active), ids);
            }
        } else if active == 0 {
            let end = self.verdict(run, &slots);
            if run.result() != Some(end.result) {
                self.push(RunStep::End { run: run.number, end });
            }
        }
    }

    fn rules(&self, run: &Run) -> JobSpec {
        match run.cause {
            RunCause::Change | RunCause::Request { .. } | RunCause::Schedule { .. } => {
                self.service.spec.mode.as_job().cloned().unwrap_or_default()
            }
            // One slot after the other, without retries.
            RunCause::PreDeploy | RunCause::Attached { .. } => JobSpec::default(),
        }
    }

    /// Whether a run gets no further attempts, regardless of the results so far.
    pub(super) fn is_halted(&self, run: &Run) -> bool {
        run.halt.is_some() || self.is_superseded(run) || self.service.deleting_since.is_some()
    }

    /// Whether a later apply has made a run obsolete. A job's run is obsolete only until it starts, because the apply may
    /// repair the reason why it cannot.
    pub(super) fn is_superseded(&self, run: &Run) -> bool {
        match run.cause {
            RunCause::PreDeploy => self.service.rollout.awaited_run != Some(AwaitedRun::Created(run.number)),
            RunCause::Change | RunCause::Request { .. } | RunCause::Schedule { .. } => {
                run.revision != self.service.revision
                    && run.attempts.iter().all(|one| one.started_at.is_none())
            }
            RunCause::Attached { .. } => false,
        }
    }

    /// Whether dependencies and earlier runs allow new attempts.
    fn may_continue(&mut self, run: &Run, dependencies: &Dependencies) -> bool {
        if let (Dependencies::Awaited { service }, true) = (dependencies, self.service.spec.is_job()) {
            self.plan.waiting_on.push(WaitingOn::Dependency { service: service.clone() });
            return false;
        }
        if let Some(service) = migrations::holding_job(self.state, self.service) {
            self.plan.waiting_on.push(WaitingOn::Dependency { service });
            return false;
        }
        if !self.is_exclusive(run.cause) {
            return true;
        }
        let earlier: Vec<&Run> = self.exclusive_runs().filter(|other| other.number < run.number).collect();
        for other in earlier {
            let mut running =
                self.replicas().filter(|one| one.run == Some(other.number) && self.may_run(one));
            let is_given_up =
                |one: &Replica| run.cause != RunCause::PreDeploy && self.eviction(one).is_lost();
            let blocking = running.find(|one| !is_given_up(one));
            if let Some(lost) = blocking.filter(|one| self.eviction(one).is_lost()).and_then(|one| one.node) {
                let (label, node) = (other.label(), self.state.node_name(lost));
                self.wait(format!(
                    "{label} may still be running on node {node}, which is down; if that host is off, `wharf node rm \
                     {node}` confirms it"
                ));
                return false;
            }
            if blocking.is_some() || other.end.is_none() {
                self.wait(format!("{} waits until {} has ended", run.label(), other.label()));
                return false;
            }
        }
        true
    }

    fn create_attempts(&mut self, run: &Run, slots: &[(Slot, SlotState<'_>)], room: u32, ids: &mut IdSource) {
        let mut room = room;
        for (slot, state) in slots {
            let is_due = match state {
                SlotState::Untried => true,
                SlotState::Retry { retry, last } => self.is_retry_due(run, *slot, *retry, last),
                SlotState::Active(_) | SlotState::Succeeded(_) | SlotState::Exhausted(_) => false,
            };
            if is_due && room > 0 {
                room -= 1;
                self.give_up_predecessors(run, *slot);
                self.push(RunStep::Attempt { run: run.number, id: ids.replica(), slot: *slot });
            }
        }
    }

    fn is_retry_due(&mut self, run: &Run, slot: Slot, retry: u32, last: &Ending) -> bool {
        let pause = self.service.spec.template.restart.backoff.delay(retry);
        let is_back = |one: &Replica| self.may_run(one) && !self.eviction(one).is_lost();
        let mut earlier = self.replicas().filter(|one| one.run == Some(run.number) && one.slot == slot);
        if earlier.any(is_back) {
            self.wait(format!("{}, slot {slot}: an earlier attempt is still running", run.label()));
            return false;
        }
        let is_due = self.has_passed(last.at, pause);
        if !is_due {
            self.wait(format!(
                "{}, slot {slot}: retry {retry} starts {pause} after the attempt {last}",
                run.label()
            ));
        }
        is_due
    }

    /// Stops the attempts on lost nodes that a new attempt must not overlap with, in case their nodes return.
    fn give_up_predecessors(&mut self, run: &Run, slot: Slot) {
        let is_replaced = |one: &&Replica| match self.state.run_of(one) {
            Some(other) if other.number == run.number => one.slot == slot,
            Some(other) => self.is_exclusive(run.cause) && self.is_exclusive(other.cause),
            None => false,
        };
        let is_lost = |one: &&Replica| self.may_run(one) && self.eviction(one).is_lost();
        let replaced: Vec<&Replica> = self.replicas().filter(is_replaced).filter(is_lost).collect();
        replaced.into_iter().for_each(|replica| self.stop(replica));
    }

    /// The scheduler explains attempts without a node, and those that run need no explanation.
    fn explain_active(&mut self, run: &Run, slot: Slot, attempt: &Attempt) {
        let Some(node) = attempt.node else { return };
        let message =
            self.observed.replica(attempt.replica).and_then(|seen| seen.message_text()).map(str::to_owned);
        if !self.observed.is_ready(node) {
            self.plan.waiting_on.push(WaitingOn::Node { slot, node });
        } else if attempt.started_at.is_none() {
            self.plan.waiting_on.push(WaitingOn::Preparation { slot, node, message });
        } else if run.cause == RunCause::PreDeploy {
            self.wait(format!("{}: command {slot} of {} is running", run.label(), run.slots));
        }
    }

    /// Returns the end of a run that has no active attempt and gets no further one.
    fn verdict(&self, run: &Run, slots: &[(Slot, SlotState<'_>)]) -> Ending {
        let ends = slots.iter().filter_map(|(slot, state)| match state {
            SlotState::Succeeded(end) | SlotState::Exhausted(end) | SlotState::Retry { last: end, .. } => {
                Some((*slot, *end))
            }
            SlotState::Untried | SlotState::Active(_) => None,
        });
        let (succeeded, others): (Vec<_>, Vec<_>) =
            ends.partition(|(_, end)| end.result == RunResult::Succeeded);
        if succeeded.len() == slots.len() {
            let last = succeeded.iter().map(|(_, end)| *end).max_by_key(|end| end.at);
            return last.cloned().unwrap_or(Ending {
                at: self.now,
                result: RunResult::Succeeded,
                exit: None,
                reason: None,
            });
        }
        let with = |result| others.iter().find(|(_, end)| end.result == result);
        let is_cancelled = run.halt == Some(Halt::Cancelled) || self.service.deleting_since.is_some();
        // Earlier failures do not matter if a user ended the run. An attempt that may still be running does.
        let decisive = match is_cancelled {
            true => with(RunResult::Unknown).or(with(RunResult::Cancelled)),
            false => with(RunResult::Failed).or(with(RunResult::Unknown)),
        };
        if let Some((slot, end)) = decisive {
            let noun = if run.cause == RunCause::PreDeploy { "command" } else { "slot" };
            let located = |reason| if run.slots > 1 { format!("{noun} {slot}: {reason}") } else { reason };
            return Ending { at: self.now, reason: end.reason.clone().map(located), ..(*end).clone() };
        }
        let (result, reason) = match (run.halt, &run.end) {
            _ if is_cancelled => (RunResult::Cancelled, None),
            (Some(_), _) => (RunResult::Unknown, Some("the cluster was restored during the run")),
            (None, Some(_)) => (RunResult::Failed, Some("it ended early, because a node was down")),
            (None, None) => (RunResult::Cancelled, Some("a later apply superseded it")),
        };
        Ending { at: self.now, result, exit: None, reason: reason.map(str::to_owned) }
    }
}

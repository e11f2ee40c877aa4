//! Compares the committed results of attempts and runs with the processes on the hosts.

use model::{Attempt, Ending, Run, RunResult, Service};

use super::{Execution, KnownAttempt, Progress, RunId, Stored};
use crate::world::World;

pub(super) const TRUE: &str = "stored results agree with what happened";

impl World {
    /// Checks the runs that a committed entry has changed.
    pub(super) fn follow_runs(&mut self, before: Option<&Service>, service: &Service) {
        for run in service.runs.iter() {
            let old = before.and_then(|before| before.runs.get(run.number));
            if old == Some(run) {
                continue;
            }
            self.run_has_changed();
            run.attempts.iter().for_each(|attempt| self.follow_attempt(service, run, attempt));
            // Attempts of ended runs are removed to save space.
            let active = old.iter().flat_map(|old| &old.attempts).filter(|one| one.end.is_none());
            active.filter(|one| run.attempt(one.replica).is_none()).for_each(|one| self.withdraw(one));
            if run.result() == Some(RunResult::Succeeded) {
                self.check_success(service, run);
            }
        }
    }

    fn follow_attempt(&mut self, service: &Service, run: &Run, attempt: &Attempt) {
        let order = self.attempts.known.len();
        let known = self.attempts.known.entry(attempt.replica).or_insert_with(|| KnownAttempt {
            run: RunId::of(service, run),
            cause: run.cause,
            slot: attempt.slot,
            order,
            rules: service.spec.mode.as_job().cloned().unwrap_or_default(),
            stored: Stored::Active,
            was_unknown: false,
            precedes_restore: false,
            is_of_deleted: false,
            execution: None,
        });
        let Some(end) = &attempt.end else { return };
        known.stored = Stored::Ended(end.result);
        known.was_unknown |= end.result == RunResult::Unknown;
        if !agrees(end, known.execution.as_ref()) {
            let really = known.execution.as_ref().map(|execution| &execution.progress);
            let detail =
                format!("{} of {} {end}, but its process is {really:?}", attempt.replica, service.key);
            self.cx.violate(TRUE, detail);
        }
    }

    fn withdraw(&mut self, attempt: &Attempt) {
        let Some(known) = self.attempts.known.get_mut(&attempt.replica) else { return };
        known.stored = Stored::Withdrawn;
        // A backup may be from before the attempt was placed. The result of its run is then unknown.
        if known.execution.is_some() && !known.precedes_restore {
            self.cx
                .violate(TRUE, format!("{} has started, but does not count as an attempt", attempt.replica));
        }
    }

    fn check_success(&mut self, service: &Service, run: &Run) {
        let id = RunId::of(service, run);
        let done =
            || self.attempts.known.values().filter(|one| one.run == id && one.is(&Progress::Succeeded));
        if let Some(slot) = (1..=run.slots).find(|slot| !done().any(|one| one.slot.get() == *slot)) {
            let detail = format!("{} of {} succeeded, but its slot {slot} did not", run.label(), service.key);
            self.cx.violate(TRUE, detail);
        }
    }

    /// Returns an attempt whose node has recorded an exit that the cluster does not know.
    pub(crate) fn unreported_result(&self) -> Option<String> {
        let is_awaited = |known: &KnownAttempt| !known.precedes_restore && !known.is_of_deleted;
        self.attempts.known.iter().filter(|(_, known)| is_awaited(known)).find_map(|(id, known)| {
            let Execution { node, progress, .. } = known.execution.as_ref()?;
            let is_recorded = *progress != Progress::Lost && self.nodes[*node].removed_from.is_none();
            let is_reported = matches!(known.stored, Stored::Ended(result) if result != RunResult::Unknown);
            (is_recorded && !is_reported)
                .then(|| format!("{id} is {progress:?}, but stored as {:?}", known.stored))
        })
    }
}

fn agrees(end: &Ending, execution: Option<&Execution>) -> bool {
    match (end.result, execution) {
        (RunResult::Unknown, _) | (RunResult::Failed | RunResult::Cancelled, None) => true,
        (RunResult::Succeeded, _) => execution.is_some_and(|one| one.progress == Progress::Succeeded),
        (RunResult::Failed | RunResult::Cancelled, Some(execution)) => match &execution.progress {
            Progress::Failed(cause) => end.exit.as_ref().is_some_and(|exit| exit.cause == *cause),
            Progress::Running | Progress::Succeeded | Progress::Lost => execution.may_count_as_failed(),
        },
    }
}

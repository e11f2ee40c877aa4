//! No scheduled time runs twice, and none is dropped without an event.
//!
//! The times that ran are those that programs on the hosts received. The times that should have run are calculated here
//! without the cron library. Times before a schedule was applied, and while it is suspended, do not count.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    Assignment, EnvValue, EventKind, Millis, RunCause, Schedule, Service, ServiceKey, Timestamp,
    schedule::utc,
};
use store::State;

use super::runs::{KnownAttempt, RunId};
use crate::{Exemption, clocks::HOUR_MS, world::World};

pub(super) const SCHEDULED_TIME: &str = "WHARF_SCHEDULED_TIME";

const NOT_DROPPED: &str = "no scheduled time is dropped without an event";
const NOT_TWICE: &str = "no scheduled time runs twice";

/// A schedule follows a clock that is set back further, and may then repeat times.
const CLOCK_CORRECTION: Millis = Millis(3 * HOUR_MS);
/// Events give no exact number for more skipped times.
const MAX_COUNTED: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Schedules {
    /// The run that has executed each scheduled time of a job.
    ran: BTreeMap<(ServiceKey, Timestamp), RunId>,
    /// The time of day up to which each time has a run or an event.
    accounted: BTreeMap<ServiceKey, Timestamp>,
    /// The time of day at the restore of the cluster.
    restored_at: Timestamp,
    /// The later times that the lost cluster had already run.
    ran_ahead: BTreeMap<(ServiceKey, Timestamp), RunId>,
}

impl Schedules {
    /// A deliberate bug: replaces the scheduled time of an attempt by the first one that its job has run for.
    pub(crate) fn repeat_first_time(&self, assignment: &mut Assignment) {
        let first = self.ran.keys().find(|(job, _)| *job == assignment.service);
        let variable = Arc::make_mut(&mut assignment.template).main.env.get_mut(SCHEDULED_TIME);
        if let Some((variable, (_, at))) = variable.zip(first) {
            *variable = EnvValue::Text(utc(*at));
        }
    }

    /// Continues after a restore on a host whose clock shows `wall`. That host cannot know that later times have run.
    pub(crate) fn note_restore(&mut self, wall: Timestamp) {
        (self.ran, self.ran_ahead) =
            std::mem::take(&mut self.ran).into_iter().partition(|((_, at), _)| *at <= wall);
        self.accounted.clear();
        self.restored_at = wall;
    }
}

impl World {
    /// Records that a program has started with a scheduled time in its variable.
    pub(super) fn scheduled_time_runs(&mut self, attempt: &KnownAttempt, time: &str) {
        let RunId { service, number, .. } = &attempt.run;
        if let RunCause::Schedule { at } = attempt.cause {
            let (Schedules { ran, ran_ahead, restored_at, .. }, key) =
                (&mut self.schedules, (service.clone(), at));
            // As in `note_restore`, for an attempt that its node starts only now.
            let is_ahead = attempt.precedes_restore && at > *restored_at;
            let first = if is_ahead { ran.get(&key) } else { ran_ahead.get(&key) };
            self.cx.exempts(Exemption::ScheduleAheadOfRestore, first.is_some_and(|run| *run != attempt.run));
            if is_ahead {
                ran_ahead.insert(key, attempt.run.clone());
                return;
            }
        }
        let mut others =
            self.schedules.ran.iter().filter(|((of, _), run)| of == service && **run != attempt.run);
        if let Some((_, first)) = others.find(|((_, at), _)| utc(*at) == time) {
            let detail = format!("{service}: runs {} and {number} are for {time}", first.number);
            return self.cx.violate(NOT_TWICE, detail);
        }
        match attempt.cause {
            RunCause::Schedule { at } if utc(at) == time => {
                self.schedules.ran.insert((service.clone(), at), attempt.run.clone());
            }
            cause => self.cx.violate(NOT_DROPPED, format!("{service}: {cause:?} runs for {time}")),
        }
    }

    /// Checks that a committed entry has a run or an event for each scheduled time that it passes.
    pub(super) fn follow_schedule(&mut self, before: &State, after: &State, job: &Service) {
        let key = &job.key;
        let Some(old) = before.service(key) else {
            self.schedules.accounted.insert(key.clone(), job.runs.scheduled_until);
            return self.schedules.ran.retain(|(of, _), _| of != key);
        };
        let Some(interval) = interval_ms(job).filter(|interval| interval_ms(old) == Some(*interval)) else {
            self.schedules.accounted.insert(key.clone(), job.runs.scheduled_until);
            return;
        };
        let (handled, until) = (old.runs.scheduled_until, job.runs.scheduled_until);
        if until + CLOCK_CORRECTION < handled {
            self.schedules.ran.retain(|(of, at), _| of != key || *at <= until);
        } else if until == handled {
            return;
        }
        let Some(from) = self.schedules.accounted.insert(key.clone(), until) else { return };
        // The times are counted in intervals since 1970. Only the last one may get a run.
        let (first, mut last) = (from.0 / interval + 1, until.0 / interval);
        let cause = RunCause::Schedule { at: Timestamp(last * interval) };
        if job.runs.iter().any(|run| run.cause == cause && run.number >= old.runs.next_number()) {
            last -= 1;
        }
        if first > last {
            return;
        }
        let [from, to] = [first, last].map(|number| utc(Timestamp(number * interval)));
        let expected = match last - first + 1 {
            1 => format!("skipped the run for {from}"),
            count @ ..=MAX_COUNTED => format!("skipped {count} runs, for {from} to {to}"),
            _ => format!("skipped more than {MAX_COUNTED} runs, for {from} to"),
        };
        if !new_events(before, after, key).any(|event| event.starts_with(&expected)) {
            self.cx.violate(NOT_DROPPED, format!("{key} has no event \"{expected}\""));
        }
    }
}

/// Whether a job has an active schedule that has handled all its times up to the time of day `wall`.
pub(crate) fn is_current(job: &Service, wall: Timestamp) -> bool {
    interval_ms(job).is_some_and(|interval| job.runs.scheduled_until.0 / interval >= wall.0 / interval)
}

/// Returns the interval of a schedule of the form `*/N * * * * *`. `None` if the job has none, or it is suspended.
pub(super) fn interval_ms(job: &Service) -> Option<u64> {
    let Schedule { cron, .. } = job.spec.schedule().filter(|schedule| !schedule.is_suspended)?;
    let seconds: u64 = cron.strip_prefix("*/")?.split(' ').next()?.parse().ok()?;
    Some(seconds * 1_000)
}

/// Iterates over the texts of the events that an entry has added for a job.
fn new_events<'a>(before: &'a State, after: &'a State, job: &'a ServiceKey) -> impl Iterator<Item = &'a str> {
    let last = before.events().next_back();
    let added =
        after.events().rev().take_while(move |event| !last.is_some_and(|last| Arc::ptr_eq(last, event)));
    added.filter(move |event| event.service.as_ref() == Some(job)).filter_map(|event| match &event.kind {
        EventKind::Applied { change, .. } => Some(change.as_str()),
        _ => None,
    })
}

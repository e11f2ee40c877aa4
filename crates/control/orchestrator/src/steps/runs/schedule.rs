//! Creates the runs of a schedule.
//!
//! The state has the time up to which the schedule is handled. One command moves it forward, and contains the run or the
//! event for every scheduled time that it passes. So no time runs twice or disappears, whichever server leads.

use model::{Millis, Overlap, RunCause, Runs, Service, ServiceKey, Timestamp, Timetable, schedule::utc};
use store::{Observations, RunStep, State, Step};

/// A clock that goes back further is corrected rather than adjusted, and the schedule follows it. Source: cron(8).
const CLOCK_CORRECTION: Millis = Millis::from_secs(3 * 3_600);

/// The number of skipped times after which counting stops.
const MAX_COUNTED: usize = 1_000;

/// The steps that a schedule needs now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchedulePlan {
    pub steps: Vec<Step>,
    /// The next scheduled time of day, if there are no steps.
    pub next: Option<Timestamp>,
}

/// Plans the schedule of a job at the time of day `wall`. The results of its runs must be recorded before, so callers
/// use this only if [`crate::reconcile`] has no steps.
pub fn plan_schedule(
    state: &State,
    observed: &Observations,
    job: &ServiceKey,
    wall: Timestamp,
) -> SchedulePlan {
    let Some(job) = state.service(job).filter(|job| job.deleting_since.is_none()) else {
        return SchedulePlan::default();
    };
    let schedule = job.spec.schedule().filter(|schedule| !schedule.is_suspended);
    // Servers check schedules before they store them.
    let Some((schedule, Ok(timetable))) = schedule.map(|schedule| (schedule, schedule.timetable())) else {
        return SchedulePlan::default();
    };
    let steps =
        |steps: Vec<RunStep>| SchedulePlan { steps: steps.into_iter().map(Step::Run).collect(), next: None };
    let handled = job.runs.scheduled_until;
    if handled > wall + CLOCK_CORRECTION {
        let event =
            format!("the clock was set back from {} to {}; the schedule follows it", utc(handled), utc(wall));
        return steps(vec![RunStep::Schedule { until: wall, skipped: Some(event) }]);
    }
    let next = timetable.after(handled).next();
    if next.is_none_or(|next| next > wall) {
        return SchedulePlan { steps: Vec::new(), next };
    }
    let oldest_in_time = Timestamp(wall.0.saturating_sub(schedule.deadline.0)).max(handled);
    let Some(due) = last_time(&timetable, oldest_in_time, wall) else {
        let reason = format!("the deadline of {} has passed", schedule.deadline);
        return steps(vec![RunStep::Schedule {
            until: wall,
            skipped: skipped(&timetable, handled, wall, &reason),
        }]);
    };
    match obstacle(state, observed, job, due) {
        Obstacle::Unreported => SchedulePlan { steps: Vec::new(), next: timetable.after(wall).next() },
        Obstacle::Busy { reason } => {
            steps(vec![RunStep::Schedule { until: due, skipped: skipped(&timetable, handled, due, &reason) }])
        }
        Obstacle::None => {
            let skipped =
                skipped(&timetable, handled, Timestamp(due.0 - 1), "only the last missed time gets a run");
            let create = RunStep::Create { cause: RunCause::Schedule { at: due }, revision: job.revision };
            steps(vec![RunStep::Schedule { until: due, skipped }, create])
        }
    }
}

/// Returns the last scheduled time after `start` and up to `end`. The search widens from the end, because a frequent
/// schedule has many times in a long outage.
fn last_time(timetable: &Timetable, start: Timestamp, end: Timestamp) -> Option<Timestamp> {
    let starts = [60_000, 3_600_000, u64::MAX].map(|ms| Timestamp(end.0.saturating_sub(ms)).max(start));
    starts.into_iter().find_map(|start| timetable.after(start).take_while(|at| *at <= end).last())
}

/// The reason not to start a run now.
enum Obstacle {
    None,
    Busy {
        reason: String,
    },
    /// The previous run may have ended while there was no leader. Its node reports soon, or counts as down.
    Unreported,
}

fn obstacle(state: &State, observed: &Observations, job: &Service, due: Timestamp) -> Obstacle {
    // The schedule has followed a clock that was set back, and has reached the time again.
    if let Some(run) = job.runs.own().find(|run| run.cause == RunCause::Schedule { at: due }) {
        return Obstacle::Busy { reason: format!("{} was for that time", run.label()) };
    }
    let active: Vec<_> = job.runs.own().filter(|run| run.end.is_none()).collect();
    let is_exclusive = job.spec.mode.as_job().is_some_and(|spec| spec.overlap == Overlap::Forbid);
    let Some(last) = active.last().filter(|_| is_exclusive || active.len() >= Runs::MAX_ACTIVE) else {
        return Obstacle::None;
    };
    let mut nodes = last.attempts.iter().filter(|attempt| attempt.end.is_none()).filter_map(|one| one.node);
    let may_report = |node| state.node(node).is_some_and(|known| known.down_since.is_none());
    if nodes.any(|node| !observed.is_ready(node) && may_report(node)) {
        return Obstacle::Unreported;
    }
    let reason = match is_exclusive {
        true => format!("{} is still active", last.label()),
        false => format!("{} runs are still active", active.len()),
    };
    Obstacle::Busy { reason }
}

/// Returns the event for the scheduled times after `handled` and up to `until`. `None` if there is no such time.
fn skipped(timetable: &Timetable, handled: Timestamp, until: Timestamp, reason: &str) -> Option<String> {
    let times: Vec<_> =
        timetable.after(handled).take_while(|at| *at <= until).take(MAX_COUNTED + 1).collect();
    let (first, last) = (utc(*times.first()?), utc(*times.last()?));
    Some(match times.len() {
        1 => format!("skipped the run for {first}: {reason}"),
        count @ ..=MAX_COUNTED => format!("skipped {count} runs, for {first} to {last}: {reason}"),
        _ => format!("skipped more than {MAX_COUNTED} runs, for {first} to {}: {reason}", utc(until)),
    })
}

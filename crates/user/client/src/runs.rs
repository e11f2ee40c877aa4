//! Facts about jobs and their runs that tables, JSON and descriptions share.
//!
//! The words for causes and states are part of the JSON output, so they are a stable interface.

use model::{
    Attempt, Ending, ExitCause, Millis, Run, RunCause, RunResult, Schedule, Service, Timestamp, Trigger,
};

use crate::status::ServiceView;

pub fn cause(run: &Run) -> &'static str {
    match run.cause {
        RunCause::Change => "change",
        RunCause::Request { .. } => "request",
        RunCause::Schedule { .. } => "schedule",
        RunCause::PreDeploy => "preDeploy",
        RunCause::Attached { .. } => "attached",
    }
}

/// The state of a run or an attempt in one word.
pub fn status(end: Option<&Ending>) -> &'static str {
    end.map_or("active", |end| end.result.as_str())
}

/// The exit code as a shell reports it: 128 plus the number for a signal. `None` if the program has none.
pub fn exit_code(end: Option<&Ending>) -> Option<u16> {
    const KILLED: u16 = 128 + 9;
    match &end?.exit.as_ref()?.cause {
        ExitCause::Code(code) => Some(u16::from(*code)),
        ExitCause::Signal(signal) => Some(128 + u16::from(*signal)),
        ExitCause::OutOfMemory { .. } | ExitCause::StorageExceeded { .. } => Some(KILLED),
        ExitCause::ProbeFailed { .. } | ExitCause::NotStarted { .. } | ExitCause::Unknown => None,
    }
}

/// The start of the first attempt. If that may no longer be kept, the creation of the run.
pub fn started_at(run: &Run) -> Option<Timestamp> {
    if run.end.is_some()
        && run.attempts.len() == Run::KEPT_ATTEMPTS
        && run.slots as usize > Run::KEPT_ATTEMPTS
    {
        return Some(run.created_at);
    }
    run.attempts.iter().filter_map(|attempt| attempt.started_at).min()
}

/// The time from the first start until the end, or until `now` for an active run.
pub fn duration(run: &Run, now: Timestamp) -> Option<Millis> {
    Some(run.end.as_ref().map_or(now, |end| end.at).since(started_at(run)?))
}

/// The number of slots that have succeeded.
pub fn succeeded(run: &Run) -> u32 {
    match run.result() == Some(RunResult::Succeeded) {
        true => run.slots,
        false => run.attempts.iter().filter(|one| one.result() == Some(RunResult::Succeeded)).count() as u32,
    }
}

/// The name of an attempt's node, or its id if it was removed.
pub fn node(of: &ServiceView, attempt: &Attempt) -> Option<String> {
    attempt.node.map(|id| of.attempt_nodes.get(&id).cloned().unwrap_or_else(|| id.to_string()))
}

/// Iterates over the runs, newest first. The commands of `wharf run --from` are left out.
pub fn of_job(job: &Service) -> impl Iterator<Item = &Run> {
    let is_temporary = job.spec.mode.as_job().is_some_and(|job| job.trigger == Trigger::Attach);
    job.runs.iter().rev().filter(move |run| is_temporary || !run.is_attached())
}

/// The end of the last successful run.
pub fn last_success_at(job: &Service) -> Option<Timestamp> {
    Some(job.runs.last_success()?.end.as_ref()?.at)
}

/// The next scheduled times. Empty without a schedule, and while it is suspended.
pub fn next_times(job: &Service, now: Timestamp, count: usize) -> Vec<Timestamp> {
    let timetable = job.spec.schedule().and_then(Schedule::active_timetable);
    timetable.map(|timetable| timetable.after(now).take(count).collect()).unwrap_or_default()
}

/// The event that starts runs: `on change`, or the schedule with its time zone.
pub fn trigger(trigger: &Trigger) -> String {
    match trigger {
        Trigger::Change => "on change".to_owned(),
        Trigger::Request => "on request".to_owned(),
        Trigger::Attach => "wharf run".to_owned(),
        Trigger::Schedule(schedule) => format!("{} {}", schedule.cron, schedule.time_zone),
    }
}

pub fn scheduled_at(run: &Run) -> Option<Timestamp> {
    if let RunCause::Schedule { at } = run.cause { Some(at) } else { None }
}

/// The progress of a run with several slots: `2 of 3 done`.
pub fn done(run: &Run) -> Option<String> {
    (run.slots > 1).then(|| format!("{} of {} done", succeeded(run), run.slots))
}

//! The problems of jobs: failed runs, and scheduled times without a run.

use model::{Problem, ProblemKind, ProblemLogs, RunResult, Service, Severity, Subject, schedule::utc};

/// Returns the problem of a job whose last run has failed. Active and cancelled runs do not end it.
pub(super) fn failed(job: &Service) -> Option<Problem> {
    let decided = job.runs.own().rev().filter_map(|run| Some((run, run.end.as_ref()?)));
    let decided = decided.filter(|(_, end)| end.result != RunResult::Cancelled);
    let failures: Vec<_> = decided.take_while(|(_, end)| end.result.is_failure()).collect();
    let ((run, end), (_, first_end)) = (failures.first()?, failures.last()?);
    let key = &job.key;
    let next = match job.spec.schedule().is_some_and(|schedule| !schedule.is_suspended) {
        true => String::new(),
        false => format!("; repeat it with `wharf job run {key}`, or give up with `wharf delete {key}`"),
    };
    let (reason, command) =
        (format!("{} {end}{next}", run.label()), format!("wharf logs {key} --run {}", run.number));
    Some(Problem {
        since: Some(first_end.at),
        logs: Some(ProblemLogs { run: Some(run.number), ..ProblemLogs::default() }),
        ..Problem::new(
            ProblemKind::RunFailed,
            Severity::Critical,
            Subject::Job(job.key.clone()),
            reason,
            command,
        )
    })
}

/// Returns the problem of a job whose schedule has skipped times since its last run or change. A run may overlap one
/// scheduled time, because `overlap: forbid` is meant for that.
pub(super) fn missed(job: &Service) -> Option<Problem> {
    let schedule = job.spec.schedule().filter(|schedule| !schedule.is_suspended)?;
    let last = job.runs.own().next_back();
    let active = last.filter(|run| run.end.is_none());
    let last_at = last.map(|run| run.end.as_ref().map_or(run.created_at, |end| end.at));
    let scheduled_at = last.and_then(|run| match run.cause {
        model::RunCause::Schedule { at } => Some(at),
        _ => None,
    });
    let (start, handled) =
        (last_at.max(scheduled_at).max(Some(job.rollout.started_at))?, job.runs.scheduled_until);
    if handled <= start {
        return None;
    }
    let timetable = schedule.timetable().ok()?;
    let first = timetable.after(start).nth(usize::from(active.is_some())).filter(|at| *at <= handled)?;
    let reason = match active {
        Some(run) => format!("scheduled runs are skipped, because {} is still active", run.label()),
        None => {
            format!("the run for {} did not start; `wharf job run {}` makes up for it", utc(first), job.key)
        }
    };
    let (subject, command) = (Subject::Job(job.key.clone()), format!("wharf describe {}", job.key));
    Some(Problem {
        since: Some(first),
        ..Problem::new(ProblemKind::RunMissed, Severity::Warning, subject, reason, command)
    })
}

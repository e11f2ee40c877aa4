//! Metrics of jobs. Their name is in the label `service`, as for containers, because Prometheus sets `job` itself.

use manager::View;
use metrics::{Labels, Page};
use model::{Run, RunResult, Service, Timestamp, Timetable, Trigger};

pub(super) fn describe(page: &mut Page, view: &View) {
    let is_declared =
        |job: &&Service| job.spec.mode.as_job().is_some_and(|job| job.trigger != Trigger::Attach);
    let jobs: Vec<&Service> = view.state.services().map(|job| &**job).filter(is_declared).collect();
    let samples = |value: fn(&Service) -> Option<f64>| {
        jobs.iter().filter_map(move |job| Some((labels(job), value(job)?)))
    };
    page.counters(
        "wharf_job_failures",
        "Runs that failed or have an unknown result",
        samples(|job| Some(job.runs.failures as f64)),
    );
    page.gauges(
        "wharf_job_last_run_failed",
        "1 if the last run that was not cancelled failed or has an unknown result, else 0",
        samples(|job| Some(f64::from(u8::from(has_failed(job))))),
    );
    page.gauges(
        "wharf_job_runs_active",
        "Runs that have not ended",
        samples(|job| Some(job.runs.active().count() as f64)),
    );
    page.gauges(
        "wharf_job_last_success_timestamp_seconds",
        "The end of the last successful run",
        samples(|job| last_success(job).map(seconds)),
    );
    page.gauges(
        "wharf_job_next_run_timestamp_seconds",
        "The next scheduled time, unless the schedule is suspended",
        samples(|job| timetable(job)?.after(job.runs.scheduled_until).next().map(seconds)),
    );
    page.gauges(
        "wharf_job_success_due_timestamp_seconds",
        "The second scheduled time after the last success or change; a run should have succeeded by then",
        samples(|job| success_due(job).map(seconds)),
    );
}

fn labels(job: &Service) -> Labels {
    vec![("namespace", job.key.namespace.to_string()), ("service", job.key.name.to_string())]
}

fn seconds(at: Timestamp) -> f64 {
    at.0 as f64 / 1e3
}

fn has_failed(job: &Service) -> bool {
    let mut results = job.runs.own().rev().filter_map(Run::result);
    results.find(|result| *result != RunResult::Cancelled).is_some_and(RunResult::is_failure)
}

fn last_success(job: &Service) -> Option<Timestamp> {
    Some(job.runs.last_success()?.end.as_ref()?.at)
}

fn timetable(job: &Service) -> Option<Timetable> {
    job.spec.schedule()?.active_timetable()
}

/// A change counts like a success, so that a new or resumed schedule is not overdue at once.
fn success_due(job: &Service) -> Option<Timestamp> {
    let since = last_success(job).unwrap_or_default().max(job.rollout.started_at);
    timetable(job)?.after(since).nth(1)
}

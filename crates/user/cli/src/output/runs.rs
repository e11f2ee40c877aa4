//! The tables of jobs and runs, and short texts about runs.

use client::{
    display::{NOTHING, container_name, or_dash, text_or_dash},
    runs,
    status::ServiceView,
};
use model::{Ending, Run, Service, ServiceKey, waiting::roughly};
use proto::v1;

use super::{clock::Clock, table::Table, tables::Width};

/// The maximum number of nodes whose names are listed; otherwise their number is shown.
const NODES_NAMED: usize = 2;

pub fn jobs(found: &[&ServiceView], clock: &Clock, width: Width) -> Table {
    let headings = width.columns(
        &["NAME", "SCHEDULE", "LAST RUN", "LAST SUCCESS", "NEXT", "AGE"],
        &["ACTIVE", "FAILURES", "REVISION", "IMAGE", "WAITING ON"],
    );
    let row = |found: &&ServiceView| {
        let job = &found.service;
        let last = runs::of_job(job).next().map(|run| runs::status(run.end.as_ref()));
        let normal = vec![
            job.key.to_string(),
            or_dash(job.spec.mode.as_job().map(|spec| runs::trigger(&spec.trigger))),
            or_dash(if job.deleting_since.is_some() { Some("deleting") } else { last }),
            or_dash(runs::last_success_at(job).map(|at| format!("{} ago", clock.age(at)))),
            next(job, clock),
            clock.age(job.created_at),
        ];
        width.cells(normal, || {
            vec![
                job.runs.active().count().to_string(),
                job.runs.failures.to_string(),
                job.revision.to_string(),
                job.spec.template.main.image.reference.clone(),
                or_dash(found.waiting_on.first().map(|waiting| &waiting.text)),
            ]
        })
    };
    Table::new(&headings, found.iter().map(row).collect())
}

fn next(job: &Service, clock: &Clock) -> String {
    match runs::next_times(job, clock.now, 1).pop() {
        Some(at) => format!("in {}", clock.until(at)),
        None if job.spec.schedule().is_some_and(|schedule| schedule.is_suspended) => "suspended".to_owned(),
        None => NOTHING.to_owned(),
    }
}

/// Runs with their jobs or services.
pub fn runs(found: &[(&ServiceView, &Run)], clock: &Clock, width: Width) -> Table {
    let headings = width.columns(
        &["NAME", "RUN", "CAUSE", "STATUS", "STARTED", "DURATION", "NODE", "EXIT"],
        &["REVISION", "DONE", "SCHEDULED", "REASON"],
    );
    let row = |(of, run): &(&ServiceView, &Run)| {
        let end = run.end.as_ref();
        let normal = vec![
            of.service.key.to_string(),
            run.number.to_string(),
            runs::cause(run).to_owned(),
            runs::status(end).to_owned(),
            or_dash(runs::started_at(run).map(|at| format!("{} ago", clock.age(at)))),
            or_dash(runs::duration(run, clock.now).map(roughly)),
            nodes(of, run),
            or_dash(runs::exit_code(end)),
        ];
        width.cells(normal, || {
            vec![
                run.revision.to_string(),
                format!("{}/{}", runs::succeeded(run), run.slots),
                or_dash(runs::scheduled_at(run).map(|at| clock.time(at))),
                or_dash(end.and_then(|end| end.reason.as_ref())),
            ]
        })
    };
    Table::new(&headings, found.iter().map(row).collect())
}

fn nodes(of: &ServiceView, run: &Run) -> String {
    let mut names: Vec<String> = run.attempts.iter().filter_map(|attempt| runs::node(of, attempt)).collect();
    names.sort();
    names.dedup();
    if names.len() > NODES_NAMED { format!("{} nodes", names.len()) } else { text_or_dash(&names.join(",")) }
}

/// Describes a run that has ended: `run 3 failed: exit code 1 (after 2.5s)`.
pub fn summary(run: &Run, end: &Ending) -> String {
    let took = runs::duration(run, end.at).map(|took| format!(" (after {})", roughly(took)));
    format!("{} {end}{}", run.label(), took.unwrap_or_default())
}

/// Names the writer of a line of a run with `slots` slots: `backup`, `backup.2` or `backup/proxy`.
pub fn origin(service: &ServiceKey, slots: u32, line: &v1::LogLine) -> String {
    container_name(service, (slots > 1).then_some(line.slot), &line.container)
}

/// Returns the advice for a run with missing output.
pub fn gap_advice(service: &ServiceKey) -> String {
    format!("write large results to a volume, or use `wharf run --from {service}`, which needs no log")
}

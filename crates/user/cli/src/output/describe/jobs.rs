//! The output of `wharf describe` for jobs, and the runs of jobs and services.

use client::{
    display::or_dash,
    policy, runs,
    status::{EventView, ServiceView},
};
use model::{Attempt, Run, RunResult, Schedule, Service, waiting::roughly};
use owo_colors::OwoColorize;

use super::{Page, events_section, replica, revision, waiting_sections};
use crate::output::clock::Clock;

/// The number of scheduled times that are shown.
const NEXT_TIMES: usize = 3;
/// The maximum number of attempts that are shown of a run, and of the active ones.
const MAX_ATTEMPTS: usize = 5;

pub fn job(found: &ServiceView, events: &[EventView], clock: &Clock) -> String {
    let job = &found.service;
    let mut page = Page::default();
    page.title(&format!("job {}", job.key));
    page.indented(&manifest::to_yaml(job, manifest::Form::Short));
    page.heading("Status");
    page.fact("created", format_args!("{} ago", clock.age(job.created_at)));
    if let Some(since) = job.deleting_since {
        page.fact("deleting", format_args!("for {}", clock.age(since)));
    }
    page.fact("generation", job.generation);
    page.fact("revision", job.revision);
    page.fact("trigger", or_dash(job.spec.mode.as_job().map(|spec| runs::trigger(&spec.trigger))));
    if let Some(schedule) = job.spec.schedule() {
        next_times(&mut page, job, schedule, clock);
    }
    let success = runs::last_success_at(job).map(|at| format!("{} ({} ago)", clock.time(at), clock.age(at)));
    page.fact("succeeded", success.as_deref().unwrap_or("never"));
    page.fact("failures", job.runs.failures);
    if let Some(reason) = client::display::rollout_failure(&job.rollout.phase) {
        page.fact("paused", reason);
        page.fact("", "apply the job again to retry it");
    }
    waiting_sections(&mut page, found);
    if !job.spec.template.ports.is_empty() {
        page.list("Callers", policy::callers(found));
    }
    runs_section(&mut page, found, clock);
    if !found.attempts.is_empty() {
        page.heading("Replicas");
        found.attempts.iter().take(MAX_ATTEMPTS).for_each(|found| replica(&mut page, found, clock));
        omitted(&mut page, found.attempts.len(), &format!("wharf get replicas {}", job.key));
    }
    page.heading("Revisions");
    found.revisions.iter().for_each(|of| revision(&mut page, of, job));
    events_section(&mut page, events, clock);
    page.0
}

/// Shows the times in the time zone of the schedule.
fn next_times(page: &mut Page, job: &Service, schedule: &Schedule, clock: &Clock) {
    if schedule.is_suspended {
        page.fact("next", format_args!("suspended; continue with `wharf job resume {}`", job.key));
    }
    let Ok(timetable) = schedule.timetable() else { return };
    for (index, at) in runs::next_times(job, clock.now, NEXT_TIMES).into_iter().enumerate() {
        let what = if index == 0 { "next" } else { "" };
        page.fact(what, format_args!("{} (in {})", timetable.format(at), clock.until(at)));
    }
}

/// Lists the runs, oldest first.
pub(super) fn runs_section(page: &mut Page, found: &ServiceView, clock: &Clock) {
    page.heading("Runs");
    let key = &found.service.key;
    found.service.runs.iter().for_each(|of| run(page, found, of, clock));
    match found.service.runs.kept.last() {
        Some(last) => page.line(format_args!("  the log of a run: `wharf logs {key} --run {}`", last.number)),
        None => page.line(format_args!("  none; `wharf job run {key}` starts one")),
    }
}

fn run(page: &mut Page, of: &ServiceView, run: &Run, clock: &Clock) {
    let name = format!("run {}", run.number);
    let scheduled = runs::scheduled_at(run).map(|at| format!(" for {}", clock.time(at))).unwrap_or_default();
    let (cause, revision, status) = (runs::cause(run), run.revision, runs::status(run.end.as_ref()));
    let done = runs::done(run).map(|done| format!(", {done}")).unwrap_or_default();
    page.indented(&format!("{} ({cause}{scheduled}, revision {revision}): {status}{done}", name.bold()));
    let reason = run.end.as_ref().and_then(|end| end.reason.as_ref());
    let is_told = |reason: &&String| {
        let mut reasons = run.attempts.iter().filter_map(|attempt| attempt.end.as_ref()?.reason.as_ref());
        reasons.any(|of_attempt| reason.ends_with(of_attempt))
    };
    if let Some(reason) = reason.filter(|reason| !is_told(reason)) {
        page.line(format_args!("    {reason}"));
    }
    let mut shown: Vec<(usize, &Attempt)> = run.attempts.iter().enumerate().rev().collect();
    shown.sort_by_key(|(_, attempt)| attempt.result() == Some(RunResult::Succeeded));
    shown.truncate(MAX_ATTEMPTS);
    shown.sort_by_key(|(index, _)| *index);
    for (_, one) in shown {
        let slot = if run.slots > 1 { format!("slot {}: ", one.slot) } else { String::new() };
        page.line(format_args!("    {slot}{}", attempt(of, one, clock)));
    }
    omitted(page, run.attempts.len(), &format!("wharf get runs {} -o yaml", of.service.key));
}

fn attempt(of: &ServiceView, attempt: &Attempt, clock: &Clock) -> String {
    let end = attempt.end.as_ref();
    let start = attempt
        .started_at
        .map_or_else(|| "not started".to_owned(), |at| format!("started {}", clock.time(at)));
    let took = attempt.started_at.map(|at| roughly(end.map_or(clock.now, |end| end.at).since(at)));
    let result = end.filter(|end| end.result != RunResult::Succeeded).map(ToString::to_string);
    let code = runs::exit_code(end).map(|code| format!("exit code {code}"));
    let is_new = |code: &String| result.as_ref().is_none_or(|result| !result.contains(code));
    let parts = [
        Some(start),
        runs::node(of, attempt).map(|node| format!("on {node}")),
        took.map(|took| format!("{} {took}", if end.is_some() { "took" } else { "running for" })),
        code.filter(is_new),
        result,
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

fn omitted(page: &mut Page, all: usize, command: &str) {
    if all > MAX_ATTEMPTS {
        page.line(format_args!("    and {} more: `{command}`", all - MAX_ATTEMPTS));
    }
}

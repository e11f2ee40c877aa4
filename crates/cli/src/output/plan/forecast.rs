//! The consequences of an apply beyond its changed fields: runs that will start, the stages of the rollout, and replicas
//! that will not fit.

use client::{
    amend::{Unfit, unfit},
    status::decoded,
    text::count,
};
use model::{
    AwaitedRun, BlueGreen, CanaryStep, Millis, ReplicaTemplate, Revision, Service, ServiceKey, ServiceSpec,
    Strategy, Timestamp, Trigger, rollout::without_secrets,
};
use proto::v1::{self, apply_result::Outcome};

use super::{noun, resolved};
use crate::exit::Failure;

/// The number of scheduled times that a plan shows.
const SHOWN_TIMES: usize = 3;

/// Returns an indented line that says when the job or the `preDeploy` commands will run, or nothing.
pub(super) fn runs(spec: &ServiceSpec, result: &v1::ApplyResult, now: Timestamp) -> Result<String, Failure> {
    let (starts, is_changed) = (starts_run(spec, result)?, result.outcome() != Outcome::Unchanged);
    let line = match spec.mode.as_job().map(|job| &job.trigger) {
        None if starts => "preDeploy will run before the new replicas start".to_owned(),
        Some(Trigger::Change) if starts => "a run will start".to_owned(),
        Some(Trigger::Change) if is_changed => "no run will start".to_owned(),
        Some(Trigger::Request) if is_changed => {
            format!("no run will start; `wharf job run {}` starts one", key(result)?)
        }
        Some(Trigger::Schedule(schedule)) if schedule.is_suspended => {
            "no run will start, because the schedule is suspended".to_owned()
        }
        Some(Trigger::Schedule(_)) => format!("next runs: {}", next_times(spec, now).join(", ")),
        None | Some(Trigger::Change | Trigger::Request | Trigger::Attach) => return Ok(String::new()),
    };
    Ok(format!("  {line}\n"))
}

/// Returns an indented line with the stages of a canary or blue-green rollout, or nothing.
pub(super) fn stages(spec: &ServiceSpec, result: &v1::ApplyResult) -> Result<String, Failure> {
    let previous = decoded(result.previous.clone().map(Service::try_from).transpose())?;
    let running = previous.as_ref().filter(|previous| previous.rollout.stage.is_none());
    let running = running.map(|previous| running_template(previous, result)).transpose()?;
    let is_same_release = running.zip(resolved(result)?).is_some_and(|(old, new)| {
        old != new.template && without_secrets(&old) == without_secrets(&new.template)
    });
    let pause =
        |pause: &Option<Millis>| pause.map_or("until promoted".to_owned(), |time| format!("for {time}"));
    let line = match &spec.update.strategy {
        Strategy::Canary(_) | Strategy::BlueGreen(_) if is_same_release && !result.has_stages => {
            "only values of secrets change, so the rollout will have no steps and no pause".to_owned()
        }
        Strategy::Canary(steps) => {
            let step = |step: &CanaryStep| format!("{}% {}", step.traffic, pause(&step.pause));
            let steps: Vec<String> = steps.iter().map(step).collect();
            format!("canary: its share of the traffic will be {}", steps.join(", then "))
        }
        Strategy::BlueGreen(BlueGreen { preview, pause: before, keep }) => {
            let preview = preview.as_ref().map(|host| format!(" at {host}")).unwrap_or_default();
            format!(
                "blue-green: the new replicas will wait{preview} {}, then get all traffic; the old ones stay for {keep}",
                pause(before)
            )
        }
        Strategy::Rolling => return Ok(String::new()),
    };
    Ok(if result.rollout && (result.has_stages || is_same_release) {
        format!("  {line}\n")
    } else {
        String::new()
    })
}

/// Whether the apply itself starts a run.
pub(super) fn starts_run(spec: &ServiceSpec, result: &v1::ApplyResult) -> Result<bool, Failure> {
    if !spec.begins_with_run() || result.outcome() == Outcome::Unchanged {
        return Ok(false);
    }
    let Some(previous) = decoded(result.previous.clone().map(Service::try_from).transpose())? else {
        return Ok(true);
    };
    let running = running_template(&previous, result)?;
    Ok(previous.awaited_run_for(&running, resolved(result)?.as_ref().unwrap_or(spec))
        == Some(AwaitedRun::Due))
}

fn running_template(previous: &Service, result: &v1::ApplyResult) -> Result<ReplicaTemplate, Failure> {
    let running = result.running.iter().find(|revision| revision.number == previous.revision.0);
    let running = decoded(running.cloned().map(Revision::try_from).transpose())?;
    Ok(running.as_ref().map_or(&previous.spec.template, |revision| &revision.template).clone())
}

/// Returns the next times of a schedule in its time zone (RFC 3339). A suspended schedule has none.
pub(super) fn next_times(spec: &ServiceSpec, now: Timestamp) -> Vec<String> {
    let schedule = spec.schedule().filter(|schedule| !schedule.is_suspended);
    let Some(timetable) = schedule.and_then(|schedule| schedule.timetable().ok()) else { return Vec::new() };
    timetable.after(now).take(SHOWN_TIMES).map(|at| timetable.format(at)).collect()
}

/// Returns a warning for each reason why replicas will not fit.
pub fn unfit_warnings(result: &v1::ApplyResult) -> Result<Vec<String>, Failure> {
    let warning = |unfit: Unfit| {
        let spec = resolved(result)?;
        let what = if spec.as_ref().is_some_and(ServiceSpec::is_job) { "attempt" } else { "replica" };
        let (noun, key) = (spec.as_ref().map_or("service", noun), key(result)?);
        Ok(format!("{} of {noun} {key} will not fit: {}", count(unfit.count, what), unfit.reason))
    };
    unfit(result)?.into_iter().map(warning).collect()
}

fn key(result: &v1::ApplyResult) -> Result<ServiceKey, Failure> {
    Ok(decoded(result.service.clone().unwrap_or_default().try_into())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-28T12:00:00Z, the day before summer time starts in Europe.
    const NOW: Timestamp = Timestamp(1_774_699_200_000);

    fn check(kind: &str, fields: &str, outcome: Outcome, expected: &str) {
        let text = format!(
            "{{apiVersion: wharf/v1, kind: {kind}, metadata: {{name: a}}, spec: {{image: a:1, {fields}}}}}"
        );
        let declared = manifest::parse("a.yaml", &text).expect("a manifest").into_services().remove(0);
        let service = Some((&declared.key).into());
        let result = v1::ApplyResult { service, outcome: outcome.into(), ..Default::default() };
        assert_eq!(runs(&declared.spec, &result, NOW).expect("a text").trim(), expected, "{fields}");
    }

    #[test]
    fn says_when_jobs_and_migrations_will_run() {
        let (new, same) = (Outcome::Created, Outcome::Unchanged);
        check("Job", "retries: 1", new, "a run will start");
        check("Job", "retries: 1", same, "");
        check("Job", "trigger: request", new, "no run will start; `wharf job run a` starts one");
        check(
            "Job",
            "schedule: '0 5 * * *', timeZone: Europe/Berlin",
            same,
            "next runs: 2026-03-29T05:00:00+02:00, 2026-03-30T05:00:00+02:00, 2026-03-31T05:00:00+02:00",
        );
        check(
            "Job",
            "schedule: '@daily', suspend: true",
            new,
            "no run will start, because the schedule is suspended",
        );
        let migration = "preDeploy: [{command: [migrate]}]";
        check("Service", migration, new, "preDeploy will run before the new replicas start");
        check("Service", migration, same, "");
        check("Service", "replicas: 2", new, "");
    }
}

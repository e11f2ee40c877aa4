//! The consequences of an apply beyond its changed fields: runs that will start, and the stages of the rollout.

use client::deploy::ServiceChange;
use model::{BlueGreen, CanaryStep, Millis, ServiceSpec, Strategy, Timestamp, Trigger};
use proto::v1::apply_result::Outcome;

/// The number of scheduled times that a plan shows.
const SHOWN_TIMES: usize = 3;

/// Returns an indented line that says when the job or the `preDeploy` commands will run, or nothing.
pub(super) fn runs(change: &ServiceChange, now: Timestamp) -> String {
    let (starts, is_changed) = (change.starts_run(), change.outcome != Outcome::Unchanged);
    let line = match change.spec().and_then(|spec| spec.mode.as_job()).map(|job| &job.trigger) {
        None if starts => "preDeploy will run before the new replicas start".to_owned(),
        Some(Trigger::Change) if starts => "a run will start".to_owned(),
        Some(Trigger::Change) if is_changed => "no run will start".to_owned(),
        Some(Trigger::Request) if is_changed => {
            format!("no run will start; `wharf job run {}` starts one", change.key)
        }
        Some(Trigger::Schedule(schedule)) if schedule.is_suspended => {
            "no run will start, because the schedule is suspended".to_owned()
        }
        Some(Trigger::Schedule(_)) => format!("next runs: {}", next_times(change, now).join(", ")),
        None | Some(Trigger::Change | Trigger::Request | Trigger::Attach) => return String::new(),
    };
    format!("  {line}\n")
}

/// Returns an indented line with the stages of a canary or blue-green rollout, or nothing.
pub(super) fn stages(spec: &ServiceSpec, change: &ServiceChange) -> String {
    let (result, is_same_release) = (&change.result, change.changes_only_secrets());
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
        Strategy::Rolling => return String::new(),
    };
    if result.rollout && (result.has_stages || is_same_release) {
        format!("  {line}\n")
    } else {
        String::new()
    }
}

/// Returns the next times of a schedule in its time zone (RFC 3339). A suspended schedule has none.
pub(super) fn next_times(change: &ServiceChange, now: Timestamp) -> Vec<String> {
    let schedule = change.spec().and_then(ServiceSpec::schedule);
    let Some(timetable) = schedule.and_then(|schedule| schedule.active_timetable()) else {
        return Vec::new();
    };
    timetable.after(now).take(SHOWN_TIMES).map(|at| timetable.format(at)).collect()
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
        let result = proto::v1::ApplyResult { service, outcome: outcome.into(), ..Default::default() };
        let change = ServiceChange::read(result, Some(declared)).expect("a change");
        assert_eq!(runs(&change, NOW).trim(), expected, "{fields}");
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

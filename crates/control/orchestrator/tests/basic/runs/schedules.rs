//! Scheduled jobs. The clock of each test starts at 00:16:40 on the first day of 1970.

use model::{JobSpec, Millis, Overlap, RunCause, Schedule, ServiceSpec, Timestamp, Trigger};

use crate::runs::{Workload, job};

fn scheduled(schedule: Schedule) -> ServiceSpec {
    job(1, JobSpec { trigger: Trigger::Schedule(schedule), ..JobSpec::default() })
}

fn hourly() -> Schedule {
    Schedule::new("@hourly")
}

/// Returns the hours for which runs were created.
fn hours(work: &Workload) -> Vec<u64> {
    let hour = |cause| if let RunCause::Schedule { at } = cause { Some(at.0 / 3_600_000) } else { None };
    work.runs().iter().filter_map(|run| hour(run.cause)).collect()
}

#[test]
fn a_run_starts_at_its_time_and_knows_it() {
    let mut work = Workload::new(scheduled(hourly()));
    work.advance(2_599);
    assert!(work.runs().is_empty());
    work.advance(1);
    let replica = work.cluster.state.replica(work.attempts()[0]).unwrap();
    let env = &work.cluster.state.template_of(replica).unwrap().main.env;
    assert_eq!(env["WHARF_SCHEDULED_TIME"], model::EnvValue::Text("1970-01-01T01:00:00Z".to_owned()));
}

#[test]
fn a_time_during_an_active_run_is_skipped_unless_overlap_is_allowed() {
    let mut work = Workload::new(scheduled(hourly()));
    work.request(1);
    work.advance(3_600);
    assert_eq!(
        work.events_with("skipped"),
        ["skipped the run for 1970-01-01T01:00:00Z: run 1 is still active"]
    );
    work.apply(job(
        1,
        JobSpec { trigger: Trigger::Schedule(hourly()), overlap: Overlap::Allow, ..JobSpec::default() },
    ));
    work.advance(3_600);
    assert_eq!((hours(&work), work.attempts().len()), (vec![2], 2));
}

#[test]
fn only_the_last_missed_time_runs_after_an_outage() {
    let mut work = Workload::new(scheduled(hourly()));
    work.advance(5 * 3_600);
    assert_eq!(hours(&work), [5]);
    let event = "skipped 4 runs, for 1970-01-01T01:00:00Z to 1970-01-01T04:00:00Z: only the last missed time gets a run";
    assert_eq!(work.events_with("skipped"), [event]);
}

#[test]
fn a_missed_time_does_not_run_after_its_deadline() {
    let mut work = Workload::new(scheduled(Schedule { deadline: Millis::from_secs(60), ..hourly() }));
    work.advance(3_600);
    assert!(work.runs().is_empty());
    assert_eq!(
        work.events_with("skipped"),
        ["skipped the run for 1970-01-01T01:00:00Z: the deadline of 1m has passed"]
    );
}

#[test]
fn times_of_a_suspension_do_not_run_after_it() {
    let mut work = Workload::new(scheduled(hourly()));
    work.apply(scheduled(Schedule { is_suspended: true, ..hourly() }));
    work.advance(2 * 3_600);
    work.apply(scheduled(hourly()));
    work.advance(3_600);
    assert_eq!((hours(&work), work.events_with("skipped").len()), (vec![3], 0));
}

#[test]
fn a_leader_whose_clock_is_behind_repeats_no_time() {
    let mut work = Workload::new(scheduled(hourly()));
    work.advance(3_600);
    work.finish(0);
    work.cluster.now = Timestamp(1_000_000);
    work.advance(3_600);
    assert_eq!(hours(&work), [1]);
}

#[test]
fn the_schedule_continues_after_a_clock_was_a_year_ahead() {
    let mut work = Workload::new(scheduled(Schedule { deadline: Millis::from_secs(60), ..hourly() }));
    work.advance(365 * 86_400);
    assert_eq!(work.events_with("more than 1000").len(), 1);
    work.cluster.now = Timestamp(1_000_000);
    work.settle();
    work.advance(2_600);
    assert_eq!(hours(&work), [1]);
}

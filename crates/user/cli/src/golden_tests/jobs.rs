//! The output about jobs, runs and global services.

use std::sync::Arc;

use client::{
    status::{ServiceView, Waiting},
    views::{self, to_json},
};
use model::{
    Attempt, Ending, Exit, ExitCause, JobSpec, Millis, Mode, NodeId, ReplicaId, RevisionNumber, RolloutPhase,
    Run, RunCause, RunNumber, RunResult, Schedule, Slot, Trigger, WaitingOn,
};

use super::{
    check,
    fixtures::evaluate,
    fixtures::{self, at, clock},
    verdicts::told,
};
use crate::{
    output::{
        describe, runs,
        tables::{self, Width},
    },
    wait::WaitTarget,
};

/// A run of revision 2. Its attempts start one second after each other, and `None` is an active one.
fn run(number: u64, cause: RunCause, attempts: &[(u32, Option<ExitCause>)]) -> Arc<Run> {
    let created = 55_000 + number * 6_000;
    let attempt = |(index, (slot, cause)): (u64, &(u32, Option<ExitCause>))| {
        let started = at(created + index * 1_000);
        let end = cause.clone().map(|cause| {
            let (result, reason) = match &cause {
                ExitCause::Code(0) => (RunResult::Succeeded, None),
                ExitCause::Unknown => (RunResult::Unknown, Some("node vm is down".to_owned())),
                other => (RunResult::Failed, Some(other.to_string())),
            };
            let (at, ran_for) = (started + Millis(750), Millis(750));
            Ending { at, result, exit: Some(Exit { cause, at, ran_for }), reason }
        });
        let (replica, slot) = (ReplicaId(number * 16 + index), Slot::new(*slot).expect("a slot"));
        Attempt { replica, slot, node: Some(NodeId(7)), started_at: Some(started), end }
    };
    let attempts: Vec<Attempt> = (0..).zip(attempts).map(attempt).collect();
    Arc::new(Run {
        number: RunNumber(number),
        revision: RevisionNumber(2),
        cause,
        slots: attempts.iter().map(|attempt| attempt.slot.get()).max().unwrap_or(1),
        created_at: at(created),
        halt: None,
        end: attempts.last().and_then(|last| last.end.clone()),
        attempts,
    })
}

/// A workload at revision 2, without replicas.
fn workload(name: &str, mode: Mode, phase: RolloutPhase, runs: Vec<Arc<Run>>) -> ServiceView {
    let mut service = fixtures::service(&fixtures::manifest(""));
    service.key.name = name.parse().expect("a name");
    service.spec.replicas = u32::from(mode == Mode::Replicated);
    service.spec.template.ports.clear();
    (service.spec.mode, service.rollout.phase, service.revision) = (mode, phase, RevisionNumber(2));
    service.runs.failures =
        runs.iter().filter_map(|run| run.result()).filter(|end| end.is_failure()).count() as u64;
    service.runs.kept = runs;
    let mut found = fixtures::view(service);
    found.revisions.remove(0);
    found.revisions[0].status = model::RevisionStatus::Stable;
    ServiceView { replicas: Vec::new(), waiting_on: Vec::new(), ..found }
}

fn job(name: &str, trigger: Trigger, phase: RolloutPhase, runs: Vec<Arc<Run>>) -> ServiceView {
    workload(name, Mode::Job(JobSpec { trigger, ..JobSpec::default() }), phase, runs)
}

fn completed() -> RolloutPhase {
    RolloutPhase::Completed { at: at(70_000) }
}

const OK: Option<ExitCause> = Some(ExitCause::Code(0));
const FAILED: Option<ExitCause> = Some(ExitCause::Code(3));

pub(super) fn scheduled() -> ServiceView {
    let schedule = Schedule { time_zone: "Europe/Berlin".to_owned(), ..Schedule::new("0 3 * * *") };
    let runs = vec![
        run(1, RunCause::Schedule { at: at(60_000) }, &[(1, FAILED), (1, OK)]),
        run(2, RunCause::Request { key: 1 }, &[(1, Some(ExitCause::Signal(9)))]),
        run(3, RunCause::Request { key: 2 }, &[(1, Some(ExitCause::Unknown))]),
        run(4, RunCause::Request { key: 3 }, &[(1, FAILED), (1, OK), (2, OK), (3, OK), (4, OK), (5, None)]),
    ];
    job("dump", Trigger::Schedule(schedule), completed(), runs)
}

fn global() -> ServiceView {
    let on = WaitingOn::SkippedNode { node: "small".to_owned(), reason: "has too little memory".to_owned() };
    let waiting_on = vec![Waiting { text: on.to_string(), on }];
    let found = workload("agent", Mode::Global, completed(), Vec::new());
    ServiceView { wanted: 3, ready: 2, available: 2, up_to_date: 2, waiting_on, ..found }
}

fn migrating() -> ServiceView {
    let runs = vec![run(1, RunCause::PreDeploy, &[(1, OK), (2, None)])];
    workload("web", Mode::Replicated, RolloutPhase::Progressing, runs)
}

#[test]
fn tables_of_jobs_and_runs() {
    let suspended = Trigger::Schedule(Schedule { is_suspended: true, ..Schedule::new("@hourly") });
    let attached = vec![run(1, RunCause::Attached { key: 0 }, &[(1, None)])];
    let all = [
        scheduled(),
        job("report", suspended, completed(), Vec::new()),
        job("seed", Trigger::Change, completed(), vec![run(1, RunCause::Change, &[(1, OK)])]),
        job("run-8f3k", Trigger::Attach, RolloutPhase::Progressing, attached),
    ];
    let (jobs, web) = (all.iter().collect::<Vec<_>>(), migrating());
    let of_all = all.iter().chain([&web]).flat_map(|of| of.service.runs.iter().map(move |run| (of, run)));
    let of_all: Vec<_> = of_all.collect();
    let mut text = tables::services(&[&global()], &clock(), Width::Normal).to_string();
    for width in [Width::Normal, Width::Wide] {
        text += &format!(
            "# {width:?}\n{}{}",
            runs::jobs(&jobs, &clock(), width),
            runs::runs(&of_all, &clock(), width)
        );
    }
    check("tables-jobs", &text);
}

#[test]
fn descriptions_of_jobs_migrations_and_global_services() {
    let mut dump = scheduled();
    let services = [migrating(), global()].map(|found| describe::service(&found, &[], &clock()));
    check("describe-job", &[describe::job(&dump, &[], &clock()), services.join("---\n")].join("---\n"));
    dump.service.runs.kept.truncate(1);
    check("data-job", &manifest::yaml(&to_json(views::job(&dump, clock().now))));
}

#[test]
fn results_of_waiting_for_jobs_migrations_and_global_services() {
    let seed = |phase, end| job("seed", Trigger::Change, phase, vec![run(1, RunCause::Change, &[(1, end)])]);
    let paused = RolloutPhase::Paused {
        reason: "run 1 failed: exit code 3".to_owned(),
        at: at(70_000),
        cause: model::PauseCause::Failure,
    };
    let cases = [
        ("a job that runs", seed(RolloutPhase::Progressing, None)),
        ("a job that has succeeded", seed(completed(), OK)),
        ("a job that has failed", seed(paused, FAILED)),
        ("a scheduled job with an active run", scheduled()),
        (
            "a job on request whose dependency is not ready",
            job("seed", Trigger::Request, RolloutPhase::Progressing, vec![]),
        ),
        ("a migration", migrating()),
        ("a global service that leaves a node out", global()),
        ("a global service with a replica that restarts", ServiceView { available: 1, ready: 1, ..global() }),
    ];
    let tell = |(what, found): (&str, ServiceView)| {
        let target = WaitTarget::runs(found.service.key.clone(), 2, 2);
        format!("{what}\n  {}\n", told(&evaluate(&target, Some(&found), &[fixtures::node()])))
    };
    check("verdicts-jobs", &cases.map(tell).concat());
}

//! Jobs and runs for the golden files. These values must never change.

use model::{
    Ending, Exit, ExitCause, FeatureLevel, Halt, JobSpec, Millis, Mode, Overlap, PlacementRules, PreDeploy,
    ReplicaId, RevisionHash, RevisionNumber, RunCause, RunNumber, RunResult, Schedule, ServiceKey,
    ServiceSpec, Trigger, Version,
};
use store::{Apply, Command, RunStep, State, Step};

use super::{
    templates::plain_template,
    values::{AT, NODE, key, name, slot},
};

fn apply(service: ServiceKey, spec: ServiceSpec) -> Command {
    let (labels, annotations) = Default::default();
    Command::Apply(Apply {
        service,
        labels,
        annotations,
        spec,
        hash: RevisionHash([1; 32]),
        expects: None,
        schedule_from: Some(AT),
        stays_stopped: false,
        keeps_exposure: false,
        author: None,
        at: AT,
        release: None,
    })
}

fn job() -> ServiceSpec {
    let schedule = Schedule {
        cron: "30 2 * * *".to_owned(),
        time_zone: "Europe/Berlin".to_owned(),
        deadline: Millis(60_000),
        is_suspended: true,
    };
    let job = JobSpec {
        trigger: Trigger::Schedule(schedule),
        completions: 5,
        parallelism: 2,
        retries: 3,
        retry_unknown: true,
        timeout: Some(Millis(9_000)),
        overlap: Overlap::Allow,
        follow_secrets: false,
        follow_dependencies: false,
    };
    let placement = PlacementRules {
        one_per: Some("zone".to_owned()),
        with: vec![name("db")],
        apart_from: vec![name("cache")],
        reserved: Some("batch".to_owned()),
        rebalance: true,
        ..PlacementRules::default()
    };
    ServiceSpec { mode: Mode::Job(job), replicas: 0, placement, ..ServiceSpec::new(plain_template()) }
}

fn global_service() -> ServiceSpec {
    let mut template = plain_template();
    template.pre_deploy = vec![PreDeploy {
        command: vec!["migrate".to_owned()],
        keep_entrypoint: false,
        timeout: Some(Millis(7_000)),
    }];
    ServiceSpec { mode: Mode::Global, replicas: 0, ..ServiceSpec::new(template) }
}

fn steps() -> Vec<Step> {
    let (run, id, revision) = (RunNumber(1), ReplicaId(7), RevisionNumber(1));
    let exit = Exit { cause: ExitCause::Code(3), at: AT, ran_for: Millis(40) };
    let end = Ending {
        at: AT,
        result: RunResult::Failed,
        exit: Some(exit),
        reason: Some("exit code 3".to_owned()),
    };
    let steps = [
        RunStep::Schedule { until: AT, skipped: Some("skipped".to_owned()) },
        RunStep::Create { cause: RunCause::Schedule { at: AT }, revision },
        RunStep::Create { cause: RunCause::Change, revision },
        RunStep::Create { cause: RunCause::Request { key: 11 }, revision },
        RunStep::Create { cause: RunCause::PreDeploy, revision },
        RunStep::Create { cause: RunCause::Attached { key: 12 }, revision },
        RunStep::Attempt { run, id, slot: slot(1) },
        RunStep::Started { run, id, at: AT },
        RunStep::Halt { run, halt: Halt::Cancelled },
        RunStep::Stop { id },
        RunStep::EndAttempt { run, id, end: Some(end.clone()) },
        RunStep::End { run, end },
    ];
    steps.into_iter().map(Step::Run).chain([Step::Target { id, node: Some(NODE) }]).collect()
}

pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    vec![
        ("apply-job", apply(key(), job())),
        ("apply-global", apply(ServiceKey { name: name("logs"), ..key() }, global_service())),
        ("progress-runs", Command::Progress { service: key(), based_on: Version(2), steps: steps(), at: AT }),
    ]
}

/// The state after the commands, so that a change of their effect is noticed too.
pub(crate) fn state() -> State {
    let mut state = State::default();
    state.apply(Version(1), Command::Raise { to: FeatureLevel(17) }).unwrap();
    for (index, (_, command)) in (2..).zip(commands()) {
        state.apply(Version(index), command).unwrap();
    }
    state
}

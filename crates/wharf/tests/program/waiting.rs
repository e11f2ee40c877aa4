//! The exit codes of all commands that can wait. CI jobs rely on them.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use model::{
    BlueGreen, RevisionNumber, RolloutPhase, Service, StagePosition, StageProgress, Strategy, Timestamp,
    WaitingOn,
};
use proto::v1;
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    Ended, command, ended,
    server::{Fake, MANIFEST, Script, completed, service, unplaceable},
    wharf,
};

/// The commands that can wait for the service `web`. The server gives the same answer to all of them.
const VERBS: [&[&str]; 6] = [
    &["apply", "-f", "MANIFEST"],
    &["scale", "web", "2"],
    &["rollout", "undo", "web"],
    &["rollout", "restart", "web"],
    &["rollout", "status", "web", "--wait"],
    &["rollout", "promote", "web"],
];

fn reason() -> String {
    "web.1@2 exited with code 1".to_owned()
}

fn check(what: &str, now: v1::ServiceStatus, more: &[&str], expected: i32, told: &str) {
    let fake = Fake::start(Script { services: vec![now], ..Script::default() });
    let path = fake.folder().join("web.yaml");
    std::fs::write(&path, MANIFEST).expect("a manifest");
    for verb in VERBS {
        let args: Vec<&str> = verb
            .iter()
            .map(|arg| if *arg == "MANIFEST" { path.to_str().expect("UTF-8") } else { arg })
            .chain(more.iter().copied())
            .collect();
        let ended = wharf(&fake.socket(), &args);
        assert_eq!(ended.code, expected, "{what}, {args:?}: {ended:#?}");
        assert!(ended.stdout.contains(told), "{what}, {args:?} does not say {told:?}: {ended:#?}");
    }
    fake.stop();
}

#[test]
fn each_result_of_a_rollout_has_its_exit_code() {
    let back_to = RevisionNumber(1);
    let at = Timestamp(95_000);
    check("done", service("default", completed()), &[], 0, "✓ web runs revision 2 with 2 replicas");
    let rolled_back = RolloutPhase::RolledBack { back_to, reason: reason(), at };
    check("rolled back", service("default", rolled_back), &[], 3, "rolled back to revision 1");
    let paused = RolloutPhase::Paused { reason: reason(), at, cause: model::PauseCause::Failure };
    check("paused", service("default", paused), &[], 4, "web.1@2 exited with code 1; the rollout is paused");
    let progressing = service("default", RolloutPhase::Progressing);
    check("too slow", progressing.clone(), &["--timeout", "300ms"], 5, "not finished within the timeout");
    let mut superseded = progressing;
    if let Some(service) = &mut superseded.service {
        service.deleting_since_unix_ms = Some(96_000);
    }
    check("superseded", superseded, &[], 7, "is being deleted");
}

/// A blue-green rollout whose replicas are available, and that pauses in this stage.
fn in_stage(index: u32, traffic: u8) -> v1::ServiceStatus {
    let found = service("default", RolloutPhase::Progressing);
    let mut service = Service::try_from(found.service.clone().expect("a service")).expect("a service");
    service.spec.update.strategy = Strategy::BlueGreen(BlueGreen::default());
    let (baseline, since) = (RevisionNumber(1), Some(Timestamp(95_000)));
    service.rollout.stage =
        Some(StageProgress { position: StagePosition::from_index(index), baseline, traffic, since });
    let on = WaitingOn::Stage { state: "errors: 1.0% new, 0.9% old".to_owned() };
    let waiting_on = vec![v1::WaitingOnStatus { text: on.to_string(), waiting_on: Some((&on).into()) }];
    v1::ServiceStatus { service: Some((&service).into()), ready: 2, available: 2, waiting_on, ..found }
}

#[test]
fn stages_end_the_wait_at_a_manual_pause_and_at_the_switch() {
    let told = "• web awaits promotion: errors: 1.0% new, 0.9% old\n";
    check("awaits promotion", in_stage(0, 0), &[], 10, told);
    check("switched", in_stage(1, 100), &[], 0, "✓ web has switched");
    // The first status has to arrive within the timeout.
    check("not switched yet", in_stage(1, 0), &["--timeout", "3s"], 5, "errors: 1.0% new, 0.9% old");
}

#[test]
fn an_abort_succeeds_when_the_previous_revision_runs() {
    let phase =
        RolloutPhase::RolledBack { back_to: RevisionNumber(1), reason: reason(), at: Timestamp(95_000) };
    let mut back = v1::ServiceStatus { ready: 2, available: 2, ..service("default", phase) };
    back.service.as_mut().expect("a service").revision = 1;
    let fake = Fake::start(Script { services: vec![back], ..Script::default() });
    let ended = wharf(&fake.socket(), &["rollout", "abort", "web", "--wait"]);
    assert!(ended.code == 0 && ended.stdout.contains("✓ web runs revision 1"), "{ended:#?}");
    fake.stop();
}

#[test]
fn waiting_for_an_unplaceable_replica_times_out() {
    let fake = Fake::start(Script { services: vec![unplaceable()], ..Script::default() });
    let ended = wharf(&fake.socket(), &["rollout", "status", "web", "--wait"]);
    assert_eq!(ended.code, 6, "{ended:#?}");
    assert!(ended.stdout.contains("the only node has too little memory"), "{ended:#?}");
    fake.stop();
}

#[test]
fn refusals_are_printed_unchanged() {
    for (reason, code) in [(v1::Reason::PortTaken, 1), (v1::Reason::Invalid, 2)] {
        let services = vec![service("default", completed())];
        let refuses = Some(proto::reason::refuse(reason, "port 80 is already published"));
        let fake = Fake::start(Script { services, refuses, ..Script::default() });
        let ended = wharf(&fake.socket(), &["scale", "--no-wait", "web", "3"]);
        assert_eq!(ended.code, code, "{ended:#?}");
        assert_eq!(ended.stderr, "error: port 80 is already published\n");
        fake.stop();
    }
}

/// Starts a command that waits, calls `act` after its watch has started, and returns its result.
///
/// Each command needs a server of its own, because the watch of an earlier one can outlive its process.
fn while_waiting(fake: &Fake, args: &[&str], act: impl FnOnce(Pid)) -> Ended {
    let mut waiting = command(&fake.socket(), args);
    let child = waiting.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    until_watched(fake);
    act(Pid::from_child(&child));
    ended(child.wait_with_output().expect("it ends"))
}

#[test]
fn ctrl_c_stops_waiting_and_suggests_how_to_continue() {
    let waits: [(&[&str], &str); 2] = [
        (&["rollout", "restart", "web", "--wait"], "`wharf rollout status web --wait`"),
        (&["delete", "web"], "`wharf get services web`"),
    ];
    for (args, advice) in waits {
        // Waiting for a deletion ends at once if the service is not being deleted.
        let mut now = service("default", RolloutPhase::Progressing);
        if let (Some(service), true) = (&mut now.service, args[0] == "delete") {
            service.deleting_since_unix_ms = Some(96_000);
        }
        let fake = Fake::start(Script { services: vec![now], ..Script::default() });
        let ended = while_waiting(&fake, args, |pid| kill_process(pid, Signal::INT).expect("it runs"));
        assert_eq!(ended.code, 130, "{ended:#?}");
        assert!(ended.stderr.contains("the change continues") && ended.stderr.contains(advice), "{ended:#?}");
        fake.stop();
    }
}

#[test]
fn waiting_ends_with_the_rollout() {
    let fake = Fake::start(Script {
        services: vec![service("default", RolloutPhase::Progressing)],
        ..Script::default()
    });
    let ended = while_waiting(&fake, &["rollout", "status", "web", "--wait"], |_| {
        fake.now(vec![service("default", completed())]);
    });
    assert_eq!(ended.code, 0, "{ended:#?}");
    let lines: Vec<&str> = ended.stdout.lines().collect();
    assert_eq!(lines[0], "web: revision 2: 2/2 up to date, 0/2 ready", "{lines:#?}");
    assert!(lines[1].starts_with("✓ web runs revision 2 with 2 replicas after "), "{lines:#?}");
    assert_eq!(lines.len(), 2, "{lines:#?}");
    fake.stop();
}

#[test]
fn delete_waits_until_the_service_is_gone() {
    let fake = Fake::start(Script::default());
    let mut deleting = service("default", completed());
    if let Some(service) = &mut deleting.service {
        service.deleting_since_unix_ms = Some(96_000);
    }
    fake.now(vec![deleting]);
    let ended = while_waiting(&fake, &["delete", "web"], |_| fake.now(Vec::new()));
    assert_eq!(ended.code, 0, "{ended:#?}");
    assert!(ended.stdout.contains("✓ web deleted"), "{ended:#?}");
    fake.stop();
}

/// Waits until a command watches the server.
fn until_watched(fake: &Fake) {
    let until = Instant::now() + Duration::from_secs(120);
    while fake.watchers() == 0 {
        assert!(Instant::now() < until, "nobody watches");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn waiting_survives_broken_streams_and_a_server_restart() {
    let progressing = || vec![service("default", RolloutPhase::Progressing)];
    let mut fake = Fake::start(Script { services: progressing(), ..Script::default() });
    let mut waiting = command(&fake.socket(), &["rollout", "status", "web", "--wait"]);
    let child = waiting.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    until_watched(&fake);
    for _ in 0..3 {
        fake.break_watches();
        let until = Instant::now() + Duration::from_secs(120);
        while fake.watchers() > 0 {
            assert!(Instant::now() < until, "the watch does not break");
            std::thread::sleep(Duration::from_millis(1));
        }
        until_watched(&fake);
    }
    fake = fake.restart();
    until_watched(&fake);
    fake.now(vec![service("default", completed())]);
    let ended = ended(child.wait_with_output().expect("it ends"));
    assert_eq!(ended.code, 0, "{ended:#?}");
    assert!(ended.stdout.contains("✓ web runs revision 2"), "{ended:#?}");
    fake.stop();
}

#[test]
fn status_of_an_unfinished_rollout_exits_with_9() {
    let fake = Fake::start(Script {
        services: vec![service("default", RolloutPhase::Progressing)],
        ..Script::default()
    });
    let status = || wharf(&fake.socket(), &["rollout", "status", "web"]);
    assert_eq!(status().code, 9, "{:#?}", status());
    fake.now(vec![service("default", completed())]);
    assert_eq!(status().code, 0, "{:#?}", status());
    fake.now(vec![stopping()]);
    assert_eq!(status().code, 9, "{:#?}", status());
    fake.stop();
}

/// The service, scaled to 0, with a replica whose processes are still running.
fn stopping() -> v1::ServiceStatus {
    let mut status = service("default", completed());
    let key = status.service.as_mut().and_then(|service| {
        service.spec.as_mut()?.replicas = 0;
        service.key.clone()
    });
    let replica = v1::Replica {
        id: 7,
        service: key,
        slot: 1,
        revision: 2,
        node: Some(1),
        desired: v1::Desired::Stopped.into(),
        ..v1::Replica::default()
    };
    status.replicas = vec![v1::ReplicaStatus { replica: Some(replica), ..v1::ReplicaStatus::default() }];
    status
}

#[test]
fn scaling_to_0_waits_for_the_last_process() {
    let fake = Fake::start(Script { services: vec![stopping()], ..Script::default() });
    let late = wharf(&fake.socket(), &["scale", "web", "0", "--wait", "--timeout", "300ms"]);
    assert_eq!(late.code, 5, "{late:#?}");
    fake.stop();
    // The first server may still count the watch of that command.
    let fake = Fake::start(Script { services: vec![stopping()], ..Script::default() });
    let ended = while_waiting(&fake, &["scale", "web", "0", "--wait"], |_| {
        fake.now(vec![v1::ServiceStatus { replicas: Vec::new(), ..stopping() }]);
    });
    assert_eq!(ended.code, 0, "{ended:#?}");
    assert!(ended.stdout.contains("✓ web runs revision 2 with 0 replicas after"), "{ended:#?}");
    fake.stop();
}

#[test]
fn waiting_times_out_if_the_server_does_not_return() {
    let fake = Fake::start(Script {
        services: vec![service("default", RolloutPhase::Progressing)],
        ..Script::default()
    });
    let socket = fake.socket();
    let mut waiting = command(&socket, &["rollout", "status", "web", "--wait", "--timeout", "6s"]);
    let child = waiting.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
    until_watched(&fake);
    fake.stop();
    let ended = ended(child.wait_with_output().expect("it ends"));
    assert_eq!(ended.code, 5, "{ended:#?}");
    assert!(ended.stdout.contains("not finished within the timeout"), "{ended:#?}");
}

#[test]
fn reasons_and_states_of_a_newer_server_are_shown_as_text() {
    let mut found = service("default", completed());
    found.service.as_mut().and_then(|service| service.rollout.as_mut()).expect("a rollout").phase = None;
    let (waiting_on, text) = (Some(v1::WaitingOn { kind: None }), "waiting for the tide".to_owned());
    found.waiting_on.push(v1::WaitingOnStatus { waiting_on, text });
    let fake = Fake::start(Script { services: vec![found], ..Script::default() });
    for (arguments, code) in [(["rollout", "status", "web"], 9), (["describe", "service", "web"], 0)] {
        let ended = wharf(&fake.socket(), &arguments);
        assert!(ended.code == code && ended.stdout.contains("waiting for the tide"), "{ended:#?}");
        assert!(ended.stdout.contains("a phase that only a newer version"), "{ended:#?}");
    }
    fake.stop();
}

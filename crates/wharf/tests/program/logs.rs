//! Log lines in the output of `wharf logs` and of failed deployments.

use model::{Exit, ExitCause, Millis, ReplicaId, RolloutPhase, ServiceKey, Slot, Timestamp};
use proto::v1;

use crate::{
    command, ended,
    server::{Fake, MANIFEST, Script, completed, service},
    wharf,
};

pub fn line(slot: u32, unix_ns: u64, text: &str) -> v1::LogLine {
    v1::LogLine {
        replica: slot.into(),
        slot,
        container: "main".to_owned(),
        stream: 1,
        unix_ns,
        text: text.as_bytes().to_vec().into(),
        ..v1::LogLine::default()
    }
}

fn three_lines() -> Fake {
    let lines = vec![line(2, 20, "second"), line(1, 10, "\u{1b}[31mfirst"), line(1, 30, "third")];
    Fake::start(Script { services: vec![service("default", completed())], lines, ..Script::default() })
}

#[test]
fn prints_unmodified_log_lines_in_the_order_of_the_server() {
    let fake = three_lines();
    let logs = wharf(&fake.socket(), &["logs", "web"]);
    assert_eq!(logs.stdout, "web.2 | second\nweb.1 | \u{1b}[31mfirst\nweb.1 | third\n");
    fake.stop();
}

#[test]
fn following_survives_a_leader_change_without_lost_or_repeated_lines() {
    let fake = three_lines();
    let logs = wharf(&fake.socket(), &["logs", "-f", "web"]);
    assert_eq!(
        (logs.code, logs.stdout.as_str()),
        (0, "web.2 | second\nweb.1 | \u{1b}[31mfirst\nweb.1 | third\n")
    );
    fake.stop();
}

#[test]
fn a_replica_id_requires_its_service() {
    let fake = three_lines();
    let refused = wharf(&fake.socket(), &["logs", "--replica", "0000000000007"]);
    assert!(refused.code == 1 && refused.stderr.contains("requires exactly one service"), "{refused:#?}");
    let wrong = wharf(&fake.socket(), &["logs", "web", "--replica", "nope!"]);
    assert!(wrong.code == 1 && wrong.stderr.contains("is not the id of a replica"), "{wrong:#?}");
    fake.stop();
}

#[test]
fn a_failed_deployment_shows_container_exits_with_their_last_log_lines() {
    let exit = |cause, at| model::Event {
        at: Timestamp(at),
        service: Some(ServiceKey { namespace: "default".parse().unwrap(), name: "web".parse().unwrap() }),
        kind: model::EventKind::ContainerExited {
            replica: ReplicaId(7),
            slot: Slot::new(1).unwrap(),
            container: "main".parse().unwrap(),
            exit: Exit { cause, at: Timestamp(at), ran_for: Millis(1_500) },
            restarts: 0,
            stop: None,
        },
    };
    let missing = ExitCause::NotStarted { reason: "no such program".to_owned() };
    let events = [
        exit(ExitCause::Code(9), 80_000),
        exit(ExitCause::Code(1), 91_000),
        exit(ExitCause::Code(1), 92_000),
        exit(missing, 93_000),
    ];
    let paused = RolloutPhase::Paused {
        reason: "web.1@2 failed".to_owned(),
        at: Timestamp(95_000),
        cause: model::PauseCause::Failure,
    };
    let fake = Fake::start(Script {
        services: vec![service("default", paused)],
        lines: vec![line(1, 10, "no DATABASE_URL\u{1b}[2J\u{9b}2J")],
        events: events.iter().map(v1::Event::from).collect(),
        ..Script::default()
    });
    let path = fake.folder().join("web.yaml");
    std::fs::write(&path, MANIFEST).expect("a manifest");
    let args = ["apply", "--wait", "-f", path.to_str().expect("UTF-8")];
    let applied = ended(command(&fake.socket(), &args).output().expect("the program runs"));
    assert_eq!(applied.code, 4, "{applied:#?}");
    let expected = "\
  web.1 exited after 1.5s: exit code 1; last log lines:
    | no DATABASE_URL·2J
  web.1 exited after 1.5s: exit code 1 (same last log lines)
  web.1 could not be started: no such program
✗ web revision 2 failed: web.1@2 failed; the rollout is paused
";
    assert!(applied.stdout.ends_with(expected), "exits from before the rollout are omitted: {applied:#?}");
    fake.stop();
}

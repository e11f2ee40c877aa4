//! The ways in which containers end, and their exit records.

use std::time::{Duration, Instant};

use runtime::{Ending, Error, StartRequest, Status};
use serde_json::json;

use crate::Test;
use crate::fixture::{Host, await_some, read_log, spec};

pub(crate) const TESTS: &[Test] = &[
    ("exits::exit_records_contain_codes_and_signals", exit_records_contain_codes_and_signals),
    ("exits::sigterm_ends_a_program_under_init", sigterm_ends_a_program_under_init),
    ("exits::init_forwards_signals", init_forwards_signals),
    ("exits::init_reaps_orphans", init_reaps_orphans),
    ("exits::kill_ends_all_processes", kill_ends_all_processes),
    (
        "exits::timed::containers_are_killed_at_their_deadline_unless_it_is_postponed",
        containers_are_killed_at_their_deadline_unless_it_is_postponed,
    ),
    (
        "exits::containers_with_a_past_deadline_are_killed_at_once",
        containers_with_a_past_deadline_are_killed_at_once,
    ),
    ("exits::deleted_containers_leave_nothing", deleted_containers_leave_nothing),
    ("exits::many_containers_start_concurrently", many_containers_start_concurrently),
];

fn exit_records_contain_codes_and_signals(host: &Host) {
    let cases = [
        ("exit 0", Ending::Code(0)),
        ("exit 7", Ending::Code(7)),
        ("exit 255", Ending::Code(255)),
        ("kill -TERM $$", Ending::Signal(15)),
        ("kill -SEGV $$", Ending::Signal(11)),
        ("kill -KILL $$", Ending::Signal(9)),
    ];
    for (script, expected) in cases {
        let (record, _) = host.run(script);
        assert_eq!(record.ending, expected, "{script}");
        assert!(!record.oom_killed && record.dropped_log_entries == 0);
        let (started, finished) = (record.started_ms, record.finished_ms.unwrap());
        assert!(started <= finished && finished - started < 20_000, "{started} to {finished}");
    }
    // Without init, the shell itself is PID 1, and cannot be killed by its own signals.
    for (script, expected) in
        [("exit 3", Ending::Code(3)), ("kill -TERM $$; kill -KILL $$; exit 4", Ending::Code(4))]
    {
        let request = StartRequest { init: false, ..host.request(script) };
        host.start(&request);
        assert_eq!(host.finish(&request).0.ending, expected, "{script} as PID 1");
    }
}

fn sleeping(host: &Host, init: bool) -> StartRequest {
    let request = StartRequest { init, ..host.request_for(spec(&["/bin/sleep", "1000"])) };
    host.start(&request);
    request
}

fn boottime_ms() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// Returns a program that ignores signals, and the file with its deadline.
fn with_deadline(host: &Host, at_ms: u64, delay_ms: u64) -> (StartRequest, std::fs::File) {
    let script = "trap '' TERM; echo ready; while :; do sleep 0.02; done";
    let mut request = host.request(script);
    let path = host.rootfs().join(format!("../deadline-{}", request.id.as_str()));
    std::fs::write(&path, at_ms.to_le_bytes()).unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
    request.deadline = Some(runtime::Deadline { file: path, delay_ms });
    host.start(&request);
    (request, file)
}

fn containers_are_killed_at_their_deadline_unless_it_is_postponed(host: &Host) {
    use std::os::unix::fs::FileExt;
    let (first, delay_ms) = (boottime_ms() + 3_000, 3_000);
    let (request, file) = with_deadline(host, first, delay_ms);
    file.write_all_at(&(first + 2_000).to_le_bytes(), 0).unwrap();
    let last = first + 2_000 + delay_ms;
    host.wait(&request.id);
    let now = boottime_ms();
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(9));
    let margin_ms = timing::promised(Duration::from_secs(2)).as_millis() as u64;
    assert!((last..last + margin_ms).contains(&now), "it was to end at {last}, and ended at {now}");
}

fn containers_with_a_past_deadline_are_killed_at_once(host: &Host) {
    let (request, _file) = with_deadline(host, boottime_ms() - 1, 0);
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(9));
}

fn sigterm_ends_a_program_under_init(host: &Host) {
    let request = sleeping(host, true);
    host.runtime.signal(&request.id, 15).unwrap();
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(15));

    // A program that is not written to be PID 1 does not get the signal, but can be killed.
    let request = sleeping(host, false);
    host.runtime.signal(&request.id, 15).unwrap();
    let watch = host.runtime.watch(&request.id).unwrap();
    assert!(!watch.wait(200).unwrap());
    host.runtime.kill(&request.id).unwrap();
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(9));
}

fn init_forwards_signals(host: &Host) {
    let script =
        "trap 'echo hup' HUP; trap 'echo usr1; exit 5' USR1; echo ready; while :; do sleep 0.02; done";
    let request = host.request(script);
    host.start(&request);
    let log = |line: &str| read_log(&request.log.path).iter().any(|found| found == line).then_some(());
    await_some("ready", || log("ready"));
    host.runtime.signal(&request.id, 1).unwrap();
    await_some("hup", || log("hup"));
    host.runtime.signal(&request.id, 10).unwrap();
    assert_eq!(host.finish(&request).0.ending, Ending::Code(5));
}

fn init_reaps_orphans(host: &Host) {
    // Each inner shell ends at once and leaves its child to PID 1. The script ends only when all are reaped.
    let script = "for pid in $(for i in 1 2 3 4 5 6 7 8 9; do sh -c 'sleep 0.05 & echo $!'; done); do \
                  while [ -e /proc/$pid ]; do sleep 0.02; done; done; cat /proc/[0-9]*/stat | grep -c ' Z '";
    assert_eq!(host.run(script).1, ["0"]);
}

fn kill_ends_all_processes(host: &Host) {
    let request =
        host.request("trap '' TERM INT; for i in 1 2 3 4 5; do sleep 1000 & done; echo ready; wait");
    host.start(&request);
    await_some("six processes and init", || {
        (host.runtime.processes(&request.id).unwrap().len() == 7).then_some(())
    });
    let pids = host.runtime.processes(&request.id).unwrap();
    host.runtime.kill(&request.id).unwrap();
    host.wait(&request.id);
    for pid in pids {
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists(), "{pid} is alive");
    }
    host.runtime.kill(&request.id).unwrap();
    assert!(matches!(host.runtime.signal(&request.id, 15), Err(Error::NotRunning(_))));
}

fn deleted_containers_leave_nothing(host: &Host) {
    let request = sleeping(host, true);
    assert!(matches!(host.runtime.delete(&request.id), Err(Error::Running(_))));
    assert_eq!(host.runtime.list().unwrap().len(), 1);
    host.runtime.kill(&request.id).unwrap();
    host.wait(&request.id);
    let found = host.runtime.find(&request.id).unwrap().unwrap();
    assert!(matches!(found.status, Status::Exited(_)));
    host.runtime.delete(&request.id).unwrap();
    host.runtime.delete(&request.id).unwrap();
    assert!(host.runtime.find(&request.id).unwrap().is_none());
    assert!(matches!(host.runtime.usage(&request.id), Err(Error::Unknown(_))));
    for controller in ["memory", "pids", "devices", "unified"] {
        let group = format!("/sys/fs/cgroup/{controller}/{}/{}", host.config.cgroup_parent, request.id);
        assert!(!std::path::Path::new(&group).exists(), "{group} is left");
    }
    // The launcher reaps keepers without being asked.
    let zombies = || {
        let stat =
            |entry: std::fs::DirEntry| std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let all = std::fs::read_dir("/proc").unwrap().flatten().map(stat);
        all.filter(|stat| {
            stat.contains("(wharf-keeper) Z") && stat.contains(&format!(" {} ", std::process::id()))
        })
        .count()
    };
    await_some("no zombies", || (zombies() == 0).then_some(()));
}

fn many_containers_start_concurrently(host: &Host) {
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for worker in 0..8 {
            scope.spawn(move || {
                for round in 0..5 {
                    let (record, log) = host.run(&format!("echo {worker}-{round}; exit {worker}"));
                    assert_eq!(record.ending, Ending::Code(worker));
                    assert_eq!(log, [format!("{worker}-{round}")]);
                }
            });
        }
    });
    assert!(begun.elapsed() < timing::patience(Duration::from_secs(60)));
    let mut stopped = spec(&["/bin/true"]);
    stopped["process"]["env"] = json!(["A=b"]);
    assert_eq!(host.run_spec(stopped).0.ending, Ending::Code(0));
}

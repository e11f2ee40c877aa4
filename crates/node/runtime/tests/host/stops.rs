//! Graceful stops: every program of a container gets the stop signal once, and time to end.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use runtime::{Ending, StartRequest, Stop, StopEffect, StopLook};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::Test;
use crate::fixture::{DEADLINE, Host, await_some, read_log, spec};

pub(crate) const TESTS: &[Test] = &[
    ("stops::a_program_behind_a_shell_has_time_to_end", a_program_behind_a_shell_has_time_to_end),
    ("stops::a_shell_with_a_trap_does_not_delay_its_program", a_shell_with_a_trap_does_not_delay_its_program),
    (
        "stops::programs_get_no_second_signal_if_a_trap_forwards_it",
        programs_get_no_second_signal_if_a_trap_forwards_it,
    ),
    ("stops::daemons_end_after_the_main_process", daemons_end_after_the_main_process),
    ("stops::another_agent_continues_a_stop", another_agent_continues_a_stop),
    ("stops::processes_that_do_not_end_are_killed", processes_that_do_not_end_are_killed),
    (
        "stops::an_entrypoint_finishes_its_preparation_and_its_program_gets_the_signal",
        an_entrypoint_finishes_its_preparation_and_its_program_gets_the_signal,
    ),
    ("stops::real_time_signals_can_be_sent", real_time_signals_can_be_sent),
];

const GRACE: Duration = Duration::from_secs(2);

/// A program that logs each stop signal, and ends 200 ms after the first one.
const APP: &str = "trap 'echo asked; asked=yes' TERM; echo ready; while [ -z \"$asked\" ]; do sleep 0.02; done; \
                   for i in 1 2 3 4 5 6 7 8 9 10; do sleep 0.02; done; echo done";

/// Writes the program into the container and runs a script that starts it as `/tmp/app`.
fn start(host: &Host, init: bool, script: &str) -> StartRequest {
    let request = host.request(&format!("echo \"$APP\" >/tmp/app; {script}"));
    let mut spec = serde_json::to_value(&request.spec).unwrap();
    spec["process"]["env"].as_array_mut().unwrap().push(format!("APP={APP}").into());
    let request = StartRequest { init, spec: serde_json::from_value(spec).unwrap(), ..request };
    host.start(&request);
    await_line(&request, "ready");
    request
}

fn await_line(request: &StartRequest, line: &str) {
    await_some(line, || read_log(&request.log.path).iter().any(|found| found == line).then_some(()));
}

/// Calls `look` whenever it is due, like an agent, until the container has ended.
fn follow(request: &StartRequest, mut stop: Stop) {
    let begun = Instant::now();
    while let StopLook::Going { again_in, .. } = stop.look().unwrap() {
        assert!(begun.elapsed() < timing::patience(DEADLINE), "{} does not end", request.id);
        let at_most = again_in.unwrap_or(Duration::from_secs(1));
        let at_most = Timespec { tv_sec: at_most.as_secs() as i64, tv_nsec: at_most.subsec_nanos().into() };
        poll(&mut [PollFd::from_borrowed_fd(stop.as_fd(), PollFlags::IN)], Some(&at_most)).unwrap();
    }
}

fn stop(host: &Host, request: &StartRequest) -> (Ending, Vec<String>) {
    follow(request, host.runtime.stop(&request.id, 15, GRACE, Duration::ZERO).unwrap());
    let (record, mut log) = host.finish(request);
    // The shell prints this if a `sleep` got the signal, which depends on the age of both.
    log.retain(|line| line != "Terminated");
    (record.ending, log)
}

fn a_program_behind_a_shell_has_time_to_end(host: &Host) {
    let script = "sh /tmp/app; echo after";
    let request = start(host, true, script);
    let (ending, log) = stop(host, &request);
    assert_eq!(ending, Ending::Signal(15));
    assert_eq!(log, ["ready", "asked", "done"]);

    // As PID 1, the shell does not get the signal. It is killed before its next command.
    let request = start(host, false, script);
    let (ending, log) = stop(host, &request);
    assert_eq!(ending, Ending::Signal(9));
    assert_eq!(log, ["ready", "asked", "done"]);

    // The output of its shutdown still has a reader.
    let (_, log) = stop(host, &start(host, false, "sh /tmp/app | cat"));
    assert_eq!(log, ["ready", "asked", "done"]);

    // A container of an earlier version, whose init ends with the shell.
    let request = start(host, true, script);
    let path = host.config.state_dir.join(request.id.as_str()).join("state");
    let mut state: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert!(state.as_object_mut().unwrap().remove("init_waits").is_some());
    std::fs::write(&path, state.to_string()).unwrap();
    let (_, log) = stop(host, &request);
    assert_eq!(log, ["ready", "asked", "done"]);
}

fn a_shell_with_a_trap_does_not_delay_its_program(host: &Host) {
    for init in [true, false] {
        let request = start(host, init, "trap 'echo trapped; exit 3' TERM; sh /tmp/app; echo after");
        let (ending, log) = stop(host, &request);
        assert_eq!(ending, Ending::Code(3), "init {init}");
        assert_eq!(log, ["ready", "asked", "done", "trapped"], "init {init}");
    }
}

fn programs_get_no_second_signal_if_a_trap_forwards_it(host: &Host) {
    for (wait, input) in [("wait $app", ""), (":", ""), ("wait $app", "<&0")] {
        let script = format!(
            "trap 'kill -TERM $app; {wait}; exit 4' TERM; sh /tmp/app {input} & app=$!; echo begun; wait $app"
        );
        let request = start(host, true, &script);
        await_line(&request, "begun");
        let (ending, log) = stop(host, &request);
        assert_eq!(ending, Ending::Code(4), "{wait}");
        assert_eq!(log.iter().filter(|line| *line == "asked").count(), 1, "{wait}: {log:?}");
        assert_eq!(log.last().unwrap(), "done", "{wait}");
    }
}

fn daemons_end_after_the_main_process(host: &Host) {
    let request = start(host, true, "sh -c 'sh /tmp/app &'; exec sleep 1000");
    let (ending, log) = stop(host, &request);
    assert_eq!(ending, Ending::Signal(15));
    assert_eq!(log, ["ready", "asked", "done"]);
}

fn another_agent_continues_a_stop(host: &Host) {
    let request = start(host, true, "sh /tmp/app; echo after");
    let mut first = host.runtime.stop(&request.id, 15, GRACE, Duration::ZERO).unwrap();
    assert!(matches!(first.look().unwrap(), StopLook::Going { .. }));
    drop(first);
    let (_, log) = stop(host, &request);
    assert_eq!(log, ["ready", "asked", "done"]);
}

fn processes_that_do_not_end_are_killed(host: &Host) {
    let request =
        start(host, true, "sh -c 'trap \"\" TERM; echo ready; while :; do sleep 0.02; done'; echo after");
    let mut stop = host.runtime.stop(&request.id, 15, GRACE, Duration::ZERO).unwrap();
    assert!(matches!(stop.look().unwrap(), StopLook::Going { .. }));
    let watch = host.runtime.watch(&request.id).unwrap();
    assert!(!watch.wait(200).unwrap(), "init waits for the program, which ignores the signal");
    host.runtime.kill(&request.id).unwrap();
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(9));
    assert_eq!(stop.look().unwrap(), StopLook::Ended);

    // /proc does not show whether a PID 1 without a handler waits for the signal, so it keeps its grace period.
    let request = StartRequest { init: false, ..host.request_for(spec(&["/bin/sleep", "1000"])) };
    host.start(&request);
    let mut stop = host.runtime.stop(&request.id, 15, GRACE, Duration::ZERO).unwrap();
    for _ in 0..2 {
        assert!(matches!(stop.look().unwrap(), StopLook::Going { effect: StopEffect::Ignored, .. }));
        assert!(!host.runtime.watch(&request.id).unwrap().wait(200).unwrap());
    }
    host.runtime.kill(&request.id).unwrap();
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(9));
}

fn an_entrypoint_finishes_its_preparation_and_its_program_gets_the_signal(host: &Host) {
    for init in [true, false] {
        let request = start(host, init, "echo ready; sh -c 'sleep 1; echo prepared'; exec sh /tmp/app");
        follow(&request, host.runtime.stop(&request.id, 15, GRACE, timing::patience(DEADLINE)).unwrap());
        let (record, mut log) = host.finish(&request);
        log.retain(|line| line != "ready" && line != "Terminated");
        assert_eq!(
            (record.ending, log.join(" ").as_str()),
            (Ending::Code(0), "prepared asked done"),
            "init {init}"
        );
    }
}

fn real_time_signals_can_be_sent(host: &Host) {
    let request = host.request_for(spec(&["/bin/sleep", "1000"]));
    host.start(&request);
    let stop = host.runtime.stop(&request.id, 37, GRACE, Duration::ZERO).unwrap();
    follow(&request, stop);
    assert_eq!(host.finish(&request).0.ending, Ending::Signal(37));
    for unknown in [0, 32, 33, 65] {
        assert!(host.runtime.stop(&request.id, unknown, GRACE, Duration::ZERO).is_err(), "{unknown}");
    }
}

//! Limits are enforced, and the exit record shows their effect.

use std::time::Instant;

use runtime::{Ending, LimitCounts};
use serde_json::json;

use crate::Test;
use crate::fixture::{Host, await_some, spec};

pub(crate) const TESTS: &[Test] = &[
    (
        "limits::exceeding_the_memory_limit_is_recorded_as_an_oom_kill",
        exceeding_the_memory_limit_is_recorded_as_an_oom_kill,
    ),
    ("limits::applications_can_survive_an_oom_kill", applications_can_survive_an_oom_kill),
    ("limits::timed::the_pids_limit_contains_a_fork_bomb", the_pids_limit_contains_a_fork_bomb),
    ("limits::the_cpu_quota_slows_the_container_down", the_cpu_quota_slows_the_container_down),
    ("limits::usage_is_reported", usage_is_reported),
];

fn exceeding_the_memory_limit_is_recorded_as_an_oom_kill(host: &Host) {
    let mut spec = spec(&["/bin/sh", "-c", "exec tail -c 100m /dev/zero"]);
    spec["linux"]["resources"]["memory"]["limit"] = json!(16 << 20);
    let (record, _) = host.run_spec(spec);
    assert_eq!(record.ending, Ending::Signal(9), "{record:?}");
    assert!(record.oom_killed && record.oom_kills >= 1, "{record:?}");
    assert_eq!(record.memory_limit_bytes, Some(16 << 20));
    let peak = record.memory_peak_bytes.unwrap();
    assert!((15 << 20..=16 << 20).contains(&peak), "peak {peak}");

    let (record, _) = host.run("true");
    assert_eq!((record.oom_killed, record.memory_limit_bytes), (false, Some(64 << 20)));
}

fn applications_can_survive_an_oom_kill(host: &Host) {
    let mut spec =
        spec(&["/bin/sh", "-c", "tail -c 100m /dev/zero; tail -c 100m /dev/zero; exec sleep 1000"]);
    spec["linux"]["resources"]["memory"]["limit"] = json!(16 << 20);
    let request = host.request_for(spec);
    host.start(&request);
    let meter = host.runtime.limit_meter(&request.id).unwrap();
    await_some("both kills are counted", || (meter.look().oom_kills == 2).then_some(()));
    assert!(host.runtime.exit_record(&request.id).unwrap().is_none(), "it goes on");
    host.runtime.kill(&request.id).unwrap();
    host.finish(&request);
    assert_eq!(meter.look(), LimitCounts::default(), "nothing is left to be counted");
}

fn the_pids_limit_contains_a_fork_bomb(host: &Host) {
    let mut spec = spec(&["/bin/sh", "-c", "(while :; do sleep 1000 & done); exec sleep 1000"]);
    spec["linux"]["resources"]["pids"]["limit"] = json!(30);
    let request = host.request_for(spec);
    host.start(&request);
    await_some("the limit to be reached", || {
        (host.runtime.usage(&request.id).unwrap().pids >= Some(28)).then_some(())
    });
    assert!(host.runtime.usage(&request.id).unwrap().pids <= Some(30));
    let begun = Instant::now();
    host.runtime.kill(&request.id).unwrap();
    host.wait(&request.id);
    assert!(
        begun.elapsed() < timing::promised(std::time::Duration::from_secs(5)),
        "killing took {:?}",
        begun.elapsed()
    );
    host.runtime.delete(&request.id).unwrap();
}

fn the_cpu_quota_slows_the_container_down(host: &Host) {
    let mut spec = spec(&["/bin/sh", "-c", "while :; do :; done"]);
    spec["linux"]["resources"]["cpu"] = json!({ "quota": 10_000, "period": 100_000 });
    let request = host.request_for(spec);
    host.start(&request);
    let used = |_| host.runtime.usage(&request.id).unwrap().cpu_ns.unwrap();
    let (begun, before) = (Instant::now(), used(()));
    await_some("200 ms of processor time", || (used(()) > before + 200_000_000).then_some(()));
    // With a tenth of a processor, this takes two seconds.
    assert!(begun.elapsed().as_millis() > 1000, "200 ms of processor time after {:?}", begun.elapsed());
}

fn usage_is_reported(host: &Host) {
    let request = host.request("sleep 1000 & sleep 1000 & wait");
    let started = host.start(&request);
    let usage = await_some("four processes", || {
        Some(host.runtime.usage(&request.id).unwrap()).filter(|usage| usage.pids == Some(4))
    });
    assert!(usage.memory_bytes.unwrap() > 50_000 && usage.cpu_ns.unwrap() > 0, "{usage:?}");
    assert_eq!(host.runtime.pid(&request.id).unwrap(), Some(started.pid));
}

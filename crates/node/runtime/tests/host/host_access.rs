//! Containers with less isolation: in the PID namespace of the host, with writable cgroups, and with hooks.

use std::fs;
use std::path::Path;
use std::time::Duration;

use runtime::{Ending, StartRequest, StopLook};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::Test;
use crate::fixture::{Host, await_some, read_log, spec};

pub(crate) const TESTS: &[Test] = &[
    ("host_access::all_processes_end_without_a_pid_namespace", all_processes_end_without_a_pid_namespace),
    ("host_access::daemons_get_the_stop_signal_without_a_pid_namespace", daemons_get_the_stop_signal),
    ("host_access::groups_that_a_container_created_are_removed", groups_that_a_container_created_are_removed),
    (
        "host_access::hooks_change_the_root_and_can_fail_the_start",
        hooks_change_the_root_and_can_fail_the_start,
    ),
];

/// Starts a script in the PID namespace of the host. Returns the pid that it prints first.
fn start_with_host_pids(host: &Host, script: &str) -> (StartRequest, i32) {
    let mut spec = spec(&["/bin/sh", "-c", script]);
    spec["linux"]["namespaces"].as_array_mut().unwrap().retain(|namespace| namespace["type"] != "pid");
    let request = host.request_for(spec);
    host.start(&request);
    let pid = await_some("a pid", || read_log(&request.log.path).first()?.parse().ok());
    (request, pid)
}

fn runs(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn all_processes_end_without_a_pid_namespace(host: &Host) {
    let script = "(setsid sh -c 'sleep 1000 & echo $!; wait' &); exec sleep 1000";
    let (neighbour, other) = start_with_host_pids(host, script);
    // The application ends; init is killed, as at the end of a lease; the keeper is killed.
    for victim in ["application", "init", "keeper"] {
        let (request, daemon) = start_with_host_pids(host, script);
        assert!(host.runtime.processes(&request.id).unwrap().contains(&daemon));
        let init = host.runtime.pid(&request.id).unwrap().unwrap();
        let stat = fs::read_to_string(format!("/proc/{init}/stat")).unwrap();
        let keeper = stat.split(' ').nth(3).unwrap().parse().unwrap();
        // `cgroup.kill` then misses the daemon, as on kernels that lack it.
        let root = ["/sys/fs/cgroup/unified/cgroup.procs", "/sys/fs/cgroup/cgroup.procs"];
        if let Some(root) = root.iter().find(|path| victim == "init" && Path::new(path).exists()) {
            fs::write(root, daemon.to_string()).unwrap();
        }
        match victim {
            "application" => host.runtime.signal(&request.id, libc::SIGTERM).unwrap(),
            "init" => kill_process(Pid::from_raw(init).unwrap(), Signal::KILL).unwrap(),
            _ => kill_process(Pid::from_raw(keeper).unwrap(), Signal::KILL).unwrap(),
        }
        assert!(host.runtime.watch(&request.id).unwrap().wait(120_000).unwrap());
        if victim == "keeper" {
            host.wait(&request.id);
        }
        await_some(victim, || (!runs(daemon)).then_some(()));
        host.finish(&request);
    }
    assert!(runs(other) && host.runtime.exit_record(&neighbour.id).unwrap().is_none());
}

fn daemons_get_the_stop_signal(host: &Host) {
    let daemon = "trap \"sleep 0.1; echo done; exit\" TERM; echo $$; while :; do sleep 0.02; done";
    let (request, _) = start_with_host_pids(host, &format!("(setsid sh -c '{daemon}' &); exec sleep 1000"));
    let mut stop =
        host.runtime.stop(&request.id, libc::SIGTERM, Duration::from_secs(20), Duration::ZERO).unwrap();
    await_some("the end", || (stop.look().unwrap() == StopLook::Ended).then_some(()));
    let (record, log) = host.finish(&request);
    assert_eq!(record.ending, Ending::Signal(libc::SIGTERM));
    assert!(log.contains(&"done".to_owned()), "{log:?}");
}

fn groups_that_a_container_created_are_removed(host: &Host) {
    let script = "cd /sys/fs/cgroup; [ -e cgroup.procs ] || cd freezer; mkdir -p a/b && echo $$ >a/b/cgroup.procs; \
                  grep -c /a/b /proc/self/cgroup";
    let mut spec = spec(&["/bin/sh", "-c", script]);
    let mounts = spec["mounts"].as_array_mut().unwrap();
    mounts.iter_mut().find(|mount| mount["type"] == "cgroup").unwrap()["options"] = json!(["rw"]);
    assert_eq!(host.run_spec(spec).1, ["1"]);
    assert_eq!(host.runtime.list().unwrap(), []);
    let shared = Path::new("/sys/fs/cgroup/freezer").join(&host.config.cgroup_parent).join("Standard");
    assert!(!shared.join("a").exists());
}

fn hooks_change_the_root_and_can_fail_the_start(host: &Host) {
    let with_hook = |script: &str, timeout_s: u32| -> Value {
        let mut spec = spec(&["/bin/sh", "-c", "cat /dev/shm/hook; stat -c %a /dev/shm/hook"]);
        let env = ["PATH=/usr/bin:/bin", "WORD=linked"];
        let hook =
            json!({ "path": "/bin/sh", "args": ["sh", "-c", script], "env": env, "timeout": timeout_s });
        spec["hooks"] = json!({ "createContainer": [hook] });
        spec
    };
    // Finds the root like nvidia-cdi-hook: by the bundle in the state, and the path in its configuration.
    let script = r#"[ "$PWD" = / ] && cd "$(sed 's/.*"bundle":"\([^"]*\)".*/\1/')" || exit 1
                    [ $(stat -c %a config.json) = 600 ] && ! grep -q 'cat /dev/shm/hoo[k]' config.json || exit 2
                    cd "$(sed 's/.*"root":{"path":"\([^"]*\)".*/\1/' config.json)" && echo $WORD >dev/shm/hook"#;
    assert_eq!(host.run_spec(with_hook(script, 120)).1, ["linked", "644"]);
    for (script, timeout_s, expected) in [
        (
            "echo no driver; exit 3",
            120,
            "hook /bin/sh: failed with exit status: 3; its output: \"no driver\"",
        ),
        ("sleep 1000", 2, "hook /bin/sh: did not end within 2s"),
    ] {
        let error = host.runtime.start(&host.request_for(with_hook(script, timeout_s))).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(host.runtime.list().unwrap(), []);
    }
}

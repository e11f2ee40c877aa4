//! Frozen containers do not run, and thaw in every way that a freeze can end.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use runtime::{ContainerId, Ending, ExecRequest, ExecStdio, FreezeError};
use serde_json::json;

use crate::fixture::{DEADLINE, Host, await_some, spec};
use crate::{Test, kernels};

pub(crate) const TESTS: &[Test] = &[
    ("freezes::no_process_of_a_frozen_container_writes", no_process_of_a_frozen_container_writes),
    ("freezes::a_freeze_ends_at_its_limit_without_its_caller", a_freeze_ends_at_its_limit_without_its_caller),
    ("freezes::stops_and_kills_end_a_freeze", stops_and_kills_end_a_freeze),
    ("v1::containers_freeze_without_cgroup2", containers_freeze_without_cgroup2),
];

const WRITE: &str = "trap 'exit 3' TERM; while :; do echo >>/volume/$0; done";

/// A container that appends to a file without a pause.
struct Writer {
    id: ContainerId,
    volume: PathBuf,
}

impl Writer {
    fn start(host: &Host) -> Writer {
        let volume = host.dir.path().join(format!("volume-{}", host.id()));
        fs::create_dir(&volume).unwrap();
        let mut spec = spec(&["/bin/sh", "-c", WRITE, "main"]);
        let mount = json!({ "destination": "/volume", "source": volume, "options": ["bind"] });
        spec["mounts"].as_array_mut().unwrap().push(mount);
        let request = host.request_for(spec);
        host.start(&request);
        let writer = Writer { id: request.id, volume };
        writer.await_write("main");
        writer
    }

    fn written(&self, name: &str) -> u64 {
        fs::metadata(self.volume.join(name)).map_or(0, |file| file.len())
    }

    fn await_write(&self, name: &str) {
        let before = self.written(name);
        await_some("a write", || (self.written(name) > before + 1_000).then_some(()));
    }
}

fn no_process_of_a_frozen_container_writes(host: &Host) {
    let (writer, other) = (Writer::start(host), Writer::start(host));
    let null = || File::open("/dev/null").unwrap().into();
    let process =
        json!({ "user": { "uid": 0, "gid": 0 }, "args": ["/bin/sh", "-c", WRITE, "exec"], "cwd": "/" });
    let stdio = ExecStdio::Fds { stdin: null(), stdout: null(), stderr: null() };
    let request =
        ExecRequest { id: writer.id.clone(), process: serde_json::from_value(process).unwrap(), stdio };
    let _exec = host.runtime.exec(&request).unwrap();
    writer.await_write("exec");
    let ids = host.runtime.running_with(|path, is_writable| is_writable && path == writer.volume).unwrap();
    assert_eq!(ids, std::slice::from_ref(&writer.id));

    let freeze = host.runtime.freeze(&ids, DEADLINE).unwrap();
    let written = || ["main", "exec"].map(|name| writer.written(name));
    let before = written();
    (0..20).for_each(|_| other.await_write("main"));
    assert_eq!(written(), before);
    freeze.check().unwrap();
    drop(freeze);
    ["main", "exec"].into_iter().for_each(|name| writer.await_write(name));
}

fn a_freeze_ends_at_its_limit_without_its_caller(host: &Host) {
    let writer = Writer::start(host);
    let freeze = host.runtime.freeze(std::slice::from_ref(&writer.id), Duration::from_secs(3)).unwrap();
    writer.await_write("main");
    assert!(freeze.check().is_err());
}

fn stops_and_kills_end_a_freeze(host: &Host) {
    let (stopped, killed) = (Writer::start(host), Writer::start(host));
    let freeze = host.runtime.freeze(&[stopped.id.clone(), killed.id.clone()], DEADLINE * 10).unwrap();
    host.runtime.stop(&stopped.id, libc::SIGTERM, DEADLINE, Duration::ZERO).unwrap().look().unwrap();
    assert_eq!(host.wait(&stopped.id).ending, Ending::Code(3));
    assert!(matches!(freeze.check(), Err(FreezeError::Thawed(id)) if id == stopped.id));
    host.runtime.kill(&killed.id).unwrap();
    assert_eq!(host.wait(&killed.id).ending, Ending::Signal(libc::SIGKILL));
}

/// Repeats the other tests in a mount namespace without the cgroup2 tree.
fn containers_freeze_without_cgroup2(_: &Host) {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    if !mounts.lines().any(|line| line.contains(" cgroup ") && line.contains("freezer")) {
        return println!("not here: no v1 freezer");
    }
    let mut command = Command::new("unshare");
    let hide = "umount -a -t cgroup2 && exec \"$0\" freezes::";
    command.args(["-m", "sh", "-c", hide]);
    command.arg(std::env::current_exe().unwrap()).env(kernels::WITHOUT, "all");
    assert!(command.status().unwrap().success());
}

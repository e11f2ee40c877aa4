//! A virtual machine that runs `wharf dev`, like the host of a user.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;
use tests::{
    cluster::small_demo,
    vm::{Builder, Debian, Machine, ScriptOutput},
    wait_for,
};

use tests::busybox::busybox_archive;

/// The time limit for `wharf dev` to start.
const UP: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct Host {
    pub machine: Machine,
    before: BTreeSet<String>,
}

impl Host {
    /// Boots a host and starts an empty cluster with `wharf dev`.
    pub fn start(name: &str) -> Host {
        let host = Host::boot(name);
        host.dev("");
        host.wait_for_dev("Ctrl-C stops everything");
        host
    }

    /// Boots a host without a cluster.
    pub fn boot(name: &str) -> Host {
        Host::boot_with(Machine::builder(name))
    }

    pub fn boot_kernel(name: &str, kernel: Debian) -> Host {
        Host::boot_with(Machine::builder(name).kernel(kernel))
    }

    pub fn boot_with(builder: Builder) -> Host {
        let hello = include_str!("../../../manifests/hello.yaml");
        let builder = builder.disk_mib(1024).file("/root/hello.yaml", hello);
        let builder = small_demo().iter().fold(builder, |builder, path| builder.program(path));
        let machine = builder.file("/root/box.tar", busybox_archive()).start();
        let before = everything(&machine);
        Host { machine, before }
    }

    /// Starts `wharf dev` in the background.
    pub fn dev(&self, arguments: &str) {
        let demo = small_demo().map_or("", |_| "WHARF_DEMO_PROGRAM=$(command -v small-demo)");
        self.machine.ok(&format!("{demo} wharf dev {arguments} >/root/dev.log 2>&1 & echo $! >/run/dev.pid"));
    }

    /// Waits until `wharf dev` has printed this text.
    pub fn wait_for_dev(&self, text: &str) {
        wait_for(&format!("wharf dev to say {text:?}"), UP, || {
            let log = self.machine.ok("cat /root/dev.log");
            if log.contains(text) { Ok(()) } else { Err(self.logs()) }
        });
    }

    /// Returns the last log lines of `dev` and the daemons.
    pub fn logs(&self) -> String {
        self.machine.run("cd /var/lib/wharf; tail -n 30 /root/dev.log *.log hosts/*/*.log").output
    }

    pub fn wharf(&self, arguments: &str) -> ScriptOutput {
        self.machine.run(&format!("wharf {arguments}"))
    }

    #[track_caller]
    pub fn ok(&self, arguments: &str) -> String {
        let ran = self.wharf(arguments);
        assert_eq!(ran.code, 0, "wharf {arguments}: {}\n{}", ran.output, self.logs());
        ran.output
    }

    pub fn apply(&self, manifest: &str, arguments: &str) -> ScriptOutput {
        self.wharf(&format!("apply {arguments} -f - <<'END'\n{manifest}\nEND"))
    }

    pub fn load_busybox(&self) {
        self.ok("image load /root/box.tar --name box:1");
    }

    /// Returns the replicas of a service that are not stopping.
    pub fn replicas(&self, name: &str) -> Vec<Value> {
        let text = self.ok(&format!("get services {name} -o json"));
        let service: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        let all = service["status"]["replicas"].as_array().cloned().unwrap_or_default();
        all.into_iter().filter(|replica| replica["desired"] != "stopped").collect()
    }

    /// Returns the main processes of a service.
    pub fn pids(&self, name: &str) -> Vec<i64> {
        let pid = |replica: &Value| {
            let containers = replica["containers"].as_array()?;
            containers.iter().find(|container| container["name"] == "main")?["pid"].as_i64()
        };
        self.replicas(name).iter().filter_map(pid).collect()
    }

    /// Waits until this many replicas are ready, and returns their processes.
    pub fn wait_ready(&self, name: &str, count: usize) -> Vec<i64> {
        wait_for(&format!("{count} ready replicas of {name}"), Duration::from_secs(180), || {
            let ready = self.ok(&format!("get services {name} -o json"));
            let ready: Value = serde_json::from_str(&ready).unwrap_or_default();
            let pids = self.pids(name);
            if ready["status"]["ready"] == count && pids.len() == count { Ok(pids) } else { Err(ready) }
        })
    }

    /// Returns the path of a process's control group.
    pub fn group(&self, pid: i64) -> String {
        self.machine.ok(&format!("echo /sys/fs/cgroup$(cut -d : -f 3 /proc/{pid}/cgroup)")).trim().to_owned()
    }

    /// Returns the contents of a file in a process's control group.
    pub fn limit(&self, pid: i64, file: &str) -> String {
        self.machine.ok(&format!("cat {}/{file}", self.group(pid))).trim().to_owned()
    }

    /// Returns the process id of the `wharf agent` or `wharf server` that `dev` has started.
    pub fn daemon(&self, what: &str) -> String {
        let find = format!(
            "ps -o pid,ppid,args | awk -v dev=$(cat /run/dev.pid) '$2 == dev && $4 == \"{what}\" {{ print $1 }}'"
        );
        self.machine.ok(&find).trim().to_owned()
    }

    /// Stops `wharf dev` with SIGINT, and checks that everything it has created is removed.
    pub fn end(&self) {
        self.machine.ok("kill -INT $(cat /run/dev.pid)");
        wait_for("wharf dev to end", Duration::from_secs(180), || {
            let running = self.machine.run("kill -0 $(cat /run/dev.pid) 2>/dev/null");
            if running.code != 0 { Ok(()) } else { Err(self.logs()) }
        });
        wait_for("the host to be as before", Duration::from_secs(30), || {
            let now = everything(&self.machine);
            let left: Vec<&String> = now.difference(&self.before).collect();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:#?}\n{}", self.logs())) }
        });
    }
}

/// Returns everything that a cluster must remove, one item per line.
fn everything(machine: &Machine) -> BTreeSet<String> {
    let script = "
        find /sys/fs/cgroup -type d | sed 's/^/cgroup /'
        # Without the options: a size in them depends on how much memory this boot has left.
        cut -d ' ' -f 1-3 /proc/self/mounts | sed 's/^/mount /'
        ip -o link | cut -d : -f 2 | sed 's/^/link/'
        nft list tables | sed 's/^/nftables /'
        ps -o args | grep '[w]harf' | sed 's/^/process /'
    ";
    machine.run(script).output.lines().map(str::to_owned).collect()
}

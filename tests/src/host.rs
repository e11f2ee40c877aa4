//! One host of the script `tests/host`, and its daemons, which run with their default options.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use rustix::process::Signal;

use crate::{
    Cluster,
    cluster::{output_of, signal},
    leftovers, wait_for,
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host");
const DAEMONS: [&str; 2] = ["server", "agent"];

/// Lists the mounts, control groups, links and firewall tables that wharf has created. Tests mount disks at the
/// two excluded folders.
const TRACES: &str = "grep -E ' /(run|var/lib)/wharf/' /proc/mounts | grep -vE '/(server|volumes) '; \
                      { find /sys/fs/cgroup -type d; ip -o link; nft list tables; } | grep wharf || true";

#[derive(Debug)]
pub struct Host {
    number: u8,
    program: PathBuf,
    variables: Vec<(&'static str, String)>,
    /// The logs, which survive a loss of power, and links to the data of the daemons and to the network namespace.
    folder: PathBuf,
    /// The loops that restart the daemons, as systemd does.
    supervisors: Mutex<BTreeMap<&'static str, Child>>,
}

impl Host {
    /// Boots a new host with the program and the registries of the cluster. `socket` will lead to its server.
    pub(crate) fn create(number: u8, cluster: &Cluster, folder: PathBuf, socket: &Path) -> Host {
        let program = cluster.program.canonicalize().expect("the program is built");
        let mut variables = cluster.variables();
        variables.push(("PATH", format!("{}:/usr/sbin:/usr/bin", program.with_file_name("").display())));
        let host = Host { number, program, variables, folder, supervisors: Mutex::default() };
        let link = |at: &Path, target: PathBuf| {
            fs::create_dir_all(at.parent().expect("a folder"))
                .and_then(|()| symlink(target, at))
                .expect("a link");
        };
        for daemon in DAEMONS {
            link(&host.folder.join(daemon), host.path("/var/lib/wharf").join(daemon));
        }
        link(&host.folder.join("netns"), host.first_process().join("ns/net"));
        link(socket, host.path("/run/wharf/wharf.sock"));
        host.boot();
        host
    }

    fn first_process(&self) -> PathBuf {
        format!("/run/hosts/{}", self.number).into()
    }

    /// Returns the path at which the test finds a file of the host while it is on.
    pub fn path(&self, there: &str) -> PathBuf {
        self.first_process().join("root").join(there.trim_start_matches('/'))
    }

    fn script(&self, verb: &str) -> Command {
        let mut command = Command::new(SCRIPT);
        command.args([verb, &self.number.to_string()]);
        command
    }

    /// Returns a command that runs its further arguments on the host.
    fn command(&self) -> Command {
        let mut command = self.script("on");
        command.arg("env").args(self.variables.iter().map(|(name, value)| format!("{name}={value}")));
        command
    }

    /// Sets the wall clock of the commands and daemons that start from now on to these seconds since 1970. Containers
    /// and the proxy keep the machine's time.
    pub fn set_clock(&mut self, seconds: i64) {
        let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs() as i64;
        self.variables.extend([
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1".to_owned()),
            ("FAKETIME", format!("{:+}", seconds - now)),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]);
    }

    /// Selects the program of [`Host::ok`] and of the daemons that start from now on, by its path on the host.
    pub fn set_program(&mut self, program: &Path) {
        self.variables.push(("PATH", format!("{}:/usr/sbin:/usr/bin", program.with_file_name("").display())));
        self.program = program.to_owned();
    }

    /// Runs a shell script that must succeed on the host, and returns its output. It finds `wharf` in its `PATH`.
    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        succeed(self.command().args(["sh", "-c", script]))
    }

    /// Runs a command of the CLI that must succeed on the host, and returns its output.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        succeed(self.command().arg(&self.program).args(args))
    }

    pub(crate) fn switch_on(&self) {
        succeed(self.script("boot").args(self.program.parent()));
    }

    /// Switches the host on, and starts the daemons that have joined a cluster. Does not wait for them.
    pub fn boot(&self) {
        self.switch_on();
        DAEMONS
            .into_iter()
            .filter(|daemon| self.folder.join(daemon).exists())
            .for_each(|daemon| self.start(daemon));
    }

    /// Ends all processes at once. Data that was not synced is lost, and no connection is closed.
    pub fn lose_power(&self) {
        succeed(&mut self.script("off"));
        for mut supervisor in std::mem::take(&mut *self.supervisors()).into_values() {
            supervisor.wait().expect("it has ended with the host");
        }
    }

    /// Stops the containers and the daemons as the systemd units do, and switches the host off.
    pub fn shut_down(&self) {
        self.stop_with("agent", Signal::POWER);
        self.stop("server");
        self.sh("sync --file-system /");
        self.lose_power();
    }

    /// Starts the `server` or the `agent`, and starts it again whenever it ends.
    pub fn start(&self, daemon: &'static str) {
        let log =
            OpenOptions::new().create(true).append(true).open(self.folder.join(format!("{daemon}.log")));
        let mut command = self.command();
        command.args([
            "sh",
            "-c",
            "exec 2>&1; while :; do \"$0\" \"$1\"; echo WARN exit $?; sleep 0.2; done",
        ]);
        command.arg(&self.program).arg(daemon).stdin(Stdio::null()).stdout(log.expect("a log file"));
        let earlier = self.supervisors().insert(daemon, command.spawn().expect("the script runs"));
        assert!(earlier.is_none(), "the {daemon} of host {} was started twice", self.number);
    }

    /// Makes this host a cluster of its own, and waits for its node.
    pub fn found_cluster(&self) {
        self.ok(&["cluster", "init"]);
        DAEMONS.into_iter().for_each(|daemon| self.start(daemon));
        self.wait_for_nodes(1);
    }

    /// Waits until the server of this host knows so many ready nodes.
    pub fn wait_for_nodes(&self, count: usize) {
        wait_for("the nodes", Duration::from_secs(60), || {
            let nodes = self.sh("wharf get nodes 2>&1 || true");
            if nodes.matches("  ready").count() == count { Ok(()) } else { Err(nodes) }
        });
    }

    /// Stops a daemon gracefully until [`Host::start`]. The containers of an agent continue.
    pub fn stop(&self, daemon: &str) {
        self.stop_with(daemon, Signal::TERM);
    }

    fn stop_with(&self, daemon: &str, request: Signal) {
        let Some(mut supervisor) = self.supervisors().remove(daemon) else { return };
        // So that it starts no process after the search.
        signal(supervisor.id() as i32, Signal::STOP);
        let status = |pid: i32| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        wait_for("the loop to stop", Duration::from_secs(60), || {
            let status = status(supervisor.id() as i32);
            if status.contains("(stopped)") { Ok(()) } else { Err(status) }
        });
        for child in children(&supervisor) {
            signal(child.pid, request);
            signal(child.pid, Signal::CONT);
            wait_for(&format!("the {daemon} to end"), Duration::from_secs(60), || {
                // The last thread closes the files and releases the locks.
                let status = status(child.pid);
                let has_ended =
                    status.is_empty() || status.contains("(zombie)") && status.contains("Threads:\t1\n");
                if has_ended { Ok(()) } else { Err(&child) }
            });
        }
        supervisor.kill().and_then(|()| supervisor.wait()).expect("the loop ends");
    }

    /// Returns the process id of a daemon if it runs at this moment.
    pub(crate) fn pid(&self, daemon: &str) -> Option<i32> {
        let command = format!("{} {daemon} ", self.program.display());
        children(self.supervisors().get(daemon)?)
            .find(|child| child.command == command)
            .map(|child| child.pid)
    }

    pub(crate) fn is_on(&self) -> bool {
        self.first_process().exists()
    }

    /// Lets the agent remove its containers and its network, and fails if anything of them is left.
    pub(crate) fn clean(&self) {
        self.stop("agent");
        self.ok(&["agent", "--stop-on-exit", "--stop-now"]);
        wait_for(&format!("host {} to be as before", self.number), Duration::from_secs(10), || {
            let left = self.sh(TRACES);
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
    }

    fn supervisors(&self) -> MutexGuard<'_, BTreeMap<&'static str, Child>> {
        self.supervisors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if self.is_on() {
            // If this fails, the host ends with the private host.
            let _ = self.script("off").status();
        }
    }
}

fn children(parent: &Child) -> impl Iterator<Item = leftovers::Process> {
    leftovers::processes().into_iter().filter(|process| process.parent == parent.id() as i32)
}

#[track_caller]
fn succeed(command: &mut Command) -> String {
    let output = output_of(command);
    assert_eq!(output.code, 0, "{command:?}: {output:#?}");
    output.stdout
}

//! The process of a builder, which is stopped when nobody waits for it any more.
//!
//! Podman and Buildah exit at a signal without cleaning up, and the command of a `RUN` step continues. They do clean up
//! after a step that fails. So the containers below a builder are killed first, and it gets SIGINT only if there are
//! none, or if it continues.

use std::{
    io,
    process::ExitStatus,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

/// How long a builder may clean up, after each attempt to stop it.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Running(Child);

impl Running {
    pub fn new(child: Child) -> Running {
        Running(child)
    }

    pub async fn wait(mut self) -> io::Result<ExitStatus> {
        self.0.wait().await
    }

    /// Blocks until the process has ended. Returns `false` after the timeout.
    fn ends_soon(&mut self) -> bool {
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.0.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // A process that has ended has no id.
        let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id as i32)) else { return };
        #[cfg(target_os = "linux")]
        let containers = containers_below(pid, namespace_depth(rustix::process::getpid()));
        // On other systems, builders run their containers in a virtual machine.
        #[cfg(not(target_os = "linux"))]
        let containers = Vec::new();
        // Errors mean that the processes have ended.
        for container in &containers {
            let _ = kill_process(*container, Signal::KILL);
        }
        if containers.is_empty() || !self.ends_soon() {
            let _ = kill_process(pid, Signal::INT);
            if !self.ends_soon() {
                let _ = self.0.start_kill();
            }
        }
    }
}

/// Returns the topmost descendants of a process that are in more PID namespaces than `depth`.
#[cfg(target_os = "linux")]
fn containers_below(parent: Pid, depth: usize) -> Vec<Pid> {
    let threads =
        std::fs::read_dir(format!("/proc/{}/task", parent.as_raw_pid())).into_iter().flatten().flatten();
    let children: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    let children = children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
    let below =
        |child| if namespace_depth(child) > depth { vec![child] } else { containers_below(child, depth) };
    children.flat_map(below).collect()
}

/// Returns the number of PID namespaces that contain a process (proc_pid_status(5)).
#[cfg(target_os = "linux")]
fn namespace_depth(pid: Pid) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).unwrap_or_default();
    status
        .lines()
        .find_map(|line| line.strip_prefix("NSpid:"))
        .map_or(0, |ids| ids.split_whitespace().count())
}

//! A daemon of a development cluster, which is restarted until it is told to stop.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use cli::{Failure, OrFail as _, eprint};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    sync::{oneshot, watch},
    task::JoinHandle,
};

use super::program::Program;

/// A daemon that exits earlier than this after its start is restarted after a pause.
const STABLE_AFTER: Duration = Duration::from_secs(5);
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// A single early exit can be harmless, for example if an earlier run has not released a port or a lock yet.
const MAX_EARLY_EXITS: u32 = 3;

pub struct Daemon {
    /// The name for messages: "server", "agent of host-2".
    name: String,
    program: Program,
    /// The length of its log before the start.
    log_offset: u64,
    stop: oneshot::Sender<()>,
    /// The number of consecutive early exits.
    early_exits: watch::Receiver<u32>,
    supervisor: JoinHandle<bool>,
}

impl Daemon {
    pub fn start(name: String, program: Program) -> Result<Daemon, Failure> {
        let log_offset = program.log_length();
        let mut command = program.command()?;
        let child = command.spawn().or_fail(format!("the {name} cannot be started"))?;
        let (stop, stopped) = oneshot::channel();
        let (early_exits_sender, early_exits) = watch::channel(0);
        let supervisor =
            Supervisor { name: name.clone(), program: program.clone(), command, early_exits_sender };
        let supervisor = tokio::spawn(supervisor.supervise(child, stopped));
        Ok(Daemon { name, program, log_offset, stop, early_exits, supervisor })
    }

    pub fn program(&self) -> &Program {
        &self.program
    }

    pub fn log(&self) -> &Path {
        &self.program.log
    }

    /// Completes when the daemon has exited early too often. The error contains its last log lines.
    pub async fn cannot_start(&mut self) -> Failure {
        if self.early_exits.wait_for(|early_exits| *early_exits >= MAX_EARLY_EXITS).await.is_err() {
            // The daemon was told to stop, so there will be no further exits.
            return std::future::pending().await;
        }
        let failure = Failure::new(format!("the {} exits repeatedly", self.name));
        let failure =
            self.program.last_log_lines(self.log_offset).into_iter().fold(failure, Failure::because);
        failure.help(format!("see the complete log in {}", self.log().display()))
    }

    /// Sends SIGTERM and waits for the exit. Returns whether the daemon exited successfully; `false` also if it was not
    /// running or had not started completely.
    pub async fn stop(self) -> bool {
        // Fails only if the supervisor has ended, and so has the daemon.
        let _ = self.stop.send(());
        self.supervisor.await.unwrap_or(false)
    }
}

struct Supervisor {
    name: String,
    program: Program,
    command: Command,
    early_exits_sender: watch::Sender<u32>,
}

impl Supervisor {
    /// Returns whether the daemon exited successfully after it was told to stop.
    async fn supervise(mut self, mut child: Child, mut stopped: oneshot::Receiver<()>) -> bool {
        loop {
            let started = Instant::now();
            let status = tokio::select! {
                status = child.wait() => status,
                _ = &mut stopped => return terminate(&mut child).await,
            };
            let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            let exited_early = started.elapsed() < STABLE_AFTER;
            self.early_exits_sender
                .send_modify(|early_exits| *early_exits = if exited_early { *early_exits + 1 } else { 0 });
            let (name, log) = (&self.name, self.program.log.display());
            eprint(&format!("the {name} exited ({how}) and will be restarted; see its log in {log}\n"));
            child = match self.start_again(exited_early, &mut stopped).await {
                Some(child) => child,
                None => return false,
            };
        }
    }

    /// Returns `None` if the daemon was told to stop in the meantime.
    async fn start_again(&mut self, pause: bool, stopped: &mut oneshot::Receiver<()>) -> Option<Child> {
        let mut pause = pause;
        loop {
            if pause {
                tokio::select! {
                    () = tokio::time::sleep(RESTART_PAUSE) => {}
                    _ = &mut *stopped => return None,
                }
            }
            match self.command.spawn() {
                Ok(child) => return Some(child),
                Err(error) => eprint(&format!("the {} cannot be restarted: {error}\n", self.name)),
            }
            pause = true;
        }
    }
}

async fn terminate(child: &mut Child) -> bool {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        // Fails only if the process has ended already.
        let _ = kill_process(pid, Signal::TERM);
    }
    child.wait().await.is_ok_and(|status| status.success())
}

/// Runs a program once. Returns whether it was successful.
pub async fn run_once(program: &Program) -> Result<bool, Failure> {
    Ok(program.command()?.status().await.or_fail("cannot run the wharf program")?.success())
}

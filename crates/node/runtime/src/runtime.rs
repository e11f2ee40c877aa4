//! The handle by which callers use the runtime: each operation is a method of [`Runtime`].
//!
//! This file has the operations that need the launcher: starting containers, and processes in them. Operations on
//! existing containers only need the run directory and the kernel, and are in `runtime/container.rs`.

mod container;
mod errors;
mod exec;
mod files;
mod freezing;
mod watches;

pub use container::{Container, Status};
pub use errors::{Error, ForkError, StartError};
pub use exec::{Exec, ExecSignals, ExecStatus};
pub use watches::{ExitWatch, LauncherWatch};

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use rustix::process::{Pid, WaitOptions};

use crate::cgroup::{Groups, Layout};
use crate::frame::{self, Body, ExecPlan, ExecTask, Refusal, Reply, Request};
use crate::id::ContainerId;
use crate::launcher::{self, Context, Launcher};
use crate::plan::{Plan, ProcessPlan};
use crate::request::{ExecRequest, ExecStdio, FileOperation, StartRequest, Trial};
use crate::{apparmor, features, seccomp};

/// The configuration of a runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The directory with one run directory per container, such as `/run/wharf/containers`. Preferably on a tmpfs,
    /// because its contents are obsolete after a reboot.
    pub state_dir: PathBuf,
    /// The parent cgroup of all containers, such as `wharf`: a single name, not a path.
    pub cgroup_parent: String,
}

/// A handle of the runtime. Clones share one launcher; concurrent calls are allowed, and each blocks only its caller.
#[derive(Clone, Debug)]
pub struct Runtime {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    context: Arc<Context>,
    launcher: Mutex<Option<Launcher>>,
    seccomp: seccomp::Cache,
    apparmor_error: Option<io::Error>,
}

/// A container that was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// The pid of the container's first process, in the host's PID namespace.
    pub pid: i32,
    pub keeper_pid: i32,
    pub started_ms: u64,
}

impl Runtime {
    /// Forks the launcher. This must be called before the process has a second thread.
    pub fn fork(config: Config) -> Result<Runtime, ForkError> {
        let threads = fs::read_dir("/proc/self/task").map_err(ForkError::Fork)?.count();
        if threads != 1 {
            return Err(ForkError::Threads(threads));
        }
        if config.cgroup_parent.parse::<ContainerId>().is_err() {
            return Err(ForkError::Parent(config.cgroup_parent));
        }
        fs::create_dir_all(&config.state_dir)
            .map_err(|source| ForkError::StateDir { path: config.state_dir.clone(), source })?;
        features::learn(&config.state_dir).map_err(ForkError::Kernel)?;
        let layout = Layout::detect().map_err(ForkError::Cgroup)?;
        layout
            .prepare(&config.cgroup_parent)
            .map_err(|failure| ForkError::Cgroup(io::Error::other(failure)))?;
        // An earlier caller may have been killed together with its freezer process. Stops and kills try again.
        for id in layout.containers(&config.cgroup_parent).unwrap_or_default() {
            let _still_frozen = Groups::by_name(&layout, &config.cgroup_parent, &id).thaw();
        }
        let context =
            Context::new(config.state_dir, config.cgroup_parent, layout).map_err(ForkError::Fork)?;
        let context = Arc::new(context);
        let apparmor_error = if apparmor::is_in_use() { apparmor::load().err() } else { None };
        let launcher = Mutex::new(Some(launcher::fork(Arc::clone(&context)).map_err(ForkError::Fork)?));
        let inner = Inner { context, launcher, seccomp: seccomp::Cache::default(), apparmor_error };
        Ok(Runtime { inner: Arc::new(inner) })
    }

    /// Returns why the AppArmor profile of containers could not be loaded. Containers run without it.
    pub fn apparmor_error(&self) -> Option<&io::Error> {
        self.inner.apparmor_error.as_ref()
    }

    /// Starts a container. Returns when its program was executed, or the step that failed.
    pub fn start(&self, request: &StartRequest) -> Result<Started, StartError> {
        let plan = Plan::of(request)?;
        let seccomp = match request.spec.linux().as_ref().and_then(|linux| linux.seccomp().as_ref()) {
            Some(profile) => self.inner.seccomp.program(profile).map_err(StartError::Seccomp)?,
            None => Vec::new(),
        };
        let reply = self.send(Request::Start(Box::new(plan)), seccomp, &[])?;
        match frame::receive_reply(reply.as_fd())? {
            Some((Reply::Started { pid, keeper, started_ms }, _)) => {
                Ok(Started { pid, keeper_pid: keeper, started_ms })
            }
            Some((Reply::Failed(refusal), _)) => Err(StartError::refused(refusal, &request.id)),
            Some(_) | None => Err(self.lost()),
        }
    }

    /// Runs an additional process in a running container. Dropping the result kills it.
    pub fn exec(&self, request: &ExecRequest) -> Result<Exec, StartError> {
        self.add_process(request, ExecTask::Program)
    }

    /// Like [`Runtime::exec`], but the process outlives its handle, and its descendants outlive the process.
    pub fn exec_independent(&self, request: &ExecRequest) -> Result<Exec, StartError> {
        self.add_process(request, ExecTask::IndependentProgram)
    }

    /// Like [`Runtime::exec`], but the process performs an operation instead of executing a program. It needs
    /// descriptors as its stdio.
    pub fn operate_on_files(
        &self,
        request: &ExecRequest,
        operation: FileOperation,
    ) -> Result<Exec, StartError> {
        self.add_process(request, ExecTask::Files(operation))
    }

    fn add_process(&self, request: &ExecRequest, task: ExecTask) -> Result<Exec, StartError> {
        let process = ProcessPlan::of_exec(request)?;
        let (terminal, fds): (_, Vec<BorrowedFd<'_>>) = match &request.stdio {
            ExecStdio::Tty(size) => (Some((size.rows, size.columns)), Vec::new()),
            ExecStdio::Fds { stdin, stdout, stderr } => {
                (None, vec![stdin.as_fd(), stdout.as_fd(), stderr.as_fd()])
            }
        };
        let plan = ExecPlan { id: request.id.clone(), process, terminal, task };
        let reply = self.send(Request::Exec(Box::new(plan)), Vec::new(), &fds)?;
        match frame::receive_reply(reply.as_fd())? {
            Some((Reply::ExecStarted { pid, kill_signal }, fds)) => {
                Exec::new(pid, kill_signal, reply, fds).ok_or(StartError::Lost)
            }
            Some((Reply::Failed(refusal), _)) => Err(StartError::refused(refusal, &request.id)),
            Some(_) | None => Err(self.lost()),
        }
    }

    /// Tries a feature that containers with user namespaces need on this host. The error is the reason why it is not
    /// available.
    pub fn attempt(&self, trial: &Trial) -> Result<(), StartError> {
        let reply = self.send(Request::Try(trial.clone()), Vec::new(), &[])?;
        match frame::receive_reply(reply.as_fd())? {
            Some((Reply::Tried, _)) => Ok(()),
            Some((Reply::Failed(Refusal::Failure(failure)), _)) => Err(StartError::Failed(failure)),
            Some(_) | None => Err(self.lost()),
        }
    }

    /// Returns the error for a missing reply: either the fork of the launcher died, or the launcher itself.
    fn lost(&self) -> StartError {
        /// The descriptors of an ending launcher are not all closed at the same moment.
        const LAUNCHER_END_WAIT_MS: u64 = 100;
        match self.watch_launcher().and_then(|watch| watch.wait(LAUNCHER_END_WAIT_MS)) {
            Ok(false) => StartError::Lost,
            Ok(true) | Err(_) => StartError::NoLauncher,
        }
    }

    /// Returns a descriptor that becomes readable when the launcher has ended. Nothing can be started then, so the
    /// owner of this runtime should exit and let its successor take over the containers.
    pub fn watch_launcher(&self) -> io::Result<LauncherWatch> {
        let launcher = self.inner.launcher.lock().map_err(|_| io::Error::other("a caller panicked"))?;
        let launcher = launcher.as_ref().ok_or_else(|| io::Error::other("the launcher was ended"))?;
        Ok(LauncherWatch::of(launcher.socket.try_clone()?))
    }

    fn send(
        &self,
        request: Request,
        seccomp: Vec<u8>,
        fds: &[BorrowedFd<'_>],
    ) -> Result<OwnedFd, StartError> {
        let body = frame::memory_file(&Body { request, seccomp }.encode()?)?;
        let (ours, theirs) = frame::packet_pair()?;
        // The socket is duplicated under the lock and used outside of it, so that callers only wait in the kernel.
        let socket = match self.inner.launcher.lock() {
            Ok(launcher) => launcher.as_ref().map(|launcher| launcher.socket.try_clone()).transpose()?,
            Err(_) => None,
        };
        let socket = socket.ok_or(StartError::NoLauncher)?;
        let all: Vec<BorrowedFd<'_>> =
            [body.as_fd(), theirs.as_fd()].into_iter().chain(fds.iter().copied()).collect();
        frame::send(socket.as_fd(), b"r", &all).map_err(|error| match error.raw_os_error() {
            Some(libc::EPIPE | libc::ECONNRESET | libc::ENOTCONN) => StartError::NoLauncher,
            _ => StartError::Io(error),
        })?;
        Ok(ours)
    }

    /// Whether a process is in the cgroup of a container of this runtime.
    pub fn contains(&self, process: u32) -> io::Result<bool> {
        let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup"))?;
        Ok(groups.contains(&format!("/{}/", self.inner.context.cgroup_parent)))
    }

    /// Moves a helper process that outlives the caller into the cgroup of the keepers. It has to end before
    /// [`Runtime::teardown`].
    pub fn detach_helper(&self, process: Pid) -> io::Result<()> {
        let Context { layout, cgroup_parent, .. } = &*self.inner.context;
        layout.enter_keepers(cgroup_parent, process)
    }

    /// Ends the launcher and removes the empty parent cgroups. Running containers continue; none can be started any
    /// more.
    pub fn teardown(&self) -> Result<(), Error> {
        self.inner.stop_launcher();
        let Context { layout, cgroup_parent, .. } = &*self.inner.context;
        layout
            .remove_parents(cgroup_parent)
            .map_err(|source| Error::Teardown { parent: cgroup_parent.clone(), source })
    }
}

impl Inner {
    fn stop_launcher(&self) {
        let Ok(mut launcher) = self.launcher.lock() else { return };
        if let Some(Launcher { socket, pid }) = launcher.take() {
            // The launcher ends at the end of file. A shutdown is needed because clones of the socket may still be in
            // use.
            let _closed = rustix::net::shutdown(&socket, rustix::net::Shutdown::Both);
            reap(pid);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop_launcher();
    }
}

fn reap(pid: Pid) {
    while let Err(rustix::io::Errno::INTR) = rustix::process::waitpid(Some(pid), WaitOptions::empty()) {}
}

//! Runs an additional process in a running container, in a fork of the launcher.
//!
//! The fork stays outside the container, waits for the process and reports its exit status. The process itself enters
//! the container's namespaces, cgroups, capabilities and seccomp filter. It cannot be traced or inspected until it has
//! executed the program.
//!
//! The process has its own child cgroup, so all its descendants end with it. They are also killed when the caller drops
//! its handle, because nothing else would track them. Neither holds for [`ExecTask::IndependentProgram`].

mod files;
mod process;

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use oci_spec::runtime::LinuxNamespaceType;
use rustix::pipe::PipeFlags;
use rustix::thread::{Gid, Uid};

use crate::cgroup::ChildGroup;
use crate::failure::{At, Failure, Step};
use crate::frame::{self, Body, ExecPlan, ExecTask, Refusal, Reply, Request};
use crate::launcher::Context;
use crate::plan::{Plan, ProcessPlan};
use crate::record::State;
use crate::start::child::unshare;
use crate::start::process::{Entry, become_application, raise_own_limits};
use crate::start::{sync, terminal};
use crate::sys::{self, Cloned};
use process::Added;

/// Runs the process to its end, and reports its start and its end to the caller.
pub(crate) fn run(context: &Context, plan: &ExecPlan, stdio: Vec<OwnedFd>, reply: &OwnedFd) -> ! {
    match launch(context, plan, stdio) {
        Ok(Launched { added, terminal, container }) => {
            let (pid, kill_signal) = (added.child.pid.as_raw_nonzero().get(), added.kill_signal());
            let fds: Vec<_> = [&added.child.pidfd].into_iter().chain(&terminal).map(AsFd::as_fd).collect();
            if frame::send_reply(reply.as_fd(), &Reply::ExecStarted { pid, kill_signal }, &fds).is_err() {
                added.kill();
            }
            drop(terminal);
            let is_independent = matches!(plan.task, ExecTask::IndependentProgram);
            let lifelines = Vec::from_iter((!is_independent).then_some(reply).into_iter().chain(&container));
            let status = added.await_command(&lifelines);
            if !is_independent {
                added.kill();
            }
            let _ignored = frame::send_reply(reply.as_fd(), &Reply::ExecEnded { status }, &[]);
            added.remove();
        }
        Err(refusal) => {
            // The caller may have given up, and needs no reply then.
            let _ignored = frame::send_reply(reply.as_fd(), &Reply::Failed(refusal), &[]);
        }
    }
    sys::exit_now(0)
}

/// A process that was added to the container.
struct Launched {
    added: Added,
    /// The terminal's master, if a terminal was requested.
    terminal: Option<OwnedFd>,
    /// The container's first process, if the kernel does not end the added process with it.
    container: Option<OwnedFd>,
}

fn launch(context: &Context, plan: &ExecPlan, stdio: Vec<OwnedFd>) -> Result<Launched, Refusal> {
    let run_dir = context.state_dir.join(plan.id.as_str());
    let state = State::read(&run_dir).at(Step::RunDirectory, run_dir.display())?;
    let Some(state) = state else { return Err(Refusal::NotRunning) };
    let first = state.first(&context.boot).at(Step::RunDirectory, run_dir.display())?;
    // Without a plan, the container is still being started, and its first process may still have access to the host's
    // files.
    let (Some(target), Some((container, seccomp))) = (first, read_plan(&run_dir)?) else {
        return Err(Refusal::NotRunning);
    };
    let inside = Inside { state, target, container, seccomp };
    let has_left = |failure: &Failure| failure.step == Step::Namespaces && failure.errno == Some(libc::ESRCH);
    inside.launch(context, plan, stdio).map_err(|failure| match has_left(&failure) || inside.is_ending() {
        true => Refusal::NotRunning,
        false => Refusal::Failure(failure),
    })
}

/// The container that the process enters.
struct Inside {
    state: State,
    /// The container's first process.
    target: OwnedFd,
    container: Plan,
    seccomp: Vec<u8>,
}

impl Inside {
    fn launch(&self, context: &Context, plan: &ExecPlan, stdio: Vec<OwnedFd>) -> Result<Launched, Failure> {
        let is_among_host_pids =
            matches!(plan.task, ExecTask::Files(_)) || self.container.namespaces.has_host_pids();
        let container = is_among_host_pids.then(|| self.target.try_clone()).transpose();
        let container = container.at(Step::Namespaces, "descriptor")?;
        // The group of an independent program can outlast this fork, whose pid a later one may get.
        let kind = if matches!(plan.task, ExecTask::IndependentProgram) { "independent" } else { "exec" };
        let (ours, theirs) = frame::packet_pair().at(Step::Namespaces, "socket pair")?;
        // wharf's init and that of the host adopt orphans without harm.
        let needs_reaper = !is_among_host_pids && !self.container.init;
        let pipe = needs_reaper.then(|| rustix::pipe::pipe_with(PipeFlags::CLOEXEC)).transpose();
        let (report, reporting) = pipe.at(Step::Namespaces, "report pipe")?.unzip();
        let entry = reporting.map_or(Entry::Direct, |report| Entry::Reaper { report });
        let group = self.state.groups.add(&format!("{kind}-{}", std::process::id()))?;
        let child =
            self.clone_into(group.as_ref(), context, plan, stdio, entry, theirs).inspect_err(|_| {
                let _left = group.as_ref().map(ChildGroup::remove_if_empty);
            })?;
        let added = Added { child, report, group };
        match sync::await_exec(&ours, &plan.process.argv[0]) {
            Ok(terminal) => Ok(Launched { added, terminal, container }),
            Err(failure) => {
                added.kill();
                added.remove();
                Err(failure)
            }
        }
    }

    fn clone_into(
        &self,
        added: Option<&ChildGroup>,
        context: &Context,
        plan: &ExecPlan,
        stdio: Vec<OwnedFd>,
        entry: Entry,
        channel: OwnedFd,
    ) -> Result<Cloned, Failure> {
        let process = restrict_capabilities(&self.container, &plan.process);
        raise_own_limits(&process.rlimits);
        let mut tasks_files = self.state.groups.tasks_files()?;
        // This group is inside one of the others, so it is entered last.
        tasks_files.extend(added.map(ChildGroup::tasks_file).transpose()?.flatten());
        let group = added.map(ChildGroup::unified_dir).transpose()?.flatten();
        // Joining a PID namespace affects only children. Other namespaces take effect at once, so the child joins them
        // itself.
        if !matches!(plan.task, ExecTask::Files(_)) {
            join(&self.target, libc::CLONE_NEWPID)?;
        }
        let cloned = sys::clone3(0, group.as_ref().map(AsFd::as_fd)).at(Step::Namespaces, "clone")?;
        let Some(child) = cloned else {
            let given = Inherited { tasks_files, stdio, channel };
            let Err(failure) = self.enter(context, plan, &process, &given, entry);
            sync::send_failure(&given.channel, &failure);
            sys::exit_now(1)
        };
        Ok(child)
    }

    /// Whether the container is ending, which makes an exec fail in many ways: the namespaces are gone, no pid is
    /// available, or the process is killed during setup. This becomes visible only when the container's last process
    /// was reaped.
    fn is_ending(&self) -> bool {
        const CONTAINER_END_WAIT_MS: u64 = 100;
        // If this cannot be determined, the failure is reported as it is.
        sys::wait_readable(self.target.as_fd(), CONTAINER_END_WAIT_MS).unwrap_or(false)
    }
}

fn read_plan(run_dir: &Path) -> Result<Option<(Plan, Vec<u8>)>, Failure> {
    let path = run_dir.join("plan");
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.at(Step::RunDirectory, path.display())?,
    };
    let body = Body::<Request>::decode(&bytes).at(Step::RunDirectory, path.display())?;
    match body.request {
        Request::Start(plan) => Ok(Some((*plan, body.seccomp))),
        Request::Exec(_) | Request::Try(_) | Request::Release(_) | Request::Freeze(_) => {
            Err(Failure::new(Step::RunDirectory, path.display(), "is not a start request"))
        }
    }
}

/// Limits the requested capabilities to those of the container. The bounding set defines the capabilities of the
/// container's root, even if the application runs as another user.
fn restrict_capabilities(container: &Plan, asked: &ProcessPlan) -> ProcessPlan {
    let own = &container.process;
    let bounding = asked.bounding & own.bounding;
    let held = if asked.uid == 0 { own.bounding } else { own.permitted };
    ProcessPlan {
        bounding,
        permitted: asked.permitted & held,
        effective: asked.effective & asked.permitted & held,
        rlimits: if asked.rlimits.is_empty() { own.rlimits.clone() } else { asked.rlimits.clone() },
        no_new_privileges: asked.no_new_privileges || own.no_new_privileges,
        ..asked.clone()
    }
}

fn join(target: &OwnedFd, flags: i32) -> Result<(), Failure> {
    // SAFETY: changes only this process, which has a single thread.
    sys::check(libc::c_long::from(unsafe { libc::setns(target.as_raw_fd(), flags) }))
        .map(drop)
        .at(Step::Namespaces, "of the container")
}

/// The descriptors that the process inherits from the fork that waits for it.
struct Inherited {
    tasks_files: Vec<OwnedFd>,
    stdio: Vec<OwnedFd>,
    channel: OwnedFd,
}

impl Inside {
    /// In the new process: enters the container and executes the program.
    fn enter(
        &self,
        context: &Context,
        plan: &ExecPlan,
        process: &ProcessPlan,
        given: &Inherited,
        entry: Entry,
    ) -> Result<Infallible, Failure> {
        sys::prctl(libc::PR_SET_DUMPABLE, 0).at(Step::Namespaces, "dumpable")?;
        sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64)
            .at(Step::Namespaces, "parent death signal")?;
        let score = process.oom_score_adj.or(self.container.process.oom_score_adj).unwrap_or(0);
        if score != context.oom_score_adj {
            let subject = format_args!("oom_score_adj {score}");
            fs::write("/proc/self/oom_score_adj", score.to_string()).at(Step::Limits, subject)?;
        }
        for tasks in &given.tasks_files {
            let tasks = tasks.try_clone().at(Step::Cgroup, "descriptor")?;
            File::from(tasks).write_all(b"0").at(Step::Cgroup, "enter a v1 group")?;
        }
        rustix::process::setsid().at(Step::Namespaces, "session")?;
        let own_user = self.container.namespaces.makes(LinuxNamespaceType::User);
        let shared = libc::CLONE_NEWNS | libc::CLONE_NEWNET | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS;
        join(&self.target, shared | if own_user { libc::CLONE_NEWUSER } else { 0 })?;
        if self.container.namespaces.new_cgroup {
            // In a new cgroup namespace, its path is the same as the container's: programs look for their limits there.
            unshare(LinuxNamespaceType::Cgroup as u64)?;
        }
        rustix::thread::set_thread_groups(&[]).at(Step::User, "groups")?;
        rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT).at(Step::User, "root")?;
        rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).at(Step::User, "root")?;
        if let ExecTask::Files(operation) = &plan.task {
            let process = files::choose_user(process, &self.container.process);
            return files::perform(operation, &process, plain_stdio(&given.stdio)?, &given.channel);
        }
        let stdio = match plan.terminal {
            Some((rows, columns)) => terminal::open(&given.channel, rows, columns, process, &entry)?,
            None => plain_stdio(&given.stdio)?,
        };
        become_application(process, &self.seccomp, stdio, entry, &given.channel)
    }
}

fn plain_stdio(given: &[OwnedFd]) -> Result<[OwnedFd; 3], Failure> {
    let duplicate = |index: usize| match given.get(index) {
        Some(fd) => fd.try_clone().at(Step::Exec, "stdio"),
        None => Err(Failure::new(Step::Exec, "stdio", "three descriptors are needed")),
    };
    Ok([duplicate(0)?, duplicate(1)?, duplicate(2)?])
}

//! The last step of a start: the fork of the launcher executes the keeper, which keeps its pid and its child.

use std::ffi::CString;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::fs::{Mode, OFlags};

use super::{Pipes, Start, terminal::prepare_for_log};
use crate::cgroup::{Version, open_dir};
use crate::failure::{At, Failure, Step};
use crate::launcher::Context;
use crate::sys;

/// The keeper's arguments and the descriptors that they refer to.
pub(super) struct Handover {
    argv: Vec<CString>,
    fds: Vec<OwnedFd>,
    null: OwnedFd,
}

impl Handover {
    /// Creates the arguments, in the order of `keeper/keep.rs`.
    pub(super) fn new(
        start: &mut Start<'_>,
        pipes: Pipes,
        terminal: Option<OwnedFd>,
        log_dir: &OwnedFd,
        started_ms: u64,
    ) -> Result<Handover, Failure> {
        let plan = start.plan;
        let child = start
            .child
            .as_ref()
            .ok_or_else(|| Failure::new(Step::Keeper, "first process", "there is none"))?;
        let nfs = std::mem::take(&mut start.nfs);
        let highest = nfs.iter().map(AsRawFd::as_raw_fd).max();
        let mut fds = Vec::new();
        let mut give = |fd: OwnedFd| {
            let number = fd.as_raw_fd().to_string();
            fds.push(fd);
            number
        };
        let duplicate = |fd: &OwnedFd| rustix::io::fcntl_dupfd_cloexec(fd, 3).at(Step::Keeper, "descriptor");
        let memory = start.groups.memory();
        let memory_dir =
            memory.map(|(path, _)| open_dir(path).at(Step::Keeper, path.display())).transpose()?;
        let run_dir = open_dir(&start.run_dir).at(Step::Keeper, start.run_dir.display())?;
        let name = plan.log.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let deadline = plan.deadline.as_ref().map(|crate::Deadline { file: path, .. }| {
            rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
                .at(Step::Keeper, path.display())
        });
        let deadline = deadline.transpose()?;
        let group = start.groups.main().filter(|_| plan.namespaces.has_host_pids());
        let group = group.map(|path| open_dir(path).at(Step::Keeper, path.display())).transpose()?;
        let version = if matches!(memory, Some((_, Version::V2))) { "v2" } else { "v1" };
        let slave = terminal.as_ref().map(|master| prepare_for_log(master, &plan.process)).transpose()?;
        let texts = [
            "wharf-keeper".to_owned(),
            plan.id.to_string(),
            child.pid.as_raw_nonzero().to_string(),
            give(duplicate(&child.pidfd)?),
            give(terminal.unwrap_or(pipes.stdout.0)),
            if slave.is_some() { "-".to_owned() } else { give(pipes.stderr.0) },
            pipes.report.map_or("-".to_owned(), |(read, _)| give(read)),
            give(run_dir),
            give(duplicate(log_dir)?),
            name,
            plan.log.max_bytes.to_string(),
            plan.log.max_files.to_string(),
            started_ms.to_string(),
            memory_dir.map_or("-".to_owned(), &mut give),
            version.to_owned(),
            deadline.map_or("-".to_owned(), &mut give),
            highest.map_or("-".to_owned(), |number| number.to_string()),
            if plan.log.is_exact { "exact" } else { "-" }.to_owned(),
            group.map_or("-".to_owned(), &mut give),
            plan.deadline.as_ref().map_or(0, |deadline| deadline.delay_ms).to_string(),
        ];
        let argv: Result<Vec<CString>, _> = texts.into_iter().map(CString::new).collect();
        let argv = argv.map_err(|_| Failure::new(Step::Keeper, "arguments", "contain a null byte"))?;
        fds.extend(nfs.into_iter().chain(slave));
        let null = rustix::fs::open("/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())
            .at(Step::Keeper, "/dev/null")?;
        for fd in &fds {
            rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty()).at(Step::Keeper, "descriptor")?;
        }
        Ok(Handover { argv, fds, null })
    }

    /// Executes the keeper. If that fails, the container is killed, because nothing would read its output.
    pub(super) fn become_keeper(self, context: &Context) -> ! {
        let Handover { argv, fds, null } = self;
        // Closes the agent's terminal or journal pipe, which must not stay open as long as the container runs.
        let quiet = rustix::stdio::dup2_stdin(&null)
            .and_then(|()| rustix::stdio::dup2_stdout(&null))
            .and_then(|()| rustix::stdio::dup2_stderr(&null));
        if quiet.is_ok() {
            sys::execute(context.program.as_fd(), &argv, &[]);
        }
        if let Some(pidfd) = fds.first() {
            let _dead = rustix::process::pidfd_send_signal(pidfd, rustix::process::Signal::KILL);
        }
        sys::exit_now(1)
    }
}

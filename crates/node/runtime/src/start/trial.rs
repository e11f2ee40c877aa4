//! Tries whether containers can use files on a given filesystem.
//!
//! Support for id-mapped mounts was added to one filesystem after another, so neither the kernel version nor the
//! filesystem's name determines it.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Pid, Signal, WaitOptions};

use super::prepare::detached;
use super::rootfs;
use crate::failure::{At, Failure, Step};
use crate::features::{Scratch, features};
use crate::frame::{self, Reply};
use crate::sys::{self, MountAttr};
use crate::{Rootfs, Trial, nfs};

/// The host's id of root in the user namespace; any number except zero works.
const OWNER: u32 = 100_000;

/// Runs the trial in the launcher's fork, sends the result, and ends.
pub(crate) fn run(trial: &Trial, reply: &OwnedFd) -> ! {
    let outcome = match attempt(trial) {
        Ok(()) => Reply::Tried,
        Err(failure) => Reply::Failed(failure.into()),
    };
    // The caller may have given up, and needs no reply then.
    let _ignored = frame::send_reply(reply.as_fd(), &outcome, &[]);
    sys::exit_now(0)
}

pub(crate) fn attempt(trial: &Trial) -> Result<(), Failure> {
    match trial {
        Trial::Layers { dir } => with_userns(|userns| layers(dir, userns)),
        Trial::Bind { source, recursive } => with_userns(|userns| {
            detached(source, *recursive, MountAttr::default(), Some(userns))
                .map(drop)
                .at(Step::Mount, format_args!("{} with mapped owners", source.display()))
        }),
        Trial::Nfs(source) => nfs::try_mount(source),
    }
}

fn with_userns(act: impl FnOnce(&OwnedFd) -> Result<(), Failure>) -> Result<(), Failure> {
    // The kernel reports this setting with ENOSPC, like a limit that is only reached at present.
    const LIMIT: &str = "/proc/sys/user/max_user_namespaces";
    if fs::read_to_string(LIMIT).is_ok_and(|limit| limit.trim() == "0") {
        return Err(Failure::unsupported(Step::Namespaces, "user namespace", format_args!("{LIMIT} is 0")));
    }
    let idle = IdleProcess::new(libc::CLONE_NEWUSER as u64).at(Step::Namespaces, "user namespace")?;
    act(&idle.mapped_userns().at(Step::Namespaces, "user namespace")?)
}

/// Mounts layers like a start, and creates a directory as the container's root.
fn layers(dir: &Path, userns: &OwnedFd) -> Result<(), Failure> {
    let subject = format_args!("layers with mapped owners in {}", dir.display());
    if !features().mapped_layers {
        return Err(Failure::unsupported(Step::Rootfs, subject, "switched off"));
    }
    let scratch = Scratch::new(dir).at(Step::Rootfs, subject)?;
    let [lower, upper, work] = ["lower", "upper", "work"].map(|name| scratch.path(name));
    for path in [&lower, &upper, &work] {
        fs::create_dir(path).at(Step::Rootfs, path.display())?;
    }
    let rootfs = Rootfs::Overlay { lowers: vec![lower], upper: upper.clone(), work, is_kept: false };
    let (root, _) = rootfs::mount(&rootfs, Some(userns), (OWNER, OWNER))?;
    rootfs::with_fs_ids((OWNER, OWNER), || {
        rustix::fs::mkdirat(&root, "made", Mode::from_raw_mode(0o755)).at(Step::Rootfs, subject)
    })?;
    let made = rustix::fs::stat(upper.join("made")).at(Step::Rootfs, subject)?;
    if made.st_uid != 0 {
        return Err(Failure::unsupported(Step::Rootfs, subject, "owners are not mapped back"));
    }
    Ok(())
}

/// A process in new namespaces that waits until it is killed.
pub(crate) struct IdleProcess {
    pid: Pid,
}

impl IdleProcess {
    pub(crate) fn new(namespaces: u64) -> io::Result<IdleProcess> {
        match sys::clone3(namespaces, None)? {
            Some(cloned) => Ok(IdleProcess { pid: cloned.pid }),
            // Only system calls are allowed here: the caller may have other threads that held locks at the fork.
            None => loop {
                // SAFETY: pause has no arguments and touches no memory.
                unsafe { libc::pause() };
            },
        }
    }

    /// Returns its user namespace, in which root is `OWNER`.
    pub(crate) fn mapped_userns(&self) -> io::Result<OwnedFd> {
        let pid = self.pid.as_raw_nonzero();
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("/proc/{pid}/{map}"), format!("0 {OWNER} 65536\n"))?;
        }
        Ok(fs::File::open(format!("/proc/{pid}/ns/user"))?.into())
    }
}

impl Drop for IdleProcess {
    fn drop(&mut self) {
        // The process still exists, because nothing else reaps it.
        let _killed = rustix::process::kill_process(self.pid, Signal::KILL);
        let _reaped = rustix::process::waitpid(Some(self.pid), WaitOptions::empty());
    }
}

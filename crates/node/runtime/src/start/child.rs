//! The container's first process, from the clone to the exec.
//!
//! It has its own namespaces, but the host's `/proc`, `/sys` and `/dev` until it pivots. It gets all other objects of the
//! host as descriptors, and accesses the image only through `mounts.rs`. It executes the sealed keeper program instead of the
//! image's file directly, so that `/proc/self/exe` never leads back to the agent's executable.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use oci_spec::runtime::LinuxNamespaceType;
use rustix::fs::Mode;
use rustix::mount::{MountPropagationFlags, MoveMountFlags, UnmountFlags};
use rustix::thread::{Gid, Uid};

use super::process::{self, Entry};
use super::{Pipes, attributes, child_setup, filesystems, hooks, masks, mounts, sync, sysctls, terminal};
use crate::cgroup::Groups;
use crate::failure::{At, Failure, Step};
use crate::launcher::Context;
use crate::plan::Plan;
use crate::sys;

/// The data that the child inherits from its parent.
pub(super) struct Inherited {
    pub(super) sync: OwnedFd,
    pub(super) groups: Groups,
    /// The `tasks` files of its v1 groups.
    pub(super) tasks_files: Vec<OwnedFd>,
    pub(super) pipes: Pipes,
}

/// Namespaces that the child creates itself. A network namespace takes long, and the parent can do other work in the
/// meantime.
pub(super) const CREATED_BY_CHILD: u64 = LinuxNamespaceType::Network as u64;

/// Executes the application, or reports the failure to the parent and ends.
pub(super) fn run(context: &Context, plan: &Plan, seccomp: &[u8], given: Inherited) -> ! {
    let sync = given.sync.as_fd().try_clone_to_owned();
    let Err(failure) = set_up(context, plan, seccomp, given);
    if let Ok(sync) = sync {
        sync::send_failure(&sync, &failure);
    }
    sys::exit_now(1)
}

fn set_up(context: &Context, plan: &Plan, seccomp: &[u8], given: Inherited) -> Result<Infallible, Failure> {
    let Inherited { sync, groups, tasks_files, pipes } = given;
    // Processes of the container must not inspect this process while it still has the agent's memory.
    sys::prctl(libc::PR_SET_DUMPABLE, 0).at(Step::Namespaces, "dumpable")?;
    sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64).at(Step::Namespaces, "parent death signal")?;
    rustix::process::setsid().at(Step::Namespaces, "session")?;
    rustix::process::umask(Mode::empty());
    enter_groups(plan, tasks_files)?;
    let prepared = if plan.namespaces.makes(LinuxNamespaceType::User) {
        // The user namespace must be complete before it can own the objects created in it.
        let prepared = child_setup::receive(plan, &sync)?;
        unshare(plan.namespaces.new & CREATED_BY_CHILD)?;
        prepared
    } else {
        unshare(plan.namespaces.new & CREATED_BY_CHILD)?;
        child_setup::receive(plan, &sync)?
    };
    // Before Linux 6.9, only the host's root can set the parameters of an IPC namespace; since then, only its own root.
    let has_sysctls = sysctls::set_own(plan).is_ok();
    become_root()?;
    if !has_sysctls {
        sysctls::set_own(plan)?;
    }

    let root = prepared.root;
    let bundle = context.state_dir.join(plan.id.as_str());
    let mount_point = plan.hooks.as_ref().map(|hooks| hooks::write_bundle(hooks, &bundle)).transpose()?;
    attach_root(&root, mount_point.as_deref().unwrap_or(Path::new("/")))?;
    mounts::attach_all(&root, plan, &groups.visible(&context.layout), prepared.mounts)?;
    let stdin = if plan.open_input { filesystems::endless_stdin()? } else { filesystems::open_stdin(&root)? };
    if let Some(hooks) = &plan.hooks {
        hooks::run_all(hooks, &plan.id, &bundle)?;
    }
    masks::make_read_only(&root, &plan.read_only)?;
    masks::mask(&root, &plan.masked)?;
    process::make_working_directory(root.as_fd(), &plan.process.cwd)?;
    if plan.read_only_root {
        let attr = sys::MountAttr { set: libc::MOUNT_ATTR_RDONLY, ..sys::MountAttr::default() };
        attributes::change(&root, false, attr).at(Step::ReadOnly, "/")?;
    }
    set_names(plan)?;
    if plan.namespaces.makes(LinuxNamespaceType::Network) {
        raise_loopback()?;
    }
    pivot(&root)?;

    let entry = match pipes.report {
        Some((_, report)) => Entry::Init { report },
        None => Entry::Direct,
    };
    let mut stdio = match plan.terminal {
        true => terminal::open(&sync, terminal::LOG_ROWS, terminal::LOG_COLUMNS, &plan.process, &entry)?,
        false => [stdin, pipes.stdout.1, pipes.stderr.1],
    };
    if plan.init && plan.process.argv[0] == crate::IDLE_PROGRAM {
        [stdio[1], stdio[2]] = [filesystems::idle_output()?, filesystems::idle_output()?];
    }
    process::become_application(&plan.process, seccomp, stdio, entry, &sync)
}

/// Enters the v1 groups, then makes them the root of a cgroup namespace.
fn enter_groups(plan: &Plan, tasks_files: Vec<OwnedFd>) -> Result<(), Failure> {
    for tasks in tasks_files {
        File::from(tasks).write_all(b"0").at(Step::Cgroup, "enter a v1 group")?;
    }
    if plan.namespaces.new_cgroup {
        unshare(LinuxNamespaceType::Cgroup as u64)?;
    }
    Ok(())
}

pub(crate) fn unshare(flags: u64) -> Result<(), Failure> {
    if flags != 0 {
        // SAFETY: changes only this process, which has a single thread.
        sys::check(libc::c_long::from(unsafe { libc::unshare(flags as i32) }))
            .at(Step::Namespaces, format_args!("unshare with flags {flags:#x}"))?;
    }
    Ok(())
}

/// Becomes root of the user namespace, if there is one, and drops all groups of the agent.
fn become_root() -> Result<(), Failure> {
    rustix::thread::set_thread_groups(&[]).at(Step::User, "groups")?;
    rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT).at(Step::User, "root")?;
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).at(Step::User, "root")
}

/// Mounts the root, usually over `/`. This process still sees the host beneath it, because its own root directory does
/// not change.
pub(super) fn attach_root(root: &OwnedFd, mount_point: &Path) -> Result<(), Failure> {
    let slave = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", slave).at(Step::Rootfs, "propagation of the host's mounts")?;
    let from = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    rustix::mount::move_mount(root, "", rustix::fs::CWD, mount_point, from).at(Step::Rootfs, "attach")?;
    attributes::complete(root, false, sys::MountAttr::default()).at(Step::Rootfs, "make private")
}

fn set_names(plan: &Plan) -> Result<(), Failure> {
    if let Some(name) = &plan.hostname {
        rustix::system::sethostname(name.as_bytes()).at(Step::Hostname, name)?;
    }
    if let Some(name) = &plan.domainname {
        rustix::system::setdomainname(name.as_bytes()).at(Step::Hostname, name)?;
    }
    Ok(())
}

/// Brings the loopback interface up, which is down in a new network namespace.
fn raise_loopback() -> Result<(), Failure> {
    use std::os::fd::AsRawFd;
    let kind = rustix::net::SocketType::DGRAM;
    let flags = rustix::net::SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(rustix::net::AddressFamily::INET, kind, flags, None)
        .at(Step::Namespaces, "lo")?;
    // SAFETY: an all-zero ifreq is valid, and the two requests read and write only its name and flags.
    unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[0] = b'l' as libc::c_char;
        request.ifr_name[1] = b'o' as libc::c_char;
        request.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as libc::c_short;
        sys::check(libc::c_long::from(libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw mut request)))
            .at(Step::Namespaces, "lo")?;
    }
    Ok(())
}

/// Makes the container's root the new `/`, and detaches the host's files.
pub(super) fn pivot(root: &OwnedFd) -> Result<(), Failure> {
    rustix::process::fchdir(root).at(Step::Rootfs, "change directory")?;
    rustix::process::pivot_root(".", ".").at(Step::Rootfs, "pivot")?;
    // The host's root is now mounted on top of the new one. It was marked as a slave, so detaching it does not affect
    // the host.
    rustix::mount::unmount(".", UnmountFlags::DETACH).at(Step::Rootfs, "detach the host")?;
    rustix::process::chdir("/").at(Step::Rootfs, "change directory")
}

//! Creates the mount of a directory on an NFS server.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::fs::{Gid, Mode, Uid};
use rustix::io::Errno;
use rustix::process::{Signal, WaitOptions};

use super::NfsSource;
use super::server::{self, Connection};
use crate::failure::{At, Failure, Step};
use crate::frame::{self, Refusal, Reply};
use crate::start::{filesystems, rootfs::with_fs_ids};
use crate::sys;

/// The time limit for finding the server and mounting. A server on the same network needs some milliseconds.
const LIMIT: Duration = Duration::from_secs(10);

/// The permissions of a new directory, which are those of a new volume.
const MODE: u32 = 0o755;

/// Checks that the directory can be mounted. Creates it if necessary.
pub(crate) fn try_mount(source: &NfsSource) -> Result<(), Failure> {
    // The caller ends soon. The kernel then unmounts, which takes long if the server has just failed.
    mount(source, 0).map(std::mem::forget)
}

/// Returns a detached mount of the directory.
///
/// A process of its own creates it, because only the end of a process cancels requests to a server.
pub(crate) fn mount(source: &NfsSource, attributes: u64) -> Result<OwnedFd, Failure> {
    let failed = |reason: &str| Failure::new(Step::Nfs, source, reason);
    let (ours, theirs) = frame::packet_pair().at(Step::Nfs, source)?;
    let Some(helper) = sys::fork().at(Step::Nfs, source)? else {
        drop(ours);
        // The reader may have ended.
        let _ignored = sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64).and_then(|()| {
            match mount_or_create(source, attributes) {
                Ok(mount) => frame::send_reply(theirs.as_fd(), &Reply::Tried, &[mount.as_fd()]),
                Err(failure) => frame::send_reply(theirs.as_fd(), &Reply::Failed(failure.into()), &[]),
            }
        });
        sys::exit_now(0)
    };
    drop(theirs);
    let deadline = Instant::now() + LIMIT;
    while !sys::wait_readable(ours.as_fd(), 100).at(Step::Nfs, source)? {
        if Instant::now() > deadline {
            // The helper is not reaped, because it may be blocked in the kernel. This process ends after the failure.
            let _ended = rustix::process::kill_process(helper, Signal::KILL);
            return Err(failed("takes too long; check the server, and the name servers of this node"));
        }
    }
    let reply = frame::receive_reply(ours.as_fd()).at(Step::Nfs, source)?;
    let _reaped = rustix::process::waitpid(Some(helper), WaitOptions::empty());
    match reply {
        Some((Reply::Tried, mut mounts)) => mounts.pop().ok_or_else(|| failed("the mount is missing")),
        Some((Reply::Failed(Refusal::Failure(failure)), _)) => Err(failure),
        Some(_) | None => Err(failed("the process that mounts it has died")),
    }
}

fn mount_or_create(source: &NfsSource, attributes: u64) -> Result<OwnedFd, Failure> {
    let server = server::find(&source.server);
    let server = server.map_err(|reason| {
        Failure::new(Step::Nfs, source, format_args!("{reason}; the replica starts once the server answers"))
    })?;
    let mounted = match (mount_path(server, &source.path, attributes), source.create) {
        (Err(error), Some(owner)) if error.raw_os_error() == Some(libc::ENOENT) => {
            create(server, source, owner)?;
            mount_path(server, &source.path, attributes)
        }
        (other, _) => other,
    };
    mounted.map_err(|error| explain(source, &error))
}

/// Mounts a path with the newest version that the server has.
fn mount_path(Connection { server, client }: Connection, path: &str, attributes: u64) -> io::Result<OwnedFd> {
    let source = NfsSource { server: server.to_string(), path: path.to_owned(), create: None };
    let mut refused = Errno::PROTONOSUPPORT.into();
    for version in ["4.2", "4.1", "4.0"] {
        let parameters = [
            ("source", Some(source.to_string())),
            ("addr", Some(server.to_string())),
            ("clientaddr", Some(client.to_string())),
            ("vers", Some(version.to_owned())),
            // The requests of one container can then be cancelled without affecting others; see `release.rs`.
            ("nosharecache", None),
        ]
        .map(|(name, value)| (name.to_owned(), value));
        match filesystems::make("nfs4", &parameters, attributes) {
            // A kernel without one of the versions may report either error. Source: mount.nfs, which tries them in this
            // way.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EPROTONOSUPPORT | libc::EINVAL)) => {
                refused = error;
            }
            other => return other,
        }
    }
    Err(refused)
}

/// Creates the last directory of the path.
///
/// Servers usually treat root as `nobody`, so the owner creates it. If that is denied, root tries it.
fn create(server: Connection, source: &NfsSource, owner: (u32, u32)) -> Result<(), Failure> {
    let path = source.path.trim_end_matches('/');
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    let parent = if parent.is_empty() { "/" } else { parent };
    let parent = mount_path(server, parent, 0).map_err(|error| {
        explain(&NfsSource { path: parent.to_owned(), create: None, ..source.clone() }, &error)
    })?;
    let make = || rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(MODE));
    let (uid, gid) = owner;
    let outcome = match with_fs_ids(owner, || Ok(make()))? {
        Err(Errno::ACCESS | Errno::PERM) => make().and_then(|()| {
            let (uid, gid) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
            let flags = rustix::fs::AtFlags::SYMLINK_NOFOLLOW;
            rustix::fs::chownat(&parent, name, uid, gid, flags).inspect_err(|_| {
                // Otherwise, the next attempt would find a directory with the wrong owner.
                let _removed = rustix::fs::unlinkat(&parent, name, rustix::fs::AtFlags::REMOVEDIR);
            })
        }),
        other => other,
    };
    match outcome {
        // Another replica has created the directory meanwhile.
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(error) => {
            let error = io::Error::from(error);
            Err(Failure::new(
                Step::Nfs,
                source,
                format_args!("user {uid} cannot create the directory: {error}; create it on the server"),
            ))
        }
    }
}

fn explain(source: &NfsSource, error: &io::Error) -> Failure {
    let reason = match error.raw_os_error() {
        Some(libc::ENODEV) => "the kernel of this node has no NFS; install one with the module nfsv4",
        Some(libc::ENOENT) => {
            "the server exports no such directory; create and export it, or correct the path"
        }
        Some(libc::EACCES | libc::EPERM) => {
            "the server refuses this node; export the directory to its address"
        }
        Some(libc::EPROTONOSUPPORT) => "the server has no NFS version 4; enable it there",
        _ => return Failure::of(Step::Nfs, source, error),
    };
    Failure { errno: error.raw_os_error(), ..Failure::new(Step::Nfs, source, reason) }
}

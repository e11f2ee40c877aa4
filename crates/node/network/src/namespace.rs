//! Network namespaces, each created by a short-lived thread.
//!
//! The caller's thread never changes its namespace. The new namespace is kept alive by a descriptor, and is configured
//! from outside through a netlink socket that was opened inside it. A namespace that is not yet pinned to the file
//! system ends with the process, so a crash leaves nothing behind.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    path::Path,
    thread,
};

use rustix::{
    fs::statfs,
    io::Errno,
    mount::{UnmountFlags, mount_bind, unmount},
    thread::{UnshareFlags, unshare_unsafe},
};

use crate::netlink::{self, Protocol, Socket};

/// An error in creating or pinning a namespace.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    #[error("could not start a thread that makes a network namespace")]
    Thread(#[source] io::Error),
    #[error("could not make a network namespace: this takes root and a kernel with CONFIG_NET_NS")]
    Unshare(#[source] io::Error),
    #[error("could not open the new network namespace under /proc: is /proc mounted?")]
    Open(#[source] io::Error),
    #[error("could not open a netlink socket in the new network namespace")]
    Socket(#[source] netlink::Error),
    #[error("could not pin the namespace to {path}: {advice}", path = .path.display())]
    Pin { path: std::path::PathBuf, advice: &'static str, source: io::Error },
}

/// Kernel settings that let unprivileged programs use ports below 1024 and ping. This affects nobody else, because each
/// sandbox has its own network namespace.
const SANDBOX_SYSCTLS: [(&str, &[&str]); 2] = [
    ("/proc/sys/net/ipv4/ip_unprivileged_port_start", &["0"]),
    // The first range includes the groups of user namespaces. Kernels before 6.4 may accept only the second.
    ("/proc/sys/net/ipv4/ping_group_range", &["0 4294967294", "0 2147483647"]),
];

/// A network namespace that exists as long as this value, its pin, or a process in it.
pub(crate) struct Namespace {
    fd: OwnedFd,
    pub(crate) inside: Socket,
}

impl Namespace {
    pub(crate) fn create() -> Result<Namespace, NamespaceError> {
        in_new_namespace("wharf-netns", || {
            for (path, values) in SANDBOX_SYSCTLS {
                // Only programs that need such a setting fail without it, and they report it themselves.
                if !values.iter().any(|value| std::fs::write(path, value).is_ok()) {
                    tracing::debug!(path, "a sandbox runs without this kernel setting");
                }
            }
            let fd = File::open("/proc/thread-self/ns/net").map_err(NamespaceError::Open)?.into();
            let inside = Socket::open(Protocol::Route).map_err(NamespaceError::Socket)?;
            Ok(Namespace { fd, inside })
        })?
    }

    /// Binds the namespace to `path`, so that it outlives this process.
    pub(crate) fn pin(&self, path: &Path) -> Result<(), NamespaceError> {
        pin(&self.fd, path)
    }

    /// Returns the descriptor that keeps the namespace alive, and closes the netlink socket.
    pub(crate) fn into_fd(self) -> OwnedFd {
        self.fd
    }
}

/// Creates the file `path` and binds the namespace to it, so that it outlives this process.
pub(crate) fn pin(namespace: &OwnedFd, path: &Path) -> Result<(), NamespaceError> {
    let failed = |advice| move |source| NamespaceError::Pin { path: path.to_path_buf(), advice, source };
    File::create(path).map_err(failed("the directory must exist and be writable"))?;
    let source = format!("/proc/self/fd/{}", namespace.as_raw_fd());
    mount_bind(source, path)
        .map_err(io::Error::from)
        .map_err(failed("this takes root in the host's mount namespace"))
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Runs `work` in a new network namespace, in a separate thread.
pub(crate) fn in_new_namespace<T: Send>(
    name: &str,
    work: impl FnOnce() -> T + Send,
) -> Result<T, NamespaceError> {
    thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name(format!("{name}-scoped"))
            .stack_size(128 << 10)
            .spawn_scoped(scope, || {
                // SAFETY: only this thread's network namespace changes; descriptors stay shared.
                unsafe { unshare_unsafe(UnshareFlags::NEWNET) }
                    .map_err(|errno| NamespaceError::Unshare(errno.into()))?;
                Ok(work())
            })
            .map_err(NamespaceError::Thread)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Whether a namespace is bound to `path`.
pub(crate) fn is_pinned(path: &Path) -> bool {
    statfs(path).is_ok_and(|found| found.f_type == libc::NSFS_MAGIC)
}

/// Removes the pin; succeeds if there is none. The namespace ends with its last process.
pub(crate) fn unpin(path: &Path) -> io::Result<()> {
    match unmount(path, UnmountFlags::DETACH) {
        // EINVAL: nothing is mounted on the file.
        Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

//! The mount namespace from which those of containers are cloned.
//!
//! A clone copies every mount, and the pivot removes them again. The host has one for the network of each replica, so
//! cloning its namespace would make each start slower than the one before. The template has only the file systems of
//! the kernel, which are all that the child needs of the host. Containers with hooks do not use it.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use oci_spec::runtime::LinuxNamespaceType;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

use super::{child, enter, filesystems, mounts, open_namespace};
use crate::cgroup::Layout;
use crate::failure::{At, Failure, Step};

/// The directories of the host that the template has, with the mounts below them.
const TREES: [&str; 3] = ["/proc", "/sys", "/dev"];

#[derive(Debug)]
pub(crate) struct Template(OwnedFd);

impl Template {
    /// Creates the template, or returns `None` if this host does not allow one. The process must have a single thread.
    /// After an error, it may be in another mount namespace, and must end.
    pub(crate) fn create(layout: &Layout) -> Result<Option<Template>, Failure> {
        if !layout.v1.values().all(|mount| mount.starts_with("/sys")) {
            return Ok(None);
        }
        // The way back needs CAP_SYS_CHROOT and access to the working directory, so it is tried first.
        let Ok(origin) = Origin::here().and_then(|origin| origin.restore().map(|()| origin)) else {
            return Ok(None);
        };
        if child::unshare(LinuxNamespaceType::Mount as u64).is_err() {
            return Ok(None);
        }
        let made = keep_only_trees().and_then(|()| own_namespace());
        origin.restore()?;
        // Starts also work without the template.
        Ok(made.ok().map(Template))
    }

    /// Moves this process into the template, and returns the way back. After `None`, it has not moved.
    pub(super) fn enter(self) -> Option<Origin> {
        let origin = Origin::here().ok()?;
        enter(&self.0, LinuxNamespaceType::Mount as u64).ok().map(|()| origin)
    }
}

fn keep_only_trees() -> Result<(), Failure> {
    let root = filesystems::make("tmpfs", &[], 0).at(Step::Rootfs, "tmpfs")?;
    child::attach_root(&root, Path::new("/"))?;
    for path in TREES {
        let copy = || {
            let tree = filesystems::copy_of(&open_path(path)?, true)?;
            filesystems::attach(&tree, &mounts::directory(root.as_fd(), path)?)
        };
        copy().at(Step::Mount, path)?;
    }
    child::pivot(&root)?;
    // Programs have their own mounts there, which the template must not keep alive.
    loop {
        match rustix::mount::unmount("/dev/shm", UnmountFlags::DETACH) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error).at(Step::Mount, "/dev/shm"),
        }
    }
}

/// The mount namespace of a process, and the two directories that entering a namespace resets.
pub(super) struct Origin {
    namespace: OwnedFd,
    root: OwnedFd,
    working_directory: OwnedFd,
}

impl Origin {
    fn here() -> Result<Origin, Failure> {
        let open = |path| open_path(path).at(Step::Namespaces, path);
        Ok(Origin { namespace: own_namespace()?, root: open("/")?, working_directory: open(".")? })
    }

    pub(super) fn restore(&self) -> Result<(), Failure> {
        let restore = || -> std::io::Result<()> {
            enter(&self.namespace, LinuxNamespaceType::Mount as u64)?;
            rustix::process::fchdir(&self.root)?;
            rustix::process::chroot(".")?;
            Ok(rustix::process::fchdir(&self.working_directory)?)
        };
        restore().at(Step::Namespaces, "return to the mounts of the host")
    }
}

fn own_namespace() -> Result<OwnedFd, Failure> {
    open_namespace(Path::new("/proc/self/ns/mnt"))
}

fn open_path(directory: &str) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(directory, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
}

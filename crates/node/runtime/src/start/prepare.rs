//! Creates the mounts that need access to the host, as detached mounts that the child attaches.
//!
//! The child may only be root of its own user namespace, and could neither access these paths nor mount them. A
//! detached mount is invisible to other processes, and ends with its descriptor.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use oci_spec::runtime::LinuxNamespaceType;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::OpenTreeFlags;

use super::filesystems;
use crate::failure::{At, Failure, Step};
use crate::features::features;
use crate::nfs;
use crate::plan::{MountKind, MountPlan, Plan};
use crate::sys::{self, MountAttr};

/// The mounts for the child, in the order in which they are sent.
pub(super) struct Prepared {
    pub(super) root: OwnedFd,
    /// One mount for each mount of the plan that `comes_prepared`, in order.
    pub(super) mounts: Vec<OwnedFd>,
}

/// Whether the parent creates this mount instead of the child.
pub(super) fn comes_prepared(plan: &Plan, mount: &MountPlan) -> bool {
    match &mount.kind {
        MountKind::Bind { .. } | MountKind::Nfs(_) => true,
        // Only the owner of a network namespace may mount sysfs for it, and a joined one belongs to the host.
        MountKind::Filesystem { kind, .. } => kind == "sysfs" && joins_network(plan),
        MountKind::Cgroup => false,
    }
}

fn joins_network(plan: &Plan) -> bool {
    plan.namespaces.joins(LinuxNamespaceType::Network)
}

/// Creates [`Prepared::mounts`]. With `userns`, files of root in id-mapped mounts belong to the root of that namespace.
pub(super) fn mounts(plan: &Plan, userns: Option<&OwnedFd>) -> Result<Vec<OwnedFd>, Failure> {
    let mut mounts = Vec::new();
    for mount in plan.mounts.iter().filter(|mount| comes_prepared(plan, mount)) {
        mounts.push(match &mount.kind {
            MountKind::Bind { source, recursive, mapped, beneath, further } => {
                let attr = MountAttr { set: mount.set, clear: mount.clear, ..MountAttr::default() };
                let inner = beneath.as_deref().map(|path| open_inner(source, path, further)).transpose()?;
                let inner_path = inner.as_ref().map(|inner| format!("/proc/self/fd/{}", inner.as_raw_fd()));
                let path = inner_path.as_ref().map_or(source.as_path(), Path::new);
                detached(path, *recursive, attr, userns.filter(|_| *mapped))
                    .at(Step::Mount, source.display())?
            }
            MountKind::Filesystem { kind, parameters } => in_joined_network(plan, || {
                filesystems::make(kind, parameters, mount.set).at(Step::Mount, &mount.target)
            })?,
            MountKind::Nfs(source) => nfs::mount(source, mount.set)?,
            MountKind::Cgroup => continue,
        });
    }
    Ok(mounts)
}

fn open_inner(source: &Path, first: &Path, further: &[PathBuf]) -> Result<OwnedFd, Failure> {
    let top = crate::cgroup::open_dir(source).at(Step::Mount, source.display())?;
    let mut paths = [first].into_iter().chain(further.iter().map(PathBuf::as_path));
    paths.try_fold(top, |top, path| match open_beneath(&top, path) {
        Err(Errno::XDEV) => Err(Failure::new(Step::Mount, path.display(), "leads out of its source")),
        other => other.at(Step::Mount, path.display()),
    })
}

/// Opens a path with `O_PATH` in a directory to which containers can write. The descriptor stays inside it, whatever
/// they change. Fails with `EXDEV` if the path leads out of it, or through an absolute link.
pub fn open_beneath(top: &OwnedFd, path: &Path) -> Result<OwnedFd, Errno> {
    const MAX_LOOKUPS: usize = 1_000;
    let (flags, resolve) =
        (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS);
    for _ in 0..MAX_LOOKUPS {
        match rustix::fs::openat2(top, path, flags, Mode::empty(), resolve) {
            // A concurrent rename could have affected the path.
            Err(Errno::AGAIN) => {}
            other => return other,
        }
    }
    Err(Errno::AGAIN)
}

fn in_joined_network(
    plan: &Plan,
    make: impl FnOnce() -> Result<OwnedFd, Failure>,
) -> Result<OwnedFd, Failure> {
    let own_namespaces = super::enter_joined(plan)?;
    let made = make();
    super::leave_joined(&own_namespaces)?;
    made
}

/// Clones the mount at a path of the host as a private, detached mount, so that mounts inside it never propagate to the
/// host. Without mount_setattr, `attributes::complete` must be called after attaching it.
pub(super) fn detached(
    path: &Path,
    recursive: bool,
    mut attr: MountAttr,
    userns: Option<&OwnedFd>,
) -> std::io::Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    let tree = rustix::mount::open_tree(rustix::fs::CWD, path, flags)?;
    if !features().mount_setattr {
        return match userns {
            None => Ok(tree),
            Some(_) => {
                Err(std::io::Error::new(std::io::ErrorKind::Unsupported, "id-mapped mounts need Linux 5.12"))
            }
        };
    }
    attr.propagation = libc::MS_PRIVATE;
    if let Some(userns) = userns {
        attr.set |= libc::MOUNT_ATTR_IDMAP;
        attr.userns = userns.as_raw_fd() as u64;
    }
    sys::mount_setattr(tree.as_fd(), recursive, attr)?;
    Ok(tree)
}

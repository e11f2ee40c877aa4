//! Attaches the plan's mounts inside the root. Links of the image never lead out of it.
//!
//! A target path is resolved as if the root were `/` (openat2 with RESOLVE_IN_ROOT) and opened as a descriptor, and the
//! mount is attached to that descriptor. A symlink in the image, even one that is exchanged during setup, can therefore
//! only select another path inside the root.
//!
//! A file is mounted where a link of the image leads, as under Docker. The exceptions are links that lead nowhere, and
//! `/etc/localtime`: it leads to the zone UTC, which the mount must not replace.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;

use super::filesystems::{self, attach};
use super::prepare::comes_prepared;
use super::{attributes, mount_points};
use crate::cgroup::VisibleHierarchy;
use crate::failure::{At, Failure, Step};
use crate::plan::{MountKind, Plan};
use crate::sys::{self, MountAttr};

/// Attaches every mount of the plan, in its order.
pub(super) fn attach_all(
    root: &OwnedFd,
    plan: &Plan,
    hierarchies: &[VisibleHierarchy],
    prepared: Vec<OwnedFd>,
) -> Result<(), Failure> {
    let mut prepared = prepared.into_iter();
    let mut taking_mount_points = Vec::new();
    for mount in &plan.mounts {
        let target = mount.target.as_str();
        if comes_prepared(plan, mount) {
            let source =
                prepared.next().ok_or_else(|| Failure::new(Step::Mount, target, "was not prepared"))?;
            let open = if is_directory(&source).at(Step::Mount, target)? { directory } else { file };
            let place = mount_point(root.as_fd(), target, open, &taking_mount_points)?;
            attach(&source, &place).map_err(|error| explain_attach(&source, &place, target, &error))?;
            if let MountKind::Bind { recursive, .. } = mount.kind {
                let attr = MountAttr { set: mount.set, clear: mount.clear, ..MountAttr::default() };
                attributes::complete(&source, recursive, attr).at(Step::Mount, target)?;
            }
            taking_mount_points.extend(mount.takes_mount_points.then_some(source));
            continue;
        }
        match &mount.kind {
            MountKind::Cgroup => filesystems::mount_cgroups(root, mount, hierarchies)?,
            MountKind::Filesystem { kind, parameters } => {
                let place = mount_point(root.as_fd(), target, directory, &taking_mount_points)?;
                let made = filesystems::make(kind, parameters, mount.set).at(Step::Mount, target)?;
                attach(&made, &place).at(Step::Mount, target)?;
                if mount.is_dev() {
                    filesystems::fill_dev(&made, plan)?;
                }
            }
            MountKind::Bind { .. } | MountKind::Nfs(_) => {}
        }
    }
    Ok(())
}

/// Opens the mount point at `path` in the root with `open`, which is [`directory`] or [`file`].
fn mount_point(
    root: BorrowedFd<'_>,
    path: &str,
    open: fn(BorrowedFd<'_>, &str) -> io::Result<OwnedFd>,
    taking_mount_points: &[OwnedFd],
) -> Result<OwnedFd, Failure> {
    let error = match open(root, path) {
        Ok(place) => return Ok(place),
        Err(error) => error,
    };
    let Some((existing, found)) = deepest_existing(root, path) else {
        return Err(error).at(Step::Mount, path);
    };
    match error.raw_os_error() {
        Some(libc::EROFS) => {
            let create = |writable: BorrowedFd<'_>| open(writable, &path[existing.len()..]).map(drop);
            let created = mount_points::create_in_read_only(&found, taking_mount_points, create);
            created.and_then(|()| open(root, path)).at(Step::Mount, path)
        }
        Some(libc::ENOTDIR) if existing == path => {
            Err(wrong_type(path, "is a file, but the source is a directory", libc::ENOTDIR))
        }
        Some(libc::ENOTDIR) => Err(Failure::new(
            Step::Mount,
            path,
            format_args!("{existing} is a file, so nothing can be inside it"),
        )),
        _ => Err(error).at(Step::Mount, path),
    }
}

/// Opens the longest beginning of a path that exists. It is empty for the root.
fn deepest_existing<'a>(root: BorrowedFd<'_>, path: &'a str) -> Option<(&'a str, OwnedFd)> {
    let mut beginnings = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
    beginnings.find_map(|path| Some((path, sys::open_in_root(root, &format!("/{path}"), OFlags::PATH).ok()?)))
}

/// The kernel answers a file on a directory with "Invalid argument".
fn explain_attach(source: &OwnedFd, place: &OwnedFd, target: &str, error: &io::Error) -> Failure {
    match (is_directory(source), is_directory(place)) {
        (Ok(false), Ok(true)) => wrong_type(target, "is a directory, but the source is a file", libc::EISDIR),
        _ => Failure::of(Step::Mount, target, error),
    }
}

fn wrong_type(target: &str, reason: &str, errno: i32) -> Failure {
    Failure { errno: Some(errno), ..Failure::new(Step::Mount, target, reason) }
}

fn is_directory(file: &OwnedFd) -> io::Result<bool> {
    Ok(FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode).is_dir())
}

/// Opens the directory at `path` in the root, and creates it with its parents if it is missing.
pub(crate) fn directory(root: BorrowedFd<'_>, path: &str) -> io::Result<OwnedFd> {
    match sys::open_in_root(root, path, OFlags::PATH | OFlags::DIRECTORY) {
        Err(Errno::NOENT) => {}
        other => return Ok(other?),
    }
    let mut at = sys::open_in_root(root, "/", OFlags::PATH | OFlags::DIRECTORY)?;
    let mut walked = String::new();
    for part in path.split('/').filter(|part| !part.is_empty() && *part != ".") {
        if part == ".." {
            return Err(io::Error::other("contains .. below a directory that does not exist"));
        }
        walked.push('/');
        walked.push_str(part);
        at = match sys::open_in_root(root, &walked, OFlags::PATH | OFlags::DIRECTORY) {
            Err(Errno::NOENT) => {
                match rustix::fs::mkdirat(&at, part, Mode::from_raw_mode(0o755)) {
                    Err(Errno::EXIST) => {
                        return Err(io::Error::other(format!("{walked} is a symlink that leads nowhere")));
                    }
                    other => other?,
                }
                sys::open_in_root(root, &walked, OFlags::PATH | OFlags::DIRECTORY)?
            }
            other => other?,
        };
    }
    Ok(at)
}

/// Opens the file or link at `path` in the root, and creates an empty one if it is missing.
fn file(root: BorrowedFd<'_>, path: &str) -> io::Result<OwnedFd> {
    let found = match path {
        "/etc/localtime" => Err(Errno::NOENT),
        _ => sys::open_in_root(root, path, OFlags::PATH),
    };
    let found = match found {
        Err(Errno::NOENT) => sys::open_in_root(root, path, OFlags::PATH | OFlags::NOFOLLOW),
        other => other,
    };
    match found {
        Err(Errno::NOENT) => {}
        other => return Ok(other?),
    }
    let (parent, name) = path.trim_end_matches('/').rsplit_once('/').unwrap_or(("", path));
    let parent = directory(root, if parent.is_empty() { "/" } else { parent })?;
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let created = rustix::fs::openat(&parent, name, flags, Mode::from_raw_mode(0o644))?;
    // The time 0 tells a mount point from an empty file of a program.
    let _optional = std::fs::File::from(created).set_modified(std::time::UNIX_EPOCH);
    Ok(sys::open_in_root(root, path, OFlags::PATH | OFlags::NOFOLLOW)?)
}

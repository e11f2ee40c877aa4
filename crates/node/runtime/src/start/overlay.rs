//! Mounts an overlay, by the best method of the kernel.
//!
//! Newer kernels accept the layers one by one and create a detached mount. Older ones accept a single option string of
//! at most a page, in which sixty layers only fit with short names. Only mount(2) accepts such a string (fsconfig(2) is
//! limited to 256 bytes), and id-mapped layers must be attached. A separate process therefore mounts the overlay in a
//! temporary mount namespace. It works in `/proc/self/fd`, where the name of a layer is the number of its descriptor.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MountPropagationFlags, MoveMountFlags,
    OpenTreeFlags,
};
use rustix::process::WaitOptions;

use crate::failure::{At, Failure, Step};
use crate::features::features;
use crate::{frame, sys};

/// A layer of the overlay.
pub(super) enum Layer {
    Path(PathBuf),
    /// A directory in an id-mapped mount, which has no path.
    Mapped(OwnedFd),
}

pub(super) struct Layers {
    /// Top first.
    pub(super) lowers: Vec<Layer>,
    pub(super) upper: Layer,
    pub(super) work: Layer,
    /// The id-mapped tree that contains upper and work; if present, every layer is `Mapped`.
    pub(super) tree: Option<OwnedFd>,
}

/// Mounts the overlay. `upper` and `work` are paths of the host; see [`crate::Rootfs::Overlay`] for `is_kept`.
pub(super) fn mount(layers: &Layers, upper: &Path, work: &Path, is_kept: bool) -> Result<OwnedFd, Failure> {
    remove_volatile_marker(work).at(Step::Rootfs, work.display())?;
    let known = features();
    let volatile = known.volatile && !is_kept;
    let one_by_one = if layers.tree.is_some() { known.layers_by_mount } else { known.layers_by_name };
    let subject = format_args!("overlay of {} layers with work {}", layers.lowers.len(), work.display());
    if one_by_one {
        by_parameters(layers, volatile, &subject)
    } else {
        by_options(layers, volatile, upper).map_err(|error| Failure::of(Step::Rootfs, subject, &error))
    }
}

fn by_parameters(
    layers: &Layers,
    volatile: bool,
    subject: &std::fmt::Arguments<'_>,
) -> Result<OwnedFd, Failure> {
    let fs = rustix::mount::fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).at(Step::Rootfs, "overlay")?;
    for lower in &layers.lowers {
        add(&fs, "lowerdir+", lower)?;
    }
    add(&fs, "upperdir", &layers.upper)?;
    add(&fs, "workdir", &layers.work)?;
    let create = || -> io::Result<OwnedFd> {
        if volatile {
            // Files outside volumes are deleted with the container, so syncing them would only cost time.
            rustix::mount::fsconfig_set_flag(fs.as_fd(), "volatile")?;
        }
        rustix::mount::fsconfig_create(fs.as_fd())?;
        Ok(rustix::mount::fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
    };
    create().at(Step::Rootfs, subject)
}

/// The largest option of fsconfig(2) in bytes, including its null.
const FSCONFIG_BYTES: usize = 256;

fn add(fs: &OwnedFd, option: &str, layer: &Layer) -> Result<(), Failure> {
    match layer {
        Layer::Path(path) => {
            let subject = format_args!("overlay {option} {}", path.display());
            if path.as_os_str().len() < FSCONFIG_BYTES {
                return rustix::mount::fsconfig_set_string(fs.as_fd(), option, path)
                    .at(Step::Rootfs, subject);
            }
            let opened = open(path).at(Step::Rootfs, subject)?;
            let name = format!("/proc/self/fd/{}", opened.as_raw_fd());
            rustix::mount::fsconfig_set_string(fs.as_fd(), option, name).at(Step::Rootfs, subject)
        }
        Layer::Mapped(fd) => rustix::mount::fsconfig_set_fd(fs.as_fd(), option, fd.as_fd())
            .at(Step::Rootfs, format_args!("overlay {option} of an id-mapped layer")),
    }
}

/// The method for older kernels; see the module documentation.
fn by_options(layers: &Layers, volatile: bool, target: &Path) -> io::Result<OwnedFd> {
    let (ours, theirs) = frame::packet_pair()?;
    let Some(helper) = sys::fork()? else {
        drop(ours);
        // An error is sent as its number. If the parent has ended, the result is not needed.
        let _ignored = match in_own_namespace(layers, volatile, target) {
            Ok(mount) => frame::send(theirs.as_fd(), &0i32.to_le_bytes(), &[mount.as_fd()]),
            Err(error) => {
                let errno = error.raw_os_error().unwrap_or(libc::E2BIG);
                frame::send(theirs.as_fd(), &errno.to_le_bytes(), &[])
            }
        };
        sys::exit_now(0)
    };
    drop(theirs);
    let received = frame::receive(ours.as_fd(), 16);
    // The helper process has sent its result, or died.
    let _reaped = rustix::process::waitpid(Some(helper), WaitOptions::empty());
    let (packet, fds) = received?;
    match (fds.into_iter().next(), <[u8; 4]>::try_from(packet.as_slice())) {
        (Some(mount), _) => Ok(mount),
        (None, Ok(errno)) => Err(io::Error::from_raw_os_error(i32::from_le_bytes(errno))),
        (None, Err(_)) => Err(io::Error::other("the process that mounts it died")),
    }
}

fn in_own_namespace(layers: &Layers, volatile: bool, target: &Path) -> io::Result<OwnedFd> {
    // SAFETY: changes only this process, which has a single thread.
    sys::check(libc::c_long::from(unsafe { libc::unshare(libc::CLONE_NEWNS) }))?;
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", private)?;
    if let Some(tree) = &layers.tree {
        // An id-mapped layer is the root of its mount, and upper and work share one. They can be attached to `/`,
        // because this namespace is temporary.
        for mount in layers.lowers.iter().filter_map(mapped).chain([tree]) {
            let from = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
            rustix::mount::move_mount(mount, "", rustix::fs::CWD, "/", from)?;
        }
    }
    let mut opened = Vec::new();
    let lowers = layers.lowers.iter().map(|layer| name(layer, &mut opened));
    let lowers = lowers.collect::<io::Result<Vec<String>>>()?.join(":");
    let (upper, work) = (name(&layers.upper, &mut opened)?, name(&layers.work, &mut opened)?);
    let volatile = if volatile { ",volatile" } else { "" };
    let options = CString::new(format!("lowerdir={lowers},upperdir={upper},workdir={work}{volatile}"))?;
    rustix::process::chdir("/proc/self/fd")?;
    rustix::mount::mount("overlay", target, "overlay", MountFlags::empty(), options.as_c_str())?;
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    Ok(rustix::mount::open_tree(rustix::fs::CWD, target, flags)?)
}

fn mapped(layer: &Layer) -> Option<&OwnedFd> {
    match layer {
        Layer::Mapped(mount) => Some(mount),
        Layer::Path(_) => None,
    }
}

/// Returns a layer's name below `/proc/self/fd`. Descriptors that were opened for it are added to `opened`, and must
/// stay open.
fn name(layer: &Layer, opened: &mut Vec<OwnedFd>) -> io::Result<String> {
    match layer {
        Layer::Mapped(mount) => Ok(mount.as_raw_fd().to_string()),
        Layer::Path(path) => {
            let layer = open(path)?;
            let name = layer.as_raw_fd().to_string();
            opened.push(layer);
            Ok(name)
        }
    }
}

fn open(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
}

/// Removes the kernel's marker for a volatile overlay that was used before. The kernel refuses to mount it again,
/// because its upper directory may be incomplete after a crash of the host. That does not apply here: the caller
/// reuses no such directory after a crash.
fn remove_volatile_marker(work: &Path) -> io::Result<()> {
    let mark = work.join(OsStr::new("work/incompat/volatile"));
    match rustix::fs::unlinkat(rustix::fs::CWD, &mark, AtFlags::REMOVEDIR) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

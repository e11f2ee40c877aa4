//! Creates mount points inside read-only mounts.
//!
//! The source of such a mount must not change, unless the mount has the option `x-mount-points`. So the directory that
//! lacks the mount point is covered by a read-only tmpfs, in which each of its entries is mounted. The container sees
//! later changes inside these entries, but no entries that are added to the directory or replace one of them.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, StatxFlags};

use super::attributes;
use super::filesystems::{attach, copy_of, make};
use crate::sys::{self, MountAttr};

/// The most entries of a covered directory. Each costs a mount.
const MAX_ENTRIES: usize = 1000;

/// Calls `create` with a writable directory whose new entries appear in the place of `directory`.
pub(super) fn create_in_read_only(
    directory: &OwnedFd,
    taking_mount_points: &[OwnedFd],
    create: impl FnOnce(BorrowedFd<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let own = mount_id(directory)?;
    // Kernels without mount_setattr cannot change a detached mount, and need the cover.
    if taking_mount_points.iter().any(|mount| mount_id(mount).is_ok_and(|id| id == own))
        && let Ok(writable) = writable_copy(directory)
    {
        return create(writable.as_fd());
    }
    let cover = cover(directory)?;
    create(cover.as_fd())?;
    attributes::change(&cover, false, MountAttr { set: libc::MOUNT_ATTR_RDONLY, ..MountAttr::default() })
}

fn mount_id(file: &OwnedFd) -> io::Result<u64> {
    Ok(rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)?.stx_mnt_id)
}

/// Returns a writable mount of the directory. It is never attached, so the container cannot reach it.
fn writable_copy(directory: &OwnedFd) -> io::Result<OwnedFd> {
    if !crate::features::features().mount_setattr {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let copy = copy_of(directory, false)?;
    let attr = MountAttr { clear: libc::MOUNT_ATTR_RDONLY, ..MountAttr::default() };
    sys::mount_setattr(copy.as_fd(), false, attr)?;
    Ok(copy)
}

/// Mounts a tmpfs on a directory, with the same owner, mode and entries. The entries stay read-only.
fn cover(directory: &OwnedFd) -> io::Result<OwnedFd> {
    let (names, stat) = (names(directory)?, rustix::fs::fstat(directory)?);
    let parameters = [
        ("mode", format!("{:o}", stat.st_mode & 0o7777)),
        ("uid", stat.st_uid.to_string()),
        ("gid", stat.st_gid.to_string()),
    ];
    let parameters = parameters.map(|(name, value)| (name.to_owned(), Some(value)));
    let cover = make("tmpfs", &parameters, libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV)?;
    attach(&cover, directory)?;
    // The descriptor still refers to the directory beneath the cover.
    names.iter().try_for_each(|name| show_entry(directory, name, &cover))?;
    Ok(cover)
}

fn names(directory: &OwnedFd) -> io::Result<Vec<CString>> {
    let opened = rustix::fs::openat(directory, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut names = Vec::new();
    for entry in Dir::new(opened)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
        }
        if names.len() > MAX_ENTRIES {
            return Err(io::Error::other(format!(
                "does not exist in a read-only directory with more than {MAX_ENTRIES} entries; create it in the \
                 source of that mount"
            )));
        }
    }
    Ok(names)
}

fn show_entry(directory: &OwnedFd, name: &CStr, cover: &OwnedFd) -> io::Result<()> {
    let locate = |parent: &OwnedFd| {
        rustix::fs::openat(parent, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
    };
    let entry = match locate(directory) {
        // It was removed after it was listed.
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        other => other?,
    };
    match FileType::from_raw_mode(rustix::fs::fstat(&entry)?.st_mode) {
        FileType::Symlink => {
            let target = rustix::fs::readlinkat(&entry, "", Vec::new())?;
            return Ok(rustix::fs::symlinkat(target, cover, name)?);
        }
        FileType::Directory => rustix::fs::mkdirat(cover, name, Mode::empty())?,
        _ => rustix::fs::mknodat(cover, name, FileType::RegularFile, Mode::empty(), 0)?,
    }
    attach(&copy_of(&entry, true)?, &locate(cover)?)
}

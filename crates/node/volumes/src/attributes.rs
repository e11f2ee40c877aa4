//! Owners, modes, times and extended attributes: reads them from a file, and sets them on its copy.

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, Statx, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use volume_archive::entry::{Attributes, Time};
use volume_archive::xattrs;

use crate::tree::Handle;

pub(crate) fn read(entry: &Handle) -> Result<Attributes, Errno> {
    let stat = &entry.stat;
    Ok(Attributes {
        mode: u32::from(stat.stx_mode) & 0o7777,
        uid: stat.stx_uid,
        gid: stat.stx_gid,
        mtime: mtime(stat),
        xattrs: xattrs::read(&entry.path())?,
    })
}

/// Sets exactly these attributes on an entry. Most entries already have them, so only differences are written.
pub(crate) fn apply(entry: &Handle, wanted: &Attributes) -> Result<(), Errno> {
    let (path, stat) = (entry.path(), &entry.stat);
    // The owner is set first, because a change clears setuid bits and file capabilities.
    let has_owner = (stat.stx_uid, stat.stx_gid) == (wanted.uid, wanted.gid);
    if !has_owner {
        let (uid, gid) = (Uid::from_raw(wanted.uid), Gid::from_raw(wanted.gid));
        rustix::fs::chownat(entry, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
    }
    // New files can inherit an ACL from their directory. It is removed before the mode is set, because the mode of a
    // file with an ACL is a part of that ACL.
    let present = xattrs::read(&path)?;
    for extra in present.iter().filter(|xattr| wanted.xattrs.iter().all(|other| other.name != xattr.name)) {
        rustix::fs::removexattr(&path, extra.name.as_slice())?;
    }
    let has_mode = has_owner && present.is_empty() && u32::from(stat.stx_mode) & 0o7777 == wanted.mode;
    if !has_mode && entry.file_type() != FileType::Symlink {
        rustix::fs::chmod(&path, Mode::from_raw_mode(wanted.mode))?;
    }
    for xattr in wanted.xattrs.iter().filter(|xattr| !present.contains(xattr)) {
        rustix::fs::setxattr(&path, xattr.name.as_slice(), &xattr.value, XattrFlags::empty())?;
    }
    if mtime(stat) == wanted.mtime {
        return Ok(());
    }
    let time = Timespec { tv_sec: wanted.mtime.seconds, tv_nsec: wanted.mtime.nanoseconds.into() };
    let times = Timestamps { last_access: time, last_modification: time };
    rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())
}

pub(crate) fn mtime(stat: &Statx) -> Time {
    Time { seconds: stat.stx_mtime.tv_sec, nanoseconds: stat.stx_mtime.tv_nsec }
}

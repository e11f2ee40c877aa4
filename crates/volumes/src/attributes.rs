//! Owners, modes, times and extended attributes: reads them from a file, and sets them on its copy.

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, Statx, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use crate::entry::{Attributes, Time, Xattr};
use crate::tree::Handle;

/// The kernel's limit for a value, and for the list of names (xattr(7)).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// The limit for all extended attributes of one entry. ext4 allows far less by default; XFS has no limit.
const MAX_XATTRS_BYTES: usize = 1 << 20;

/// Whether an extended attribute belongs to the data. Others, such as the labels of SELinux, belong to the host.
fn is_copied(name: &[u8]) -> bool {
    const OTHERS: [&[u8]; 3] =
        [b"security.capability", b"system.posix_acl_access", b"system.posix_acl_default"];
    name.starts_with(b"user.") || name.starts_with(b"trusted.") || OTHERS.contains(&name)
}

pub(crate) fn read(entry: &Handle) -> Result<Attributes, Errno> {
    let stat = &entry.stat;
    Ok(Attributes {
        mode: u32::from(stat.stx_mode) & 0o7777,
        uid: stat.stx_uid,
        gid: stat.stx_gid,
        mtime: mtime(stat),
        xattrs: read_xattrs(&entry.path())?,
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
    let present = read_xattrs(&path)?;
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

fn read_xattrs(path: &str) -> Result<Vec<Xattr>, Errno> {
    let list = match read_growing(|buffer| rustix::fs::listxattr(path, buffer)) {
        // The file system has no extended attributes.
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        list => list?,
    };
    let mut xattrs = Vec::new();
    let mut total = 0;
    for name in list.split(|byte| *byte == 0).filter(|name| is_copied(name)) {
        let value = match read_growing(|buffer| rustix::fs::getxattr(path, name, buffer)) {
            // The attribute was removed after it was listed.
            Err(Errno::NODATA) => continue,
            value => value?,
        };
        total += name.len() + value.len();
        if total > MAX_XATTRS_BYTES {
            return Err(Errno::TOOBIG);
        }
        xattrs.push(Xattr { name: name.to_vec(), value });
    }
    xattrs.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Ok(xattrs)
}

/// Reads with a small buffer, and with the largest useful one if that is not enough.
fn read_growing(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let mut small = [0; 256];
    match read(&mut small) {
        Err(Errno::RANGE) => {}
        length => return Ok(small[..length?].to_vec()),
    }
    let mut large = vec![0; MAX_XATTR_BYTES];
    let length = read(&mut large)?;
    large.truncate(length);
    Ok(large)
}

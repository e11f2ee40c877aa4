//! Archives a folder of the user, on any Unix system.
//!
//! Containers may control the content of the folder. So each entry is opened by its name in its open directory, and no
//! link is followed.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use file_tree::names;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::entry::{Attributes, Device, Entry, Kind, Time, Version, Xattr};
use crate::write::{Compression, Holes, WriteError, failed, write};

/// Writes a compressed archive of a folder, without its sockets. Fails if a file changes meanwhile, or if the folder
/// contains another file system.
pub fn write_folder(root: &Path, output: impl Write) -> Result<(), WriteError> {
    let top = File::open(root).map_err(failed("open", root))?;
    let mut waiting = vec![(Rc::new(top), PathBuf::new())];
    write(root, Holes::Kept, Compression::Zstd, output, |archive| {
        while let Some((parent, path)) = waiting.pop() {
            let shown = root.join(&path);
            let found = match read(&parent, &path) {
                Err(Errno::NOENT | Errno::LOOP) => return Err(WriteError::Changed { path: shown }),
                found => found.map_err(failed("look at", &shown))?,
            };
            let Some((entry, mut content)) = found else { continue };
            if let Some(directory) = content.take_if(|_| entry.is_directory()).map(Rc::new) {
                let names = names(&*directory).map_err(failed("list", &shown))?;
                let paths = names.iter().rev().map(|name| path.join(OsStr::from_bytes(name)));
                waiting.extend(paths.map(|path| (Rc::clone(&directory), path)));
            }
            archive.add(&entry, content)?;
        }
        Ok(())
    })
}

/// Describes an entry, and opens it if it is a file or a directory. Returns `None` for a socket.
fn read(parent: &File, path: &Path) -> Result<Option<(Entry, Option<File>)>, Errno> {
    let name = path.file_name().unwrap_or(OsStr::new("."));
    let stat = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let device = Device { major: rustix::fs::major(stat.st_rdev), minor: rustix::fs::minor(stat.st_rdev) };
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => Kind::File,
        // Inode numbers identify hard links only within a file system.
        FileType::Directory if stat.st_dev != rustix::fs::fstat(parent)?.st_dev => return Err(Errno::XDEV),
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Symlink { target: rustix::fs::readlinkat(parent, name, [])?.into_bytes() },
        FileType::Fifo => Kind::Fifo,
        FileType::CharacterDevice => Kind::CharDevice(device),
        FileType::BlockDevice => Kind::BlockDevice(device),
        FileType::Socket | FileType::Unknown => return Ok(None),
    };
    let (content, xattrs) = open(parent, name, &stat)?;
    let mtime = Time { seconds: stat.st_mtime, nanoseconds: stat.st_mtime_nsec as u32 };
    // The widths of these numbers differ between systems.
    let (mode, links) = ((stat.st_mode & 0o7777) as _, stat.st_nlink as _);
    let attributes = Attributes { mode, uid: stat.st_uid, gid: stat.st_gid, mtime, xattrs };
    let (path, version) = (path.as_os_str().as_bytes().to_vec(), Version::of(&stat));
    let entry = Entry { path, kind, attributes, links, version, allocated_bytes: 0, is_settled: false };
    Ok(Some((entry, content)))
}

/// Returns the content and the extended attributes of an entry. It is first opened only as a location, which has no
/// effect on a device that a container has put in its place.
#[cfg(target_os = "linux")]
fn open(parent: &File, name: &OsStr, stat: &Stat) -> Result<(Option<File>, Vec<Xattr>), Errno> {
    use std::os::fd::AsRawFd;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let location =
        rustix::fs::openat2(parent, name, flags, Mode::empty(), rustix::fs::ResolveFlags::NO_XDEV)?;
    check_same(&location, stat)?;
    let path = format!("/proc/self/fd/{}", location.as_raw_fd());
    let content = has_content(stat).then(|| rustix::fs::open(&path, OFlags::CLOEXEC, Mode::empty()));
    Ok((content.transpose()?.map(File::from), crate::xattrs::read(&path)?))
}

/// Returns the content of an entry. The extended attributes of other systems mean nothing on nodes.
#[cfg(not(target_os = "linux"))]
fn open(parent: &File, name: &OsStr, stat: &Stat) -> Result<(Option<File>, Vec<Xattr>), Errno> {
    if !has_content(stat) {
        return Ok((None, Vec::new()));
    }
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let content = rustix::fs::openat(parent, name, flags, Mode::empty())?;
    check_same(&content, stat)?;
    Ok((Some(content.into()), Vec::new()))
}

fn has_content(stat: &Stat) -> bool {
    matches!(FileType::from_raw_mode(stat.st_mode), FileType::RegularFile | FileType::Directory)
}

/// Fails if an entry was replaced before it was opened.
fn check_same(opened: impl AsFd, before: &Stat) -> Result<(), Errno> {
    let now = rustix::fs::fstat(opened)?;
    if (now.st_ino, now.st_mode) == (before.st_ino, before.st_mode) { Ok(()) } else { Err(Errno::NOENT) }
}

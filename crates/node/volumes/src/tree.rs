//! A directory whose content other programs control. Every path below a volume is resolved here.
//!
//! Containers may replace a directory by a link at any moment. So the kernel resolves each path below the volume
//! (openat2(2)), without following links or entering other mounts. An entry is opened in two steps: first only as a
//! location (`O_PATH`), which has no effect on devices and fifos, and then its content, if it is a regular file.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Statx, StatxFlags};
use rustix::io::Errno;
use volume_archive::entry::{Time, Version};

use crate::error::{At, Error};

#[derive(Debug)]
pub(crate) struct Tree {
    root: OwnedFd,
    path: PathBuf,
}

/// An entry of a tree, whose content is not open. It stays the same entry when it is renamed.
#[derive(Debug)]
pub(crate) struct Handle {
    fd: OwnedFd,
    pub(crate) stat: Statx,
}

/// Returns the version of an entry without opening it; `None` if that fails.
pub(crate) type Peek<'a> = &'a dyn Fn() -> Option<Version>;

impl Tree {
    /// Opens a directory. Its own path may contain links, which administrators use to choose a disk.
    pub(crate) fn open(path: &Path) -> Result<Tree, Error> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty()).at("open", path)?;
        Ok(Tree { root, path: path.to_owned() })
    }

    /// Opens a directory whose path has no symbolic link.
    pub(crate) fn open_without_links(path: &Path) -> Result<Tree, Error> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root =
            rustix::fs::openat2(rustix::fs::CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS);
        Ok(Tree { root: root.at("open", path)?, path: path.to_owned() })
    }

    pub(crate) fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// Returns the complete path of an entry, for messages.
    pub(crate) fn shown(&self, path: &[u8]) -> PathBuf {
        if path.is_empty() { self.path.clone() } else { self.path.join(OsStr::from_bytes(path)) }
    }

    /// Returns an entry; `None` if it does not exist.
    pub(crate) fn find(&self, path: &[u8]) -> Result<Option<Handle>, Error> {
        find(&self.root, path).at("look at", &self.shown(path))
    }

    /// Opens a regular file; `None` if there is none at this path.
    pub(crate) fn file(&self, path: &[u8], access: OFlags) -> Result<Option<File>, Error> {
        match self.find(path)? {
            Some(handle) if handle.file_type() == FileType::RegularFile => {
                handle.open(access).at("open", &self.shown(path)).map(|fd| Some(fd.into()))
            }
            _ => Ok(None),
        }
    }

    /// Visits the root and everything below it, each directory immediately before its content. Returns the path of an
    /// entry that was removed or renamed during the walk, if there was one.
    ///
    /// Only one directory is open at a time, so the depth of the tree is not limited by open files.
    pub(crate) fn walk(
        &self,
        visit: impl FnMut(&[u8], &Handle) -> Result<(), Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.walk_from(b"", visit)
    }

    /// Like [`Tree::walk`], for one entry and everything below it.
    pub(crate) fn walk_from(
        &self,
        top: &[u8],
        visit: impl FnMut(&[u8], &Handle) -> Result<(), Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.walk_except(top, |_, _| false, visit)
    }

    /// Like [`Tree::walk_from`], without the entries that `skips` chooses. It gets each path with a function that returns
    /// the entry's version by a single system call.
    pub(crate) fn walk_except(
        &self,
        top: &[u8],
        mut skips: impl FnMut(&[u8], Peek<'_>) -> bool,
        mut visit: impl FnMut(&[u8], &Handle) -> Result<(), Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let entry = self.find(top)?.ok_or(Errno::NOENT).at("read", &self.shown(top))?;
        if !entry.is_directory() {
            return visit(top, &entry).map(|()| None);
        }
        let mut waiting = vec![top.to_vec()];
        let mut vanished = None;
        let mut device = None;
        while let Some(directory) = waiting.pop() {
            let Some(handle) = self.find(&directory)?.filter(Handle::is_directory) else {
                vanished = Some(directory);
                continue;
            };
            // A subvolume of btrfs is no mount, but has its own inode numbers, which would be confused.
            if *device.get_or_insert(handle.device()) != handle.device() {
                return Err(Errno::XDEV).at("list", &self.shown(&directory));
            }
            visit(&directory, &handle)?;
            for name in handle.names().at("list", &self.shown(&directory))? {
                let path = join(&directory, &name);
                if skips(&path, &|| handle.version_of_child(&name)) {
                    continue;
                }
                match find(&handle.fd, &name).at("look at", &self.shown(&path))? {
                    Some(entry) if entry.is_directory() => waiting.push(path),
                    Some(entry) => visit(&path, &entry)?,
                    None => vanished = Some(path),
                }
            }
        }
        Ok(vanished)
    }
}

/// Returns the path of an entry of a directory.
pub(crate) fn join(directory: &[u8], name: &[u8]) -> Vec<u8> {
    if directory.is_empty() { name.to_vec() } else { [directory, name].join(&b'/') }
}

impl Handle {
    pub(crate) fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.stat.stx_mode.into())
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.file_type() == FileType::Directory
    }

    fn device(&self) -> (u32, u32) {
        (self.stat.stx_dev_major, self.stat.stx_dev_minor)
    }

    /// `name` is one of [`Handle::names`], so it cannot lead out of this directory.
    fn version_of_child(&self, name: &[u8]) -> Option<Version> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
        rustix::fs::statx(&self.fd, name, flags, StatxFlags::BASIC_STATS).ok().as_ref().map(version)
    }

    /// Returns a path that always leads to this entry, also if it is a link or was renamed.
    pub(crate) fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    /// Opens the content of a regular file.
    pub(crate) fn open(&self, access: OFlags) -> Result<OwnedFd, Errno> {
        rustix::fs::open(self.path(), access | OFlags::CLOEXEC, Mode::empty())
    }

    pub(crate) fn names(&self) -> Result<Vec<Vec<u8>>, Errno> {
        file_tree::names(self)
    }
}

impl AsFd for Handle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Returns the entry at a path below a directory; `None` if it does not exist, or if the path leads through a link.
pub(crate) fn find(directory: impl AsFd, path: &[u8]) -> Result<Option<Handle>, Errno> {
    let located = locate(directory, path)?;
    located.map(|fd| Ok(Handle { stat: stat(&fd)?, fd })).transpose()
}

/// Opens an entry with `O_PATH`, without access to its content.
pub(crate) fn locate(directory: impl AsFd, path: &[u8]) -> Result<Option<OwnedFd>, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let path = if path.is_empty() { b"." } else { path };
    match rustix::fs::openat2(directory, path, flags, Mode::empty(), resolve) {
        Ok(fd) => Ok(Some(fd)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(errno) => Err(errno),
    }
}

pub(crate) fn stat(fd: impl AsFd) -> Result<Statx, Errno> {
    rustix::fs::statx(fd, "", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)
}

/// Returns the disk space of a file's content. Space that is reserved after its end does not count.
pub(crate) fn allocated_bytes(stat: &Statx) -> u64 {
    stat.stx_blocks.saturating_mul(512).min(stat.stx_size.next_multiple_of(4096))
}

/// Returns the current version of an open file.
pub fn version_of(file: &File) -> std::io::Result<Version> {
    Ok(version(&stat(file)?))
}

pub(crate) fn version(stat: &Statx) -> Version {
    let ctime = Time { seconds: stat.stx_ctime.tv_sec, nanoseconds: stat.stx_ctime.tv_nsec };
    Version { inode: stat.stx_ino, size: stat.stx_size, ctime }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_never_lead_out_of_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let [inside, outside] = ["inside", "outside"].map(|name| dir.path().join(name));
        fs::create_dir_all(inside.join("real")).unwrap();
        fs::create_dir(&outside).unwrap();
        for path in [inside.join("real/file"), outside.join("file")] {
            fs::write(path, "text").unwrap();
        }
        symlink(&outside, inside.join("absolute")).unwrap();
        symlink("../outside", inside.join("relative")).unwrap();
        symlink("real", inside.join("harmless")).unwrap();
        let tree = Tree::open(&inside).unwrap();
        let found = |path: &str| tree.find(path.as_bytes()).unwrap().is_some();
        assert!(found("") && found("real/file"));
        assert_eq!(tree.find(b"absolute").unwrap().unwrap().file_type(), FileType::Symlink);
        for path in ["absolute/file", "relative/file", "harmless/file", "real/file/x"] {
            assert!(!found(path), "{path}");
        }
        assert!(tree.file(b"absolute", OFlags::RDONLY).unwrap().is_none());
        tree.find(b"../outside/file").unwrap_err();
        let mut walked = Vec::new();
        let vanished = tree.walk(|path, _| {
            walked.push(String::from_utf8_lossy(path).into_owned());
            Ok(())
        });
        assert_eq!(vanished.unwrap(), None);
        assert_eq!(walked, ["", "absolute", "harmless", "relative", "real", "real/file"]);
    }
}

//! Removes directory trees of any size and depth, with constant use of stack and open files, also on a full disk.
//!
//! Containers created these trees, so they may be deeper than a recursive walk or a path allows. Only one directory is
//! open at a time, and the walk returns through `..`. Nothing is created or renamed, because that can need a block.

use std::os::fd::AsFd;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Removes a file, or a directory with its content. Succeeds if it does not exist.
pub fn remove(directory: impl AsFd, name: &[u8]) -> Result<(), Errno> {
    if unlink(&directory, name)? {
        return Ok(());
    }
    if let Some(top) = open(&directory, name)? {
        empty(&top)?;
    }
    if remove_empty(&directory, name)? { Ok(()) } else { Err(Errno::NOTEMPTY) }
}

/// A directory on the way from the top to the open one.
struct Level {
    inode: u64,
    /// The names of its subdirectories that are not removed yet.
    directories: Vec<Vec<u8>>,
}

/// Removes the content of a directory. After an interruption, the next call removes the rest.
pub fn empty(top: impl AsFd) -> Result<(), Errno> {
    let mut at = rustix::io::fcntl_dupfd_cloexec(top, 0)?;
    let mut levels = vec![remove_files(&at)?];
    while let Some(level) = levels.last_mut() {
        let Some(name) = level.directories.last() else {
            levels.pop();
            if let Some(parent) = levels.last() {
                at = rustix::fs::openat(&at, "..", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
                // Another program has moved the directory, so the walk may have left the tree.
                if rustix::fs::fstat(&at)?.st_ino != parent.inode {
                    return Err(Errno::STALE);
                }
            }
            continue;
        };
        if remove_empty(&at, name)? {
            level.directories.pop();
        } else if let Some(inner) = open(&at, name)? {
            levels.push(remove_files(&inner)?);
            at = inner;
        }
    }
    Ok(())
}

/// Removes everything in a directory except other directories.
fn remove_files(directory: impl AsFd) -> Result<Level, Errno> {
    loop {
        // Removal during the iteration can hide some names from it, so it is repeated until it removes nothing.
        let (mut directories, mut has_removed) = (Vec::new(), false);
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            match entry.file_name().to_bytes() {
                b"." | b".." => {}
                name if unlink(&directory, name)? => has_removed = true,
                name => directories.push(name.to_vec()),
            }
        }
        if !has_removed {
            return Ok(Level { inode: rustix::fs::fstat(&directory)?.st_ino, directories });
        }
    }
}

/// Removes an entry that is not a directory; `false` if it is one.
fn unlink(directory: impl AsFd, name: &[u8]) -> Result<bool, Errno> {
    match rustix::fs::unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR) => Ok(false),
        Err(errno) => Err(errno),
    }
}

/// Removes an empty directory; `false` if it has content.
fn remove_empty(directory: impl AsFd, name: &[u8]) -> Result<bool, Errno> {
    match rustix::fs::unlinkat(directory, name, AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
        Err(errno) => Err(errno),
    }
}

fn open(directory: impl AsFd, name: &[u8]) -> Result<Option<std::os::fd::OwnedFd>, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    match rustix::fs::openat2(directory, name, flags, Mode::empty(), resolve) {
        Ok(opened) => Ok(Some(opened)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn trees_deeper_than_the_longest_path_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        fs::write(&outside, "text").unwrap();
        let top = File::open(dir.path()).unwrap();
        let mut at = rustix::io::dup(&top).unwrap();
        let name = "deep".repeat(60);
        for _ in 0..40 {
            rustix::fs::mkdirat(&at, &name, Mode::from_raw_mode(0o700)).unwrap();
            at = open(&at, name.as_bytes()).unwrap().unwrap();
            rustix::fs::symlinkat("../outside", &at, "link").unwrap();
        }
        symlink(&outside, dir.path().join(&name).join("absolute")).unwrap();
        remove(&top, name.as_bytes()).unwrap();
        remove(&top, name.as_bytes()).unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(left, [outside]);
    }
}

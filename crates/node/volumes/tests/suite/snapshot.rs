//! Everything that has to be equal in two directories, read without the code under test.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq, Eq)]
pub struct Seen {
    mode: u32,
    owner: (u32, u32),
    mtime: (i64, i64),
    device: u64,
    /// The text of a file or link. `None` for all others.
    content: Option<Vec<u8>>,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The first path of a file with several.
    same_as: Option<PathBuf>,
}

/// Describes a directory with its content, except for sockets.
pub fn of(root: &Path) -> BTreeMap<PathBuf, Seen> {
    let mut seen = BTreeMap::new();
    let mut inodes = BTreeMap::new();
    add(root, Path::new(""), &mut inodes, &mut seen);
    seen
}

fn add(root: &Path, path: &Path, inodes: &mut BTreeMap<u64, PathBuf>, seen: &mut BTreeMap<PathBuf, Seen>) {
    let full = root.join(path);
    let stat = fs::symlink_metadata(&full).unwrap();
    let kind = stat.file_type();
    if kind.is_socket() {
        return;
    }
    let content = if kind.is_file() {
        Some(fs::read(&full).unwrap())
    } else if kind.is_symlink() {
        Some(fs::read_link(&full).unwrap().as_os_str().as_bytes().to_vec())
    } else {
        None
    };
    let same_as = if kind.is_dir() { None } else { inodes.insert(stat.ino(), path.to_owned()) };
    if let Some(first) = &same_as {
        inodes.insert(stat.ino(), first.clone());
    }
    let described = Seen {
        mode: stat.mode(),
        owner: (stat.uid(), stat.gid()),
        mtime: (stat.mtime(), stat.mtime_nsec()),
        device: stat.rdev(),
        content,
        xattrs: xattrs(&full),
        same_as,
    };
    seen.insert(path.to_owned(), described);
    if kind.is_dir() {
        let mut names: Vec<_> =
            fs::read_dir(&full).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names.iter().for_each(|name| add(root, &path.join(name), inodes, seen));
    }
}

fn xattrs(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut buffer = vec![0; 1 << 16];
    let length = rustix::fs::llistxattr(path, &mut buffer[..]).unwrap();
    let names = buffer[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let value = |name: &[u8]| {
        let mut buffer = vec![0; 1 << 16];
        let length = rustix::fs::lgetxattr(path, name, &mut buffer[..]).unwrap();
        (name.to_vec(), buffer[..length].to_vec())
    };
    names.filter(|name| !name.starts_with(b"security.selinux")).map(value).collect()
}

/// Compares two directories, and names the paths that differ.
#[track_caller]
pub fn assert_equal(source: &Path, target: &Path) {
    let (source, target) = (of(source), of(target));
    let paths = source.keys().chain(target.keys());
    let shown = |seen: Option<&Seen>| {
        seen.map(|seen| {
            let content = seen.content.as_ref().map(|content| content.len());
            format!("{:o} {:?} {:?} {content:?} bytes {:?}", seen.mode, seen.owner, seen.mtime, seen.same_as)
        })
    };
    for path in paths {
        let (source, target) = (source.get(path), target.get(path));
        assert!(
            source == target,
            "{path:?}: {:?} in the source, {:?} in the target",
            shown(source),
            shown(target)
        );
    }
}

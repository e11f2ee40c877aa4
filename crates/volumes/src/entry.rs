//! Descriptions of files, as one node sends them to another.

use crate::error::Error;

/// A time of the file system that holds an entry. Such times are only compared with others of the same file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time {
    /// Seconds since 1970, negative before.
    pub seconds: i64,
    pub nanoseconds: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    pub major: u32,
    pub minor: u32,
}

/// The type of an entry, with the data that is not in blocks. Sockets are not copied, because they mean nothing without
/// the process that listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink { target: Vec<u8> },
    Fifo,
    CharDevice(Device),
    BlockDevice(Device),
}

/// Identifies a state of an entry. Two equal versions have the same content if the first one was settled (see
/// [`Entry::is_settled`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub inode: u64,
    pub size: u64,
    pub ctime: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Xattr {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// Permissions with the setuid, setgid and sticky bits, without the type.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: Time,
    /// Sorted by name. POSIX ACLs and file capabilities are among them, in the kernel's format.
    pub xattrs: Vec<Xattr>,
}

/// A file, directory or other object in a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Relative to the volume, without `.` and `..`. Empty for the volume's own directory, which is always listed
    /// first.
    pub path: Vec<u8>,
    pub kind: Kind,
    pub attributes: Attributes,
    /// The number of hard links. Entries with the same inode are links to one file, if this is more than 1.
    pub links: u32,
    pub version: Version,
    /// The disk space of a file's content, without its holes. 0 if it is unknown.
    pub allocated_bytes: u64,
    /// Whether any later change will change `version`, so that an equal version needs no second look.
    pub is_settled: bool,
}

impl Entry {
    pub(crate) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }

    /// Refuses values from another node that have a special meaning in system calls.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let unexpected = |what| Err(Error::unexpected(what, &self.path));
        check_path(&self.path)?;
        // chown(2) leaves an owner unchanged if it is -1.
        if [self.attributes.uid, self.attributes.gid].contains(&u32::MAX) {
            return unexpected("its owner or group is out of range");
        }
        // utimensat(2) gives larger numbers a special meaning.
        if self.attributes.mtime.nanoseconds >= 1_000_000_000 {
            return unexpected("its modification time is out of range");
        }
        if self.path.is_empty() && !self.is_directory() {
            return unexpected("the root of a volume must be a directory");
        }
        Ok(())
    }
}

/// Refuses paths that do not consist of plain names. The kernel also refuses to leave the volume; this check gives a
/// clear error, and protects the system calls that take a single name.
pub(crate) fn check_path(path: &[u8]) -> Result<(), Error> {
    let is_plain = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    if path.is_empty() || path.split(|byte| *byte == b'/').all(is_plain) {
        return Ok(());
    }
    Err(Error::unexpected("its path must be relative, without `.`, `..` and null bytes", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_plain_names_are_accepted() {
        for path in ["", "a", "a/b", "a/..b/c..", "...", "a b/\n"] {
            assert!(check_path(path.as_bytes()).is_ok(), "{path:?}");
        }
        for path in ["/", "/a", "a/", "a//b", ".", "./a", "..", "a/../b", "a\0b"] {
            assert!(check_path(path.as_bytes()).is_err(), "{path:?}");
        }
    }
}

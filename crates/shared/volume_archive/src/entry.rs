//! Descriptions of files, as one node sends them to another.

use rustix::fs::Stat;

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

impl Version {
    pub(crate) fn of(stat: &Stat) -> Version {
        let ctime = Time { seconds: stat.st_ctime, nanoseconds: stat.st_ctime_nsec as u32 };
        Version { inode: stat.st_ino, size: stat.st_size as u64, ctime }
    }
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
    pub fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}

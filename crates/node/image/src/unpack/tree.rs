//! The directory that a layer is unpacked into. All accesses to it go through this module.
//!
//! Invariant: every path is resolved by `openat2` with RESOLVE_IN_ROOT below the layer's directory, so a symbolic link,
//! absolute or with `..`, can only lead to places inside. The last component is never followed. Absolute paths are
//! never built by joining strings.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RenameFlags, ResolveFlags, XattrFlags};
use rustix::io::Errno;

use super::Refusal;
use super::entry_path::EntryPath;
use super::implied::Implied;

#[derive(Debug)]
pub(super) enum Failure {
    Refused(Refusal),
    System { doing: &'static str, errno: Errno },
}

impl From<(&'static str, Errno)> for Failure {
    fn from((doing, errno): (&'static str, Errno)) -> Failure {
        Failure::System { doing, errno }
    }
}

/// Adds the operation to a failed system call.
pub(super) trait Doing<T> {
    fn doing(self, doing: &'static str) -> Result<T, (&'static str, Errno)>;
}

impl<T> Doing<T> for Result<T, Errno> {
    fn doing(self, doing: &'static str) -> Result<T, (&'static str, Errno)> {
        self.map_err(|errno| (doing, errno))
    }
}

/// The location of an entry: an open directory of the layer, and a name in it.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) dir: Rc<OwnedFd>,
    pub(super) name: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Tree {
    root: Rc<OwnedFd>,
    replaced: OwnedFd,
    replaced_count: u64,
    /// The last parent directory, because archives list the files of a directory consecutively. It is reset when an
    /// entry is replaced, because only then can a path change its meaning.
    last: Option<(Vec<u8>, Rc<OwnedFd>)>,
    pub(super) implied: Implied,
}

impl Tree {
    pub(super) fn new(root: OwnedFd, replaced: OwnedFd) -> Tree {
        Tree { root: Rc::new(root), replaced, replaced_count: 0, last: None, implied: Implied::default() }
    }

    pub(super) fn root(&self) -> Result<Rc<OwnedFd>, Failure> {
        Ok(Rc::clone(&self.root))
    }

    /// Returns the location of an entry. Missing parent directories are created (root, 0755) and recorded as implied.
    pub(super) fn location(&mut self, path: &EntryPath) -> Result<Location, Failure> {
        let dir = self.parent(path)?;
        Ok(Location { dir, name: path.split().1.to_vec() })
    }

    pub(super) fn parent(&mut self, path: &EntryPath) -> Result<Rc<OwnedFd>, Failure> {
        let (parent, _) = path.split();
        if parent.is_empty() {
            return Ok(Rc::clone(&self.root));
        }
        if let Some((last, dir)) = &self.last
            && last == parent
        {
            return Ok(Rc::clone(dir));
        }
        let dir = match self.resolve(parent) {
            Ok(dir) => Rc::new(dir),
            Err(_) => self.make_parents(parent)?,
        };
        self.last = Some((parent.to_vec(), Rc::clone(&dir)));
        Ok(dir)
    }

    /// Opens a directory by its path; `None` if it does not exist or is not a directory. The last component must not be
    /// a link.
    pub(super) fn existing_directory(&self, path: &[u8]) -> Result<Option<OwnedFd>, Failure> {
        match self.open_below(path, OFlags::DIRECTORY | OFlags::NOFOLLOW) {
            Ok(dir) => Ok(Some(dir)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            Err(errno) => Err(("open a directory", errno).into()),
        }
    }

    fn resolve(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        self.open_below(path, OFlags::DIRECTORY)
    }

    fn open_below(&self, path: &[u8], flags: OFlags) -> Result<OwnedFd, Errno> {
        open_in_root(&*self.root, path, flags)
    }

    fn make_parents(&mut self, path: &[u8]) -> Result<Rc<OwnedFd>, Failure> {
        let mut dir = Rc::clone(&self.root);
        let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(i, _)| i);
        let mut start = 0;
        for end in ends.chain([path.len()]) {
            let (prefix, name) = (&path[..end], &path[start..end]);
            start = end + 1;
            dir = Rc::new(match self.resolve(prefix) {
                Ok(found) => found,
                Err(Errno::NOENT | Errno::NOTDIR) => self.make_parent(&dir, name, prefix)?,
                Err(Errno::LOOP) => return Err(not_a_directory(prefix)),
                Err(errno) => return Err(("open a directory on its way", errno).into()),
            });
        }
        Ok(dir)
    }

    /// Creates a missing parent directory. If there is a whiteout, an opaque directory replaces it, which hides the
    /// same files.
    fn make_parent(&mut self, dir: &Rc<OwnedFd>, name: &[u8], prefix: &[u8]) -> Result<OwnedFd, Failure> {
        let hidden = match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => false,
            Ok(stat) if is_whiteout(&stat) => true,
            // A file, or a broken link.
            Ok(_) => return Err(not_a_directory(prefix)),
            Err(errno) => return Err(("look at a directory on its way", errno).into()),
        };
        let location = Location { dir: Rc::clone(dir), name: name.to_vec() };
        if hidden {
            self.clear(&location)?;
        }
        let made = make_directory(&location)?;
        rustix::fs::fchmod(&made, Mode::from_raw_mode(0o755))
            .doing("set the mode of a directory on its way")?;
        if hidden {
            // The whiteout removed the directory of lower layers, so this one is new and inherits nothing.
            set_opaque(&made)?;
        } else {
            self.implied.add(&self.root, &made)?;
        }
        Ok(made)
    }

    /// Removes or moves away an existing entry.
    pub(super) fn clear(&mut self, location: &Location) -> Result<(), Failure> {
        match rustix::fs::unlinkat(&location.dir, location.name.as_slice(), AtFlags::empty()) {
            Err(Errno::NOENT) => return Ok(()),
            Ok(()) => {}
            Err(Errno::ISDIR) => {
                let aside = self.replaced_count.to_string();
                self.replaced_count += 1;
                rustix::fs::renameat(&location.dir, location.name.as_slice(), &self.replaced, aside.as_str())
                    .doing("replace a directory")?;
            }
            Err(errno) => return Err(("replace what was there", errno).into()),
        }
        self.last = None;
        Ok(())
    }

    /// Opens the directory at a location, or creates it and replaces any other entry.
    pub(super) fn directory(&mut self, location: &Location) -> Result<OwnedFd, Failure> {
        let was = rustix::fs::statat(&location.dir, location.name.as_slice(), AtFlags::SYMLINK_NOFOLLOW);
        let opaque = match was {
            Err(Errno::NOENT) => false,
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                return open_directory(location).map_err(Failure::from);
            }
            Ok(stat) => {
                self.clear(location)?;
                is_whiteout(&stat)
            }
            Err(errno) => return Err(("look at what was there", errno).into()),
        };
        let made = make_directory(location)?;
        if opaque {
            set_opaque(&made)?;
        }
        Ok(made)
    }

    /// Hides the entry of lower layers at this location, and keeps the one of this layer.
    pub(super) fn whiteout(&mut self, location: &Location) -> Result<(), Failure> {
        let name = location.name.as_slice();
        match rustix::fs::statat(&location.dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => {
                rustix::fs::mknodat(&location.dir, name, FileType::CharacterDevice, Mode::empty(), 0)
                    .doing("make a whiteout")?;
                Ok(())
            }
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                let dir = open_directory(location)?;
                self.implied.remove(&dir)?;
                set_opaque(&dir)
            }
            Ok(_) => Ok(()),
            Err(errno) => Err(("look at what was there", errno).into()),
        }
    }

    pub(super) fn hard_link(&mut self, location: &Location, target: &EntryPath) -> Result<(), Failure> {
        let (parent, name) = target.split();
        let missing = || Failure::Refused(Refusal::LinkTargetMissing(target.to_string()));
        let dir = match parent {
            b"" => Rc::clone(&self.root),
            parent => match self.resolve(parent) {
                Ok(dir) => Rc::new(dir),
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Err(missing()),
                Err(errno) => return Err(("open the directory of a link's target", errno).into()),
            },
        };
        let stat = match rustix::fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Err(missing()),
            Err(errno) => return Err(("look at a link's target", errno).into()),
        };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            return Err(Failure::Refused(Refusal::LinkToDirectory(target.to_string())));
        }
        if is_whiteout(&stat) {
            return Err(missing());
        }
        // The link would point to itself, and its target would be removed first.
        let here = rustix::fs::statat(&location.dir, location.name.as_slice(), AtFlags::SYMLINK_NOFOLLOW);
        if here.is_ok_and(|here| (here.st_dev, here.st_ino) == (stat.st_dev, stat.st_ino)) {
            return Ok(());
        }
        self.clear(location)?;
        rustix::fs::linkat(&dir, name, &location.dir, location.name.as_slice(), AtFlags::empty())
            .doing("make a hard link")?;
        Ok(())
    }
}

/// Opens a path as if `root` were the root of the file system. The kernel returns EAGAIN if a `..` races with any
/// rename or mount on the host, so a busy node needs a few attempts.
pub(crate) fn open_in_root(root: impl AsFd, path: &[u8], flags: OFlags) -> Result<OwnedFd, Errno> {
    const ATTEMPTS: u32 = 1000;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV;
    let mut outcome = Err(Errno::AGAIN);
    for _ in 0..ATTEMPTS {
        outcome = rustix::fs::openat2(&root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve);
        if !matches!(outcome, Err(Errno::AGAIN | Errno::INTR)) {
            break;
        }
    }
    outcome
}

fn make_directory(location: &Location) -> Result<OwnedFd, (&'static str, Errno)> {
    rustix::fs::mkdirat(&location.dir, location.name.as_slice(), Mode::from_raw_mode(0o755))
        .doing("make a directory")?;
    open_directory(location)
}

fn open_directory(location: &Location) -> Result<OwnedFd, (&'static str, Errno)> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(&location.dir, location.name.as_slice(), flags, Mode::empty())
        .doing("open a directory")
}

fn not_a_directory(prefix: &[u8]) -> Failure {
    Failure::Refused(Refusal::ParentNotADirectory(String::from_utf8_lossy(prefix).into_owned()))
}

pub(super) fn set_opaque(dir: impl AsFd) -> Result<(), Failure> {
    rustix::fs::fsetxattr(dir, OPAQUE_XATTR, b"y", XattrFlags::empty()).doing("mark a directory opaque")?;
    Ok(())
}

/// The attribute by which overlayfs recognises a directory that hides its lower layers.
pub(crate) const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

pub(crate) fn is_whiteout(stat: &rustix::fs::Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

/// Renames a complete directory to its final name, which must not exist.
pub(crate) fn rename_new(from: &std::path::Path, to: &std::path::Path) -> Result<(), Errno> {
    rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)
}

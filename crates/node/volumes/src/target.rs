//! The destination directory of a copy. All writes to it go through this module.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use file_tree::removal;
use rustix::fs::{AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use volume_archive::blocks;
use volume_archive::entry::{Device, Entry, Kind};

use crate::attributes;
use crate::error::{At, Error};
use crate::space::Space;
use crate::tree::{self, Handle, Tree};

#[derive(Debug)]
pub(crate) struct Target {
    tree: Tree,
    space: Space,
}

/// An existing entry.
struct Found {
    /// Whether it can be reused as the copy of the source's entry.
    fits: bool,
    inode: u64,
    links: u32,
    size: u64,
}

impl Target {
    pub(crate) fn open(path: &Path) -> Result<Target, Error> {
        Target::of(Tree::open(path)?)
    }

    pub(crate) fn of(tree: Tree) -> Result<Target, Error> {
        Ok(Target { space: Space::of(tree.root(), &tree.shown(b""))?, tree })
    }

    pub(crate) fn space(&self) -> &Space {
        &self.space
    }

    /// Returns the disk space of a file's content; 0 if there is none.
    pub(crate) fn allocated_bytes(&self, path: &[u8]) -> Result<u64, Error> {
        Ok(self.tree.find(path)?.map_or(0, |found| tree::allocated_bytes(&found.stat)))
    }

    pub(crate) fn shown(&self, path: &[u8]) -> PathBuf {
        self.tree.shown(path)
    }

    /// Makes everything durable that was written since this target was opened. Reports write errors since then, too.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        rustix::fs::syncfs(self.tree.root()).at("flush the file system of", &self.shown(b""))
    }

    pub(crate) fn is_empty(&self) -> Result<bool, Error> {
        let names = self.existing(b"")?.names().at("list", &self.shown(b""))?;
        Ok(names.is_empty())
    }

    /// Creates a directory if there is none; `false` if it exists. Anything else with this name is replaced.
    pub(crate) fn make_directory(&self, entry: &Entry) -> Result<bool, Error> {
        match self.tree.find(&entry.path)? {
            Some(found) if found.is_directory() => return Ok(false),
            Some(_) => self.remove(&entry.path)?,
            None => {}
        }
        self.create(entry)?;
        Ok(true)
    }

    /// Removes the entries of a directory for which `is_kept` is false. It gets the path, and whether it is a
    /// directory.
    pub(crate) fn remove_others(
        &self,
        directory: &[u8],
        is_kept: impl Fn(&[u8], bool) -> bool,
    ) -> Result<(), Error> {
        let Some(handle) = self.tree.find(directory)? else { return Ok(()) };
        for name in handle.names().at("list", &self.shown(directory))? {
            let path = tree::join(directory, &name);
            let found = tree::find(&handle, &name).at("look at", &self.shown(&path))?;
            if found.is_some_and(|found| !is_kept(&path, found.is_directory())) {
                removal::remove(&handle, &name).at("remove", &self.shown(&path))?;
            }
        }
        Ok(())
    }

    /// Prepares the copy of a file, which has several names if it has hard links. Then all these names, and no others,
    /// lead to one file of the right kind. Returns the number of bytes whose current content can be reused.
    ///
    /// An existing file is kept only if all its hard links are among these names, because writing to it would also
    /// change the files at its other paths.
    pub(crate) fn claim(&self, names: &[&Entry]) -> Result<u64, Error> {
        let Some(first) = names.first() else { return Ok(0) };
        let found = names.iter().map(|entry| self.look(entry)).collect::<Result<Vec<_>, _>>()?;
        let fits = |found: &Option<Found>| found.as_ref().is_some_and(|found| found.fits);
        let kept = found.iter().zip(names).find(|(found, _)| fits(found));
        let kept = kept.and_then(|(found, name)| Some((found.as_ref()?, name)));
        let kept = kept.filter(|(kept, _)| {
            let same = found.iter().flatten().filter(|other| other.inode == kept.inode);
            same.count() == kept.links as usize
        });
        let (inode, original) = match kept {
            Some((kept, name)) => (Some(kept.inode), &name.path),
            None => {
                if found[0].is_some() {
                    self.remove(&first.path)?;
                }
                self.create(first)?;
                (None, &first.path)
            }
        };
        for (entry, found) in names.iter().zip(&found) {
            let is_linked = inode.is_some() && found.as_ref().map(|found| found.inode) == inode;
            if !is_linked && entry.path != *original {
                if found.is_some() {
                    self.remove(&entry.path)?;
                }
                self.link(original, &entry.path).at("make a hard link at", &self.shown(&entry.path))?;
            }
        }
        let Some((kept, _)) = kept.filter(|_| first.kind == Kind::File) else { return Ok(0) };
        if kept.size > first.version.size {
            self.file(&first.path)?
                .set_len(first.version.size)
                .at("set the size of", &self.shown(&first.path))?;
        }
        Ok(kept.size.min(first.version.size))
    }

    /// Creates an entry without content, in place of an existing one.
    pub(crate) fn replace(&self, entry: &Entry) -> Result<(), Error> {
        self.remove(&entry.path)?;
        self.create(entry)
    }

    /// Creates a hard link in place of an existing entry; `false` if there is no file at `original`.
    pub(crate) fn replace_by_link(&self, original: &[u8], path: &[u8]) -> Result<bool, Error> {
        if self.tree.find(original)?.is_none_or(|found| found.is_directory()) {
            return Ok(false);
        }
        if original != path {
            self.remove(path)?;
            self.link(original, path).at("make a hard link at", &self.shown(path))?;
        }
        Ok(true)
    }

    fn look(&self, entry: &Entry) -> Result<Option<Found>, Error> {
        let Some(handle) = self.tree.find(&entry.path)? else { return Ok(None) };
        let stat = &handle.stat;
        let device = Device { major: stat.stx_rdev_major, minor: stat.stx_rdev_minor };
        let fits = match (&entry.kind, handle.file_type()) {
            (Kind::File, FileType::RegularFile) | (Kind::Fifo, FileType::Fifo) => true,
            (Kind::Symlink { target }, FileType::Symlink) => {
                let text = rustix::fs::readlinkat(&handle, "", Vec::new());
                text.at("read the link", &self.shown(&entry.path))?.as_bytes() == target.as_slice()
            }
            (Kind::CharDevice(wanted), FileType::CharacterDevice)
            | (Kind::BlockDevice(wanted), FileType::BlockDevice) => *wanted == device,
            _ => false,
        };
        Ok(Some(Found { fits, inode: stat.stx_ino, links: stat.stx_nlink, size: stat.stx_size }))
    }

    /// Opens a regular file for reading and writing.
    pub(crate) fn file(&self, path: &[u8]) -> Result<File, Error> {
        self.tree
            .file(path, OFlags::RDWR)?
            .ok_or(Errno::NOENT)
            .at("write, because another program removed it,", &self.shown(path))
    }

    pub(crate) fn write(&self, path: &[u8], file: &File, data: &[u8], offset: u64) -> Result<(), Error> {
        self.space.allow_write(data.len() as u64)?;
        file.write_all_at(data, offset).at("write", &self.shown(path))
    }

    /// Turns a range into a hole, or writes zeros if the file system has no holes.
    pub(crate) fn punch(&self, path: &[u8], file: &File, offset: u64, length: u64) -> Result<(), Error> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(file, flags, offset, length) {
            Err(Errno::OPNOTSUPP) => {}
            done => return done.at("make a hole in", &self.shown(path)),
        }
        let range = offset..offset + length;
        let zeros = blocks::buffer(&range);
        blocks::blocks(range).try_for_each(|block| {
            self.write(path, file, &zeros[..(block.end - block.start) as usize], block.start)
        })
    }

    /// Gives an entry its final size and attributes.
    pub(crate) fn finish(&self, entry: &Entry) -> Result<(), Error> {
        let mut handle = self.existing(&entry.path)?;
        if entry.kind == Kind::File && handle.stat.stx_size != entry.version.size {
            let sized = self.file(&entry.path)?.set_len(entry.version.size);
            sized.at("set the size of", &self.shown(&entry.path))?;
            // Resizing changed the modification time, so the attributes are read again.
            handle = self.existing(&entry.path)?;
        }
        attributes::apply(&handle, &entry.attributes)
            .at("set the owner, mode or attributes of", &self.shown(&entry.path))
    }

    /// Whether a directory's modification time differs from the source's. Adding or removing entries changes it.
    pub(crate) fn has_other_time(&self, entry: &Entry) -> Result<bool, Error> {
        Ok(attributes::mtime(&self.existing(&entry.path)?.stat) != entry.attributes.mtime)
    }

    fn existing(&self, path: &[u8]) -> Result<Handle, Error> {
        self.tree.find(path)?.ok_or(Errno::NOENT).at("finish", &self.shown(path))
    }

    fn create(&self, entry: &Entry) -> Result<(), Error> {
        self.space.allow_entry()?;
        let create = || {
            let (parent, name) = self.parent(&entry.path)?;
            // Only root can use it until it is complete.
            let mode = Mode::from_raw_mode(0o600);
            let node = |kind, device: Device| {
                let device = rustix::fs::makedev(device.major, device.minor);
                rustix::fs::mknodat(&parent, name, kind, mode, device)
            };
            match &entry.kind {
                Kind::File => {
                    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
                    rustix::fs::openat(&parent, name, flags, mode).map(drop)
                }
                Kind::Directory => rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o700)),
                Kind::Symlink { target } => rustix::fs::symlinkat(target.as_slice(), &parent, name),
                Kind::Fifo => node(FileType::Fifo, Device { major: 0, minor: 0 }),
                Kind::CharDevice(device) => node(FileType::CharacterDevice, *device),
                Kind::BlockDevice(device) => node(FileType::BlockDevice, *device),
            }
        };
        create().at("create", &self.shown(&entry.path))
    }

    fn link(&self, original: &[u8], path: &[u8]) -> Result<(), Errno> {
        let (from, original) = self.parent(original)?;
        let (to, name) = self.parent(path)?;
        rustix::fs::linkat(from, original, to, name, AtFlags::empty())
    }

    fn remove(&self, path: &[u8]) -> Result<(), Error> {
        let remove = || {
            let (parent, name) = self.parent(path)?;
            removal::remove(parent, name)
        };
        remove().at("replace", &self.shown(path))
    }

    /// Returns the directory of an entry, and its name.
    fn parent<'p>(&self, path: &'p [u8]) -> Result<(OwnedFd, &'p [u8]), Errno> {
        let (parent, name) = match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&path[..slash], &path[slash + 1..]),
            None => (&[][..], path),
        };
        Ok((tree::locate(self.tree.root(), parent)?.ok_or(Errno::NOENT)?, name))
    }
}

//! The directories of a node's volumes.
//!
//! ```text
//! ROOT/shop.db-data.1.ID    the data of one copy of a volume
//! ROOT/.new                 a directory that is being created
//! ROOT/.removed/            removed directories, which a thread deletes
//! MARKS/shop.db-data.1.ID   the mark of a directory that was created
//! ```
//!
//! Administrators may mount a disk at ROOT. If it is missing after a reboot, an empty directory must not silently replace
//! the data. So each directory has a durable mark on another disk, and a marked directory that does not exist is an
//! error. While all marked directories are missing, no other directory is created either, because it would be hidden once
//! the disk is mounted.

mod limit;
mod marks;
mod name;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use crate::error::{At, Error};
use crate::removal;
use crate::tree::Tree;
pub use limit::Limit;
use marks::{Mark, Marks};
pub use name::CopyName;

const NEW: &str = ".new";
const REMOVED: &str = ".removed";

/// The owner and permissions of a new volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// A copy of a volume on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub name: CopyName,
    /// Whether the directory was created and does not exist now.
    pub is_missing: bool,
}

/// The directories of a node's volumes. Only one process may use them at a time; it may use many threads.
#[derive(Debug)]
pub struct VolumeStore {
    root: PathBuf,
    marks: Marks,
    /// Held while directories are created and removed.
    changes: Mutex<()>,
    /// Held by the thread that deletes removed directories.
    deletion: Arc<Mutex<()>>,
}

impl VolumeStore {
    /// Opens the directories below `root`, with their marks in `marks`, and continues interrupted removals. `marks` must
    /// be on a disk that is always mounted.
    pub fn open(root: &Path, marks: &Path) -> Result<VolumeStore, Error> {
        make_private(root)?;
        make_private(marks)?;
        let store = VolumeStore {
            root: root.to_owned(),
            marks: Marks::new(marks),
            changes: Mutex::default(),
            deletion: Arc::default(),
        };
        for (name, mark) in store.marks.all()? {
            if mark.is_removing {
                store.finish_removal(&name)?;
            }
        }
        store.delete_removed();
        Ok(store)
    }

    pub fn path(&self, name: &CopyName) -> PathBuf {
        self.root.join(name.as_str())
    }

    /// Creates the directory of a volume, and returns its path. It is durable then. An existing one is not changed,
    /// because its service may have set another owner.
    pub fn create(&self, name: &CopyName, owner: Owner) -> Result<PathBuf, Error> {
        self.create_with(name, |_| Ok(owner))
    }

    /// Like [`VolumeStore::create`], with content that `fill` writes into a new directory before it can be used.
    pub fn create_with(
        &self,
        name: &CopyName,
        fill: impl FnOnce(&Path) -> io::Result<Owner>,
    ) -> Result<PathBuf, Error> {
        let _changes = self.lock();
        if self.marks.read(name)?.is_some_and(|mark| mark.is_removing) {
            self.finish_removal(name)?;
        }
        let path = self.path(name);
        let mut mark = Mark::default();
        match (self.marks.read(name)?, is_there(&path)?) {
            (Some(_), true) => return Ok(path),
            (Some(_), false) => return Err(Error::Missing { path }),
            // An interrupted creation, or an administrator who moved the directory here.
            (None, true) => {}
            (None, false) => {
                self.check_disk()?;
                self.make(&path, |new| {
                    mark.project = self.start_counting(name, new).map_err(io::Error::other)?;
                    fill(new)
                })?;
            }
        }
        sync(&self.root)?;
        self.marks.write(name, &mark)?;
        Ok(path)
    }

    /// Whether the directory of a volume exists. It is an error if it was created and is missing now.
    pub fn exists(&self, name: &CopyName) -> Result<bool, Error> {
        let path = self.path(name);
        match (self.marks.read(name)?, is_there(&path)?) {
            (Some(mark), _) if mark.is_removing => Ok(false),
            (Some(_), false) => Err(Error::Missing { path }),
            (_, is_there) => Ok(is_there),
        }
    }

    /// Returns all directories, including missing ones and those without a mark, sorted by name.
    pub fn list(&self) -> Result<Vec<Listed>, Error> {
        let _changes = self.lock();
        let marks = self.marks.all()?.into_iter().filter(|(_, mark)| !mark.is_removing);
        let mut found: BTreeMap<CopyName, bool> = marks.map(|(name, _)| (name, true)).collect();
        for entry in fs::read_dir(&self.root).at("list", &self.root)? {
            let name = entry.at("list", &self.root)?.file_name();
            if let Some(name) = name.to_str().and_then(|name| name.parse::<CopyName>().ok())
                && is_there(&self.path(&name))?
            {
                found.insert(name, false);
            }
        }
        Ok(found.into_iter().map(|(name, is_missing)| Listed { name, is_missing }).collect())
    }

    /// Removes a volume with its data. The space is freed a little later. Succeeds if there is no such volume.
    ///
    /// A missing directory is an error, because its disk may only be unmounted; see [`VolumeStore::forget`].
    pub fn remove(&self, name: &CopyName) -> Result<(), Error> {
        let _changes = self.lock();
        let path = self.path(name);
        match (self.marks.read(name)?, is_there(&path)?) {
            (None, false) => return Ok(()),
            (Some(mark), false) if !mark.is_removing => return Err(Error::Missing { path }),
            // From here on, the directory may disappear without being missed.
            (mark, _) => self.marks.write(name, &Mark { is_removing: true, ..mark.unwrap_or_default() })?,
        }
        self.finish_removal(name)?;
        self.delete_removed();
        Ok(())
    }

    /// Returns the disk space of a volume, like du(1). This reads all its directories.
    pub fn used_bytes(&self, name: &CopyName) -> Result<u64, Error> {
        let tree = Tree::open(&self.path(name))?;
        let mut linked = BTreeSet::new();
        let mut blocks = 0;
        tree.walk(|_, entry| {
            let stat = &entry.stat;
            if entry.is_directory() || stat.stx_nlink < 2 || linked.insert(stat.stx_ino) {
                blocks += stat.stx_blocks;
            }
            Ok(())
        })?;
        Ok(blocks * 512)
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        // The mutex protects files, whose changes can be interrupted anyway.
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_disk(&self) -> Result<(), Error> {
        let marks = self.marks.all()?;
        for name in marks.keys() {
            if is_there(&self.path(name))? {
                return Ok(());
            }
        }
        match marks.keys().next() {
            Some(missing) => {
                let (root, marks) = (self.root.clone(), self.marks.directory().to_owned());
                Err(Error::AllMissing { root, marks, example: missing.clone() })
            }
            None => Ok(()),
        }
    }

    /// Creates a directory completely before it gets its name.
    fn make(&self, path: &Path, fill: impl FnOnce(&Path) -> io::Result<Owner>) -> Result<(), Error> {
        let new = self.root.join(NEW);
        let root = File::open(&self.root).at("open", &self.root)?;
        removal::remove(&root, NEW.as_bytes()).at("remove", &new)?;
        fs::create_dir(&new).at("create", &new)?;
        let owner = fill(&new).at("fill", &new)?;
        let has_content = fs::read_dir(&new).at("list", &new)?.next().is_some();
        std::os::unix::fs::chown(&new, Some(owner.uid), Some(owner.gid)).at("set the owner of", &new)?;
        fs::set_permissions(&new, fs::Permissions::from_mode(owner.mode)).at("set the mode of", &new)?;
        if has_content {
            rustix::fs::syncfs(File::open(&new).at("open", &new)?).at("write", &new)?;
        }
        sync(&new)?;
        rustix::fs::renameat_with(CWD, &new, CWD, path, RenameFlags::NOREPLACE).at("create", path)
    }

    /// Moves a directory to the removed ones, and then removes its mark.
    fn finish_removal(&self, name: &CopyName) -> Result<(), Error> {
        let path = self.path(name);
        let removed = self.root.join(REMOVED);
        make_private(&removed)?;
        for number in 0_u64.. {
            let to = removed.join(number.to_string());
            match rustix::fs::renameat_with(CWD, &path, CWD, &to, RenameFlags::NOREPLACE) {
                Err(Errno::EXIST) => {}
                Ok(()) | Err(Errno::NOENT) => break,
                Err(errno) => return Err(errno).at("remove", &path),
            }
        }
        sync(&self.root)?;
        self.marks.remove(name)
    }

    /// Starts a thread that deletes removed directories. After a crash, the next process continues.
    fn delete_removed(&self) {
        let removed = self.root.join(REMOVED);
        let deletion = Arc::clone(&self.deletion);
        let delete = move || {
            let _deletion = deletion.lock().unwrap_or_else(PoisonError::into_inner);
            let emptied = match File::open(&removed) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                opened => opened.and_then(|directory| Ok(removal::empty(&directory)?)),
            };
            if let Err(error) = emptied {
                tracing::warn!(directory = %removed.display(), %error, "removed volumes still take space");
            }
        };
        if let Err(error) = thread::Builder::new().name("volume-removal".to_owned()).spawn(delete) {
            tracing::warn!(%error, "removed volumes take space until another one is removed");
        }
    }
}

/// Creates a directory for root only, if it does not exist.
fn make_private(path: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).at("create", path)?;
    // The new name is durable once its parent is.
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).map_or(Ok(()), sync)
}

fn sync(directory: &Path) -> Result<(), Error> {
    File::open(directory).and_then(|directory| directory.sync_all()).at("flush", directory)
}

/// Whether a directory exists. Administrators may replace it by a link to one.
fn is_there(path: &Path) -> Result<bool, Error> {
    match fs::metadata(path) {
        Ok(found) => Ok(found.is_dir()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).at("look at", path),
    }
}

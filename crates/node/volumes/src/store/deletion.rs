//! Deletes copies of volumes, and provides temporary copies that are deleted automatically.
//!
//! Users delete volumes to free a full disk, so nothing here needs space before it has freed some.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use file_tree::removal;

use super::marks::Mark;
use super::{CopyName, VolumeStore, is_there};
use crate::error::{At, Error};

const TEMPORARY: &str = ".temporary-";
/// The directory to which earlier versions of wharf moved copies before they deleted them.
const REMOVED: &str = ".removed";

/// A directory for a temporary copy, which the store does not list. It is deleted on drop, or when the store is opened
/// again.
#[derive(Debug)]
pub struct Temporary(PathBuf);

impl Temporary {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        warn_of(delete(&self.0));
    }
}

impl VolumeStore {
    pub fn create_temporary(&self) -> Result<Temporary, Error> {
        loop {
            let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
            let path = self.root.join(format!("{TEMPORARY}{number}"));
            match DirBuilder::new().mode(0o700).create(&path) {
                // An earlier process left it.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.at("create", &path).map(|()| Temporary(path)),
            }
        }
    }

    /// Removes a volume with its data, and returns when the space is free. Succeeds if there is no such volume.
    ///
    /// A missing directory is an error, because its disk may only be unmounted.
    pub fn remove(&self, name: &CopyName) -> Result<(), Error> {
        let changes = self.changes.lock();
        let path = self.path(name);
        match (self.marks.read(name)?, is_there(&path)?) {
            (None, false) => return Ok(()),
            (None, true) => {}
            (Some(mark), _) if mark.is_removing => {}
            (Some(_), false) => return Err(Error::Missing { path }),
            // Once the mark says so, a missing directory is no longer an error.
            (Some(mark), true) => match self.marks.overwrite(name, &Mark { is_removing: true, ..mark }) {
                // Some file systems need space even to overwrite. Removing the mark has the same effect.
                Err(error) if error.is_out_of_space() => self.marks.remove(name)?,
                written => written?,
            },
        }
        drop(changes);
        let _deletion = self.deletion.lock();
        delete(&path)?;
        self.marks.remove(name)
    }

    /// Removes all volumes with certain names, including those whose removal was interrupted.
    pub fn remove_all(&self, is_meant: impl Fn(&CopyName) -> bool) -> Result<(), Error> {
        let mut names = self.directories()?;
        names.extend(self.marks.all()?.into_keys());
        names.iter().filter(|name| is_meant(name)).try_for_each(|name| self.remove(name))
    }

    /// Starts a thread that deletes what an earlier process left.
    pub(super) fn delete_leftovers(&self) -> Result<(), Error> {
        let mut leftovers = Vec::new();
        for entry in fs::read_dir(&self.root).at("list", &self.root)? {
            let entry = entry.at("list", &self.root)?;
            let name = entry.file_name();
            if name == REMOVED || name.as_bytes().starts_with(TEMPORARY.as_bytes()) {
                leftovers.push(entry.path());
            }
        }
        let removing = self.marks.all()?.into_iter().filter(|(_, mark)| mark.is_removing);
        let removing: Vec<_> = removing.map(|(name, _)| (self.path(&name), name)).collect();
        if leftovers.is_empty() && removing.is_empty() {
            return Ok(());
        }
        let (deletion, marks) = (Arc::clone(&self.deletion), self.marks.clone());
        let work = move || {
            leftovers.iter().for_each(|path| warn_of(delete(path)));
            for (path, name) in removing {
                let _deletion = deletion.lock();
                // Another thread may have finished the removal, and created the volume again.
                if marks.read(&name).is_ok_and(|mark| mark.is_some_and(|mark| mark.is_removing)) {
                    warn_of(delete(&path).and_then(|()| marks.remove(&name)));
                }
            }
        };
        let spawned = thread::Builder::new().name("volume-removal".to_owned()).spawn(work);
        warn_of(spawned.map(drop).at("start the deletion in", &self.root));
        Ok(())
    }
}

/// Deletes a directory durably. Journaling file systems reuse its blocks only after that.
fn delete(path: &Path) -> Result<(), Error> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let directory = File::open(parent).at("open", parent)?;
    removal::remove(&directory, name.as_bytes()).at("delete", path)?;
    directory.sync_all().at("flush", parent)
}

fn warn_of(deleted: Result<(), Error>) {
    if let Err(error) = deleted {
        tracing::warn!(error = &error as &dyn std::error::Error, "unused files of volumes still take space");
    }
}

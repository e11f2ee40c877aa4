//! Records the files that users copy out of a volume, so that a deploy can tell an edit from a conflict.
//!
//! A *fetch* is a copy into the project's own folder: later local versions derive from it. Any other copy only *saves* the
//! files, and never permits a deploy to replace them.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::plan::Record;
use super::{CopyName, VolumeStore, look};
use crate::tree;

/// The number of fetched or saved paths at which a record forgets older ones.
const MAX_PATHS: usize = 50_000;

impl VolumeStore {
    /// Records a completed fetch of a file or folder, except for the files that have changed since it `began`.
    pub fn record_fetch(&self, name: &CopyName, top: &Path, began: SystemTime) -> io::Result<()> {
        if !self.record_path(name).exists() {
            return Ok(());
        }
        let volume = File::open(self.path(name))?;
        let mut fetched = Vec::new();
        for path in self.files_below(name, top)? {
            let Some((item, _)) = look(&volume, &path)? else { continue };
            let Some(entry) = tree::find(&volume, path.as_os_str().as_bytes())? else { continue };
            let changed = entry.stat.stx_ctime;
            if UNIX_EPOCH + Duration::new(changed.tv_sec.try_into().unwrap_or(0), changed.tv_nsec) <= began {
                fetched.push((path, item.content));
            }
        }
        self.update_record(name, |record| {
            fetched.retain(|(path, content)| record.is_written(path, *content));
            if record.fetched.len() >= MAX_PATHS {
                record.fetched.retain(|path, _| volume_has(&volume, path));
            }
            for (path, content) in fetched {
                if record.fetched.len() < MAX_PATHS || record.fetched.contains_key(&path) {
                    record.add_fetched(&path, content, record.items.get(&path).copied());
                }
            }
        })
    }

    /// Records that a user has a copy of a file or folder, which may come back with a deploy.
    pub fn record_save(&self, name: &CopyName, top: &Path) -> io::Result<()> {
        if !self.record_path(name).exists() {
            return Ok(());
        }
        let paths = self.files_below(name, top)?;
        self.update_record(name, |record| {
            if record.saved.len() >= MAX_PATHS {
                record.saved.clear();
            }
            let written = paths.into_iter().filter(|path| !record.items.contains_key(path));
            record.saved.extend(written.take(MAX_PATHS));
        })
    }

    fn update_record(&self, name: &CopyName, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let _drafts = self.lock_drafts();
        let path = self.record_path(name);
        let mut record = Record::decode(&fs::read(&path)?);
        change(&mut record);
        durable_file::replace(&path, record.encode())
    }
}

fn volume_has(volume: &File, path: &Path) -> bool {
    !matches!(tree::find(volume, path.as_os_str().as_bytes()), Ok(None))
}

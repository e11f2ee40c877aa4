//! Provisional copies: directories that have only the files of deploys, until a container changes one.
//!
//! Only content counts, because entrypoints often set owners and modes, or create empty folders. So do neither the
//! mount points of other mounts, nor the bytecode that Python caches beside its sources.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::FileType;

use super::plan::{Content, Record};
use super::{CopyName, VolumeStore, look};
use crate::error::{At, Error};
use crate::tree::Tree;
use crate::{CopyStage, Owner};

/// Covers the coarse clock of file systems.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

impl VolumeStore {
    /// Like [`VolumeStore::create_with`], in [`CopyStage::Provisional`].
    pub fn create_provisional(
        &self,
        name: &CopyName,
        fill: impl FnOnce(&Path) -> io::Result<Owner>,
    ) -> Result<(), Error> {
        self.create_in(CopyStage::Provisional, name, fill).map(drop)
    }

    /// Returns the provisional copies, which [`VolumeStore::list`] omits.
    pub fn provisional(&self) -> Result<Vec<CopyName>, Error> {
        let marks = self.marks.all()?.into_iter();
        let marks = marks.filter(|(_, mark)| mark.stage == CopyStage::Provisional && !mark.is_removing);
        Ok(marks.map(|(name, _)| name).collect())
    }

    /// Makes a provisional copy an ordinary one if a container has changed it. Returns whether it is ordinary now. Files
    /// that were not touched since an earlier call began, at `checked_at`, are not read again.
    pub fn keep_if_written(&self, name: &CopyName, checked_at: Option<SystemTime>) -> Result<bool, Error> {
        if self.stage(name)? != CopyStage::Provisional {
            return Ok(true);
        }
        let since = checked_at.and_then(|at| (at - CLOCK_MARGIN).duration_since(UNIX_EPOCH).ok());
        let since = since.map_or(i64::MIN, |since| since.as_secs().cast_signed());
        if !self.is_written(name, since)? {
            return Ok(false);
        }
        // A deploy that was under way looks like a write. The first search does without the lock, which delays starts.
        let drafts = self.lock_drafts();
        let is_written = self.is_written(name, since)?;
        drop(drafts);
        if is_written {
            self.set_stage(name, CopyStage::Used)?;
        }
        Ok(is_written)
    }

    fn is_written(&self, name: &CopyName, since_secs: i64) -> Result<bool, Error> {
        let (top, record_path) = (self.path(name), self.marks.record_of(name));
        let mut supplied = match fs::read(&record_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Default::default(),
            bytes => Record::decode(&bytes.at("read", &record_path)?).items,
        };
        let volume = File::open(&top).at("open", &top)?;
        let mut is_changed = false;
        Tree::open(&top)?.walk(|path, entry| {
            let path = Path::new(std::ffi::OsStr::from_bytes(path));
            let recorded = supplied.remove(path).map(|item| item.content);
            let is_mount_point = entry.file_type() == FileType::RegularFile
                && (entry.stat.stx_size, entry.stat.stx_mtime.tv_sec) == (0, 0);
            is_changed = match recorded {
                _ if is_changed => true,
                _ if path.iter().any(|name| name == "__pycache__") => false,
                None => !entry.is_directory() && !is_mount_point,
                Some(content) if entry.is_directory() => content != Content::Folder,
                Some(_) if entry.stat.stx_ctime.tv_sec < since_secs => false,
                Some(_) => look(&volume, path).at("read", &top)?.map(|(item, _)| item.content) != recorded,
            };
            Ok(())
        })?;
        Ok(is_changed || supplied.values().any(|deleted| deleted.content != Content::Folder))
    }
}

//! The stages of a copy. One that a move or a restore fills is partial, complete, and then used. A provisional one
//! becomes used by its first write. A restore in place makes the copy that it replaces partial again.
//!
//! A node can receive outdated orders, for example after the cluster was restored from a backup. So the node records
//! which directories it may overwrite or delete by itself, and which ones replicas may use.

use std::fs::File;
use std::path::PathBuf;

use file_tree::removal;

use super::marks::Mark;
use super::{CopyName, Owner, VolumeStore};
use crate::error::{At, Error};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyStage {
    /// No container has changed the files of the deploys, as far as is known. The node may delete the copy.
    Provisional,
    /// The content is incomplete.
    Partial,
    /// The last pass or the restore has succeeded, and no replica has used the copy yet.
    Complete,
    /// A replica may have written to it. This includes all directories that did not begin as partial ones.
    #[default]
    Used,
}

impl VolumeStore {
    /// Creates an empty directory in [`CopyStage::Partial`], and returns its path. An existing one is not changed.
    pub fn create_partial(&self, name: &CopyName) -> Result<PathBuf, Error> {
        // The source or the archive has the real owner and permissions.
        self.create_in(CopyStage::Partial, name, |_| Ok(Owner { uid: 0, gid: 0, mode: 0o700 }))
    }

    pub fn stage(&self, name: &CopyName) -> Result<CopyStage, Error> {
        let _changes = self.changes.lock();
        Ok(self.mark(name)?.stage)
    }

    /// Changes the stage durably. [`CopyStage::Used`] is final, and a partial copy cannot reach it.
    pub fn set_stage(&self, name: &CopyName, stage: CopyStage) -> Result<(), Error> {
        // Checked without the lock: every container start calls this, and should not wait while another volume is
        // created.
        if stage == CopyStage::Used && self.mark(name)?.stage == CopyStage::Used {
            return Ok(());
        }
        let _changes = self.changes.lock();
        let (mark, path) = (self.mark(name)?, self.path(name));
        match (mark.stage, stage) {
            (from, to) if from == to => Ok(()),
            (CopyStage::Used, _) => Err(Error::Used { path }),
            (CopyStage::Partial, CopyStage::Used) => {
                Err(Error::Partial { path, mark: self.marks.directory().join(name.as_str()) })
            }
            (CopyStage::Complete, CopyStage::Used) => {
                self.receive_record(name)?;
                self.marks.overwrite(name, &Mark { stage, ..mark })
            }
            (CopyStage::Provisional | CopyStage::Partial | CopyStage::Complete, _) => {
                self.marks.overwrite(name, &Mark { stage, ..mark })
            }
        }
    }

    /// Deletes the data of a copy. It stays as an empty partial one, so that no replica takes it for a new volume.
    pub fn give_up(&self, name: &CopyName) -> Result<(), Error> {
        let changes = self.changes.lock();
        self.marks.write(name, &Mark { stage: CopyStage::Partial, ..self.mark(name)? })?;
        drop(changes);
        self.clear_partial(name)
    }

    /// Deletes the content of a copy if it is partial. The directory stays, so that nothing creates it as a new volume.
    pub fn clear_partial(&self, name: &CopyName) -> Result<(), Error> {
        if self.stage(name)? != CopyStage::Partial {
            return Ok(());
        }
        let path = self.path(name);
        let directory = File::open(&path).at("open", &path)?;
        removal::empty(&directory).at("empty", &path)?;
        directory.sync_all().at("flush", &path)
    }

    fn mark(&self, name: &CopyName) -> Result<Mark, Error> {
        match self.marks.read(name)?.unwrap_or_default() {
            mark if mark.is_removing => Err(Error::Removing { path: self.path(name) }),
            mark => Ok(mark),
        }
    }
}

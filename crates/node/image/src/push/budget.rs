//! Bounds the pushed parts and uploads of one owner that are not part of an image yet.
//!
//! An empty file `<root>/pushed-by/<owner>/<name>` says that the owner has written `<root>/pushed/<name>`. The oldest
//! files make room for new ones, so an abandoned push never blocks the next one.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use image_archive::{At, IoError};
use image_name::Digest;

use crate::store::Inner;

/// The space that a file takes at least, so that the budget also bounds the number of files.
const MIN_FILE_BYTES: u64 = 4096;
/// The space that is added to each budget, for these small files and for manifests.
const MARGIN_BYTES: u64 = 1 << 20;

/// The most that the unfinished pushes of an owner may take.
#[derive(Clone, Debug)]
pub struct Budget {
    pub owner: String,
    pub bytes: u64,
}

impl Inner {
    /// Records that the owner has written a file in `pushed`, and removes its oldest files beyond the budget.
    pub(super) fn charge(&self, budget: &Budget, file: &Path) -> Result<(), IoError> {
        let dir = self.root.join("pushed-by").join(Digest::of(budget.owner.as_bytes()).hex());
        fs::create_dir_all(&dir).at("create", &dir)?;
        let marker = dir.join(file.file_name().unwrap_or_default());
        File::create(&marker).at("create", &marker)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&dir).at("list", &dir)? {
            let entry = entry.at("list", &dir)?;
            let path = self.root.join("pushed").join(entry.file_name());
            match fs::metadata(&path).and_then(|found| Ok((found.modified()?, found.len()))) {
                Ok((modified, bytes)) => files.push((modified, bytes.max(MIN_FILE_BYTES), path)),
                // The file has become part of an image, or has expired.
                Err(error) if error.kind() == io::ErrorKind::NotFound => remove(&entry.path())?,
                Err(error) => return Err(error).at("look at", &path),
            }
        }
        // Times of files are coarse, so the one that is being written is put first explicitly.
        files.sort_by_key(|(modified, _, path)| std::cmp::Reverse((path == file, *modified)));
        let mut room = budget.bytes.saturating_add(MARGIN_BYTES);
        for (_, bytes, path) in files {
            match room.checked_sub(bytes) {
                Some(left) => room = left,
                None => remove(&path)?,
            }
        }
        Ok(())
    }
}

/// Removes a file, unless a concurrent upload has done so.
fn remove(path: &Path) -> Result<(), IoError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error).at("remove", path),
        Ok(()) | Err(_) => Ok(()),
    }
}

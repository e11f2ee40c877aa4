//! Copies of volumes that are folders of this host ([`model::HostFolder`]).
//!
//! The directory of such a copy has only a link to the folder. Backups and conversions read the folder; nothing else
//! follows the link, so the deletion of the copy leaves the folder as it is.

use std::{
    io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use model::{Assignment, CopyId, Mount};
use volumes::{Error, LocalVolume};

use super::volume_owners::first_owner;
use crate::host::{Host, error::Failure, paths::granted_folders::Confined};

const LINK: &str = "host-folder";

/// A tree of more empty folders than this was made by a program, and not by mounts.
const MAX_EMPTY_FOLDERS: usize = 100;

impl Host {
    /// Creates the copies for the pinned paths of a replica, which the guard has checked.
    pub(in crate::host) fn create_folder_copies(&self, assignment: &Assignment) -> Result<(), Failure> {
        for mount in assignment.template.mounts() {
            // Its container could change the link.
            if let Mount::Volume { name, .. } = mount
                && assignment.volumes.get(name).is_some_and(|id| id.is_host_folder())
            {
                return Err(Failure::HostFolder { volume: name.clone() });
            }
        }
        for folder in assignment.template.host_folders() {
            self.volumes.create_with(&self.copy_of(assignment, folder.volume)?, |new| {
                let path = Path::new(folder.path);
                // Restricted replicas control the links below their granted folder.
                let trusted = Confined::of(assignment.restriction.as_deref(), path).map_or(path, |it| it.top);
                let resolved = trusted.canonicalize().unwrap_or_else(|_| trusted.to_owned());
                let resolved: PathBuf =
                    resolved.iter().chain(path.iter().skip(trusted.iter().count())).collect();
                symlink(resolved, new.join(LINK))?;
                Ok(first_owner(None, (0, 0)))
            })?;
        }
        Ok(())
    }

    /// Returns the folder for which a copy stands. `None` for other copies.
    pub(crate) fn folder_of(&self, id: CopyId) -> Option<PathBuf> {
        let (all, end) = (id.is_host_folder().then(|| self.list_copies())?.ok()?, format!(".{id}"));
        let copy = all.iter().find(|copy| copy.name.as_str().ends_with(&end))?;
        self.volumes.path(&copy.name).join(LINK).read_link().ok()
    }
}

/// Opens the data of the copy with this directory.
pub(in crate::host) fn open(directory: &Path, id: CopyId) -> Result<LocalVolume, Error> {
    if !id.is_host_folder() {
        return LocalVolume::open(directory);
    }
    let path = directory.join(LINK);
    let path = path.read_link().map_err(|_| Error::Missing { path })?;
    if path.is_file() {
        let source = io::Error::other("it is a single file; mount its folder, or move it into the project");
        return Err(Error::Io { doing: "copy", path, source });
    }
    LocalVolume::open_without_links(&path)
}

/// Returns a text that identifies the file or folder at a path, unless it has no content.
pub(crate) fn content_at(path: &Path) -> io::Result<Option<String>> {
    let found = match path.metadata() {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        found => found?,
    };
    let has_content = !found.is_dir() || has_files(path, &mut { MAX_EMPTY_FOLDERS })?;
    Ok(has_content.then(|| format!("{} {}.{}", found.ino(), found.ctime(), found.ctime_nsec())))
}

fn has_files(folder: &Path, folders_left: &mut usize) -> io::Result<bool> {
    for entry in folder.read_dir()? {
        let entry = entry?;
        *folders_left -= 1;
        if *folders_left == 0 || !entry.file_type()?.is_dir() || has_files(&entry.path(), folders_left)? {
            return Ok(true);
        }
    }
    Ok(false)
}

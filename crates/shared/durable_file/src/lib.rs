//! Replaces small files atomically: after a crash, a file has either its old or its new contents.
//!
//! The new contents are written to a temporary file (the draft), which is synced and then renamed. A rename is durable
//! once the directory is synced as well (fsync(2)).
//!
//! The Raft log and the folder of certificates do not use this crate: their tests simulate a crash between any two
//! steps, so they execute the steps on a replaceable disk.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

/// Replaces a file; the change is durable when this returns. The file is readable by its owner only. The draft is
/// `path.tmp`, so only one process at a time may write the file.
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".tmp");
    replace_from(&PathBuf::from(draft), path, contents)
}

/// Replaces a file that several writers may replace at the same time. Each needs its own `draft`, on the same file
/// system.
pub fn replace_from(draft: &Path, path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let written = write(draft, contents.as_ref()).and_then(|()| fs::rename(draft, path));
    if written.is_err() {
        // The draft may have filled the disk, and may contain a secret. The error of the write is more useful than one
        // of this removal.
        let _ = fs::remove_file(draft);
    }
    written.and_then(|()| sync_folder_of(path))
}

/// Removes a file; the removal is durable when this returns. Succeeds if there is no file.
pub fn remove(path: &Path) -> io::Result<()> {
    remove_if_there(path)?;
    sync_folder_of(path)
}

fn write(draft: &Path, contents: &[u8]) -> io::Result<()> {
    // An existing draft is not reused: other processes may have it open.
    remove_if_there(draft)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(draft)?;
    file.write_all(contents)?;
    file.sync_all()
}

/// Removes a file, but not durably. Succeeds if there is no file.
pub fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_folder_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn files_are_replaced_atomically_and_readable_by_their_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        // A draft that a crash left, readable by others.
        fs::write(folder.path().join("key.tmp"), "a longer text, half of it").unwrap();
        for text in ["one", "two"] {
            replace(&path, text).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(folder.path()), ["key"]);
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert!(names(folder.path()).is_empty());
    }

    #[test]
    fn a_failed_replacement_leaves_no_draft() {
        let folder = tempfile::tempdir().unwrap();
        // A file cannot replace a directory.
        let taken = folder.path().join("taken");
        fs::create_dir(&taken).unwrap();
        replace_from(&folder.path().join("draft"), &taken, "text").unwrap_err();
        assert_eq!(names(folder.path()), ["taken"]);
    }
}

//! Errors of the files of images, with their paths and with advice.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// A failed system call on a file of the store or of the caller.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} {}{}", path.display(), advice(source))]
pub struct IoError {
    pub doing: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl IoError {
    pub fn new(doing: &'static str, path: &Path, source: impl Into<io::Error>) -> IoError {
        IoError { doing, path: path.to_owned(), source: source.into() }
    }
}

/// Returns advice for errors with a single well-known solution.
pub fn advice(error: &io::Error) -> &'static str {
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::NOSPC | Errno::DQUOT) => {
            " (the disk is full and nothing was kept: free space or remove images, then try again)"
        }
        Some(Errno::ROFS) => " (the file system is read-only: put the store on a writable one)",
        Some(Errno::PERM | Errno::ACCESS) => " (the image store has to be used by root)",
        Some(Errno::OPNOTSUPP) => {
            " (the file system lacks what overlayfs needs: put the store on ext4, xfs or btrfs)"
        }
        _ => "",
    }
}

/// Adds the operation and the path to an error.
pub trait At<T> {
    fn at(self, doing: &'static str, path: &Path) -> Result<T, IoError>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, doing: &'static str, path: &Path) -> Result<T, IoError> {
        self.map_err(|error| IoError::new(doing, path, error))
    }
}

//! The files on disk that unlock data keys and backups.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use crate::{
    RandomError,
    seal::{KeyFile, KeyFileError},
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} cannot be {action}", path.display())]
    Io { path: PathBuf, action: &'static str, source: io::Error },
    #[error("{} can be read by other users (mode {mode:03o}); make it private: chmod 600", path.display())]
    Exposed { path: PathBuf, mode: u32 },
    #[error("{} cannot be used", path.display())]
    Invalid { path: PathBuf, source: KeyFileError },
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// Returns the key file, or `None` if it does not exist. Fails if other users can read it.
pub fn read(path: &Path) -> Result<Option<KeyFile>, Error> {
    let failed = |source| Error::Io { path: path.to_owned(), action: "read", source };
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(Error::Exposed { path: path.to_owned(), mode });
    }
    let text = zeroize::Zeroizing::new(fs::read_to_string(path).map_err(failed)?);
    let key = KeyFile::decode(&text);
    key.map(Some).map_err(|source| Error::Invalid { path: path.to_owned(), source })
}

/// Returns the key file. Creates it if it does not exist, readable only for this user and durable.
pub fn read_or_create(path: &Path) -> Result<KeyFile, Error> {
    if let Some(key) = read(path)? {
        return Ok(key);
    }
    let key = KeyFile::make()?;
    let written = durable_file::replace(path, key.encode().as_bytes());
    written.map_err(|source| Error::Io { path: path.to_owned(), action: "written", source })?;
    Ok(key)
}

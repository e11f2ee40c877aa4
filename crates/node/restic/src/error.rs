//! Errors of this crate. Each is one complete line without secrets, because it leaves the process as text.

use error_chain::{chain, one_line};
use rustic_core::{ErrorKind, RusticError};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the destination already has backups; use their recovery key, or choose another destination")]
    Exists,
    #[error(
        "the destination has no backup repository; check its address, and that a shared folder is mounted"
    )]
    Missing,
    #[error("the key does not open the backups at this destination; use the key from their setup")]
    WrongKey,
    #[error("the backup destination is read-only here")]
    ReadOnly,
    #[error("{0}")]
    Invalid(String),
    /// `is_refusal`: the storage works, but declines the request, as for lack of space or of a permission.
    #[error("cannot {doing} {place}: {reason}")]
    Storage { doing: &'static str, place: String, reason: String, is_refusal: bool },
    #[error("the backup {0} does not exist; choose another one")]
    NoSnapshot(String),
    #[error("the backup does not contain {0:?}")]
    NoPath(String),
    /// A local file cannot be read or written.
    #[error("{0}")]
    Files(String),
    #[error(
        "the blocks that change during the backup need a temporary copy, but there is {0}; free space, stop the service for the backup, or use a file system with reflinks (XFS, btrfs)"
    )]
    NoRoom(String),
    /// A restore does not fit. Callers add advice, which depends on what is restored.
    #[error("{0}")]
    NoSpace(volumes::Shortage),
    #[error("the service could not be kept frozen: {0}")]
    Freeze(String),
    #[error(
        "the destination lacks data of the new backup, which is therefore not stored; check the backups, then try again"
    )]
    Incomplete,
    /// Has the ids of the snapshots that lack data.
    #[error("no space is freed while backups lack data; back up again, and remove those that stay damaged: {}", .0.join(", "))]
    Damaged(Vec<String>),
    #[error("the stored data is unusable ({0}); check the backups, then try again")]
    Data(String),
}

impl From<Box<RusticError>> for Error {
    fn from(error: Box<RusticError>) -> Error {
        let text = error.display_log();
        let message = text.trim_start_matches("Error: ").split(" (kind: ").next().unwrap_or_default();
        Error::Data(one_line(message))
    }
}

impl From<Error> for Box<RusticError> {
    fn from(error: Error) -> Box<RusticError> {
        RusticError::new(
            ErrorKind::Backend,
            if let Error::Data(text) = error { text } else { error.to_string() },
        )
    }
}

impl From<volumes::Error> for Error {
    fn from(error: volumes::Error) -> Error {
        if let volumes::Error::NoSpace(shortage) = error {
            return Error::NoSpace(shortage);
        }
        let own = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        own.cloned().unwrap_or_else(|| Error::Files(one_line(&chain(&error))))
    }
}

/// Separates a refusal of the storage, which becomes the value, from all other errors.
pub(crate) fn refusal_of(result: Result<(), Error>) -> Result<Option<Error>, Error> {
    match result {
        Err(refusal @ Error::Storage { is_refusal: true, .. }) => Ok(Some(refusal)),
        result => result.map(|()| None),
    }
}

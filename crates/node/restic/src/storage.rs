//! The places that store objects, and their four operations.

mod folder;
mod s3;
mod signature;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Error;
use crate::progress::Progress;

/// The location of a repository.
#[derive(Clone)]
pub enum Storage {
    /// An existing folder.
    Folder(PathBuf),
    S3 {
        /// `http(s)://HOST[:PORT]/BUCKET[/PREFIX]` or `http(s)://BUCKET.HOST[:PORT][/PREFIX]`
        url: String,
        /// `None` derives the region from the host name, or learns it from the server.
        region: Option<String>,
        access_key: String,
        secret_key: String,
        /// The third part of temporary credentials.
        session_token: Option<String>,
        /// CAs to trust beside those of the system.
        ca_pem: Option<String>,
    },
}

/// A failed request, with the reason for users.
pub(crate) enum Failure {
    /// The storage works, but declines the request, as for lack of space or of a permission.
    Refused(String),
    Other(String),
}

/// Objects by their keys, which are paths relative to the repository.
pub(crate) trait Store: Send + Sync {
    /// Stores an object atomically and durably.
    fn put(&self, key: &str, content: Bytes) -> Result<(), Failure>;
    /// Returns an object, or as much of a range as it has; `None` if it does not exist.
    fn get(&self, key: &str, range: Option<Range<u32>>) -> Result<Option<Bytes>, Failure>;
    /// Returns the keys and sizes of all objects below a folder.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure>;
    /// Deletes an object, if it exists.
    fn delete(&self, key: &str) -> Result<(), Failure>;
}

impl Storage {
    pub(crate) fn connect(&self, progress: Arc<Progress>) -> Result<Arc<dyn Store>, Error> {
        Ok(match self {
            Storage::Folder(path) => Arc::new(folder::Folder(path.clone())),
            Storage::S3 { url, region, access_key, secret_key, session_token, ca_pem } => {
                let keys = signature::Keys {
                    access: access_key.clone(),
                    secret: secret_key.clone(),
                    token: session_token.clone(),
                };
                Arc::new(
                    s3::Bucket::new(url, region.clone(), keys, ca_pem.clone(), progress)
                        .map_err(Error::Invalid)?,
                )
            }
        })
    }

    pub(crate) fn address(&self) -> String {
        match self {
            Storage::Folder(path) => path.display().to_string(),
            Storage::S3 { url, .. } => url.trim_end_matches('/').to_owned(),
        }
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address())
    }
}

//! The id of the cluster: one line in the file `cluster` in the data directory, chosen once.
//!
//! Agents remember the id and reject servers of other clusters, so that a wrong or emptied data directory cannot stop
//! their replicas. Therefore a server refuses to create a new log where the file exists: agents would accept the empty
//! cluster with the old id. The file `beginning` marks a first start that was interrupted, which may be repeated.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use model::ClusterId;

const FILE: &str = "cluster";
const BEGINNING: &str = "beginning";

#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    #[error(
        "{} belongs to cluster {cluster}, but its log is missing. A new server here would have the id of \
         that cluster without its services, so nothing was changed. Restore the log; or, if other servers \
         are left, move the directory away and join again; or restore a backup into an empty directory; or, \
         if nothing of the cluster is left, remove {} and start again", dir.display(), dir.join(FILE).display()
    )]
    LogGone { dir: PathBuf, cluster: String },
    #[error("the first start in {} cannot be recorded", dir.display())]
    Io { dir: PathBuf, source: io::Error },
}

/// Prepares the creation of the first log. Fails if the directory had one.
pub(crate) fn begin_creation(dir: &Path) -> Result<(), CreateError> {
    let failed = |source| CreateError::Io { dir: dir.to_owned(), source };
    if dir.join(BEGINNING).exists() {
        return Ok(());
    }
    match fs::read_to_string(dir.join(FILE)) {
        Ok(text) => Err(CreateError::LogGone { dir: dir.to_owned(), cluster: text.trim().to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            durable_file::replace(&dir.join(BEGINNING), "").map_err(failed)
        }
        Err(error) => Err(failed(error)),
    }
}

/// Ends the creation of the first log.
pub(crate) fn end_creation(dir: &Path) -> Result<(), CreateError> {
    match dir.join(BEGINNING).exists() {
        true => durable_file::remove(&dir.join(BEGINNING))
            .map_err(|source| CreateError::Io { dir: dir.to_owned(), source }),
        false => Ok(()),
    }
}

/// Returns the id in `dir`. Stores `drawn` if there is none.
pub(crate) fn load_or_store(dir: &Path, drawn: ClusterId) -> io::Result<ClusterId> {
    let path = dir.join(FILE);
    match fs::read_to_string(&path) {
        Ok(text) => text.trim().parse().map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            durable_file::replace(&path, format!("{drawn}\n"))?;
            Ok(drawn)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_chosen_once() {
        let dir = tempfile::tempdir().unwrap();
        let first = ClusterId(7);
        assert_eq!(load_or_store(dir.path(), first).unwrap(), first);
        assert_eq!(load_or_store(dir.path(), ClusterId(8)).unwrap(), first);
        fs::write(dir.path().join("cluster"), "garbage").unwrap();
        assert!(load_or_store(dir.path(), ClusterId(8)).unwrap_err().to_string().contains("garbage"));
    }
}

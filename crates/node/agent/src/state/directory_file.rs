//! The directory on disk, so that replicas can reach other hosts after a restart without a server.

use std::{io, path::Path};

use error_chain::chain;
use model::Directory;
use proto::directory::{decode_directory, encode_directory};

/// Returns an empty directory if the file is missing or damaged. A leader sends a new one in any case.
pub(crate) fn read(path: &Path) -> Directory {
    let read = std::fs::read(path).and_then(|bytes| decode_directory(&bytes).map_err(io::Error::other));
    read.unwrap_or_else(|error| {
if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(error = chain(&error), path = %path.display(), "cannot read the directory of nodes");
}
Directory::default()
})
}

pub(crate) fn write(path: &Path, directory: &Directory) -> io::Result<()> {
    durable_file::replace(path, encode_directory(directory))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use model::{DirectoryEntry, Name, NodeId};

    use super::*;

    #[test]
    fn reads_the_written_directory_and_an_empty_one_if_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("directory");
        assert_eq!(read(&path), Directory::default());
        let listing = DirectoryEntry {
            name: Name::new("n1").unwrap(),
            address: [192, 0, 2, 1].into(),
            subnet: "10.64.0.0/23".parse().ok(),
            endpoints: None,
            replicas: Default::default(),
            callers: None,
            encryption: Default::default(),
            kept: Default::default(),
            other_addresses: Default::default(),
        };
        let directory = Directory::restored(
            BTreeMap::from([(NodeId(1), Arc::new(listing))]),
            BTreeMap::new(),
            Arc::default(),
        );
        write(&path, &directory).unwrap();
        assert_eq!(read(&path), directory);
        std::fs::write(&path, b"nonsense").unwrap();
        assert_eq!(read(&path), Directory::default());
    }
}

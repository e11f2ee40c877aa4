//! Lists snapshots, and walks through their trees.

use std::path::{Path, PathBuf};

use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{Id, TreeId};

use crate::access::Repository;
use crate::error::Error;
use crate::index::Indexed;

/// The host name of all snapshots. restic groups snapshots by it, and volumes move between hosts.
pub(crate) const HOST: &str = "wharf";

/// A stored backup of folders at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// 64 hexadecimal digits.
    pub id: String,
    pub time_unix_ms: u64,
    /// Sorted, like the tags.
    pub paths: Vec<String>,
    pub tags: Vec<String>,
    /// The size of all files.
    pub bytes: u64,
    /// The growth of the repository, after compression.
    pub added_bytes: u64,
}

impl Snapshot {
    pub(crate) fn new(id: Id, file: &SnapshotFile) -> Snapshot {
        Snapshot {
            id: id.to_hex().to_string(),
            time_unix_ms: file.time.timestamp().as_millisecond().try_into().unwrap_or(0),
            paths: file.paths.iter().cloned().collect(),
            tags: file.tags.iter().cloned().collect(),
            bytes: file.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed),
            added_bytes: file.summary.as_ref().map_or(0, |summary| summary.data_added_packed),
        }
    }
}

impl Repository {
    /// Returns the readable snapshots of wharf, oldest first.
    pub fn snapshots(self) -> Result<Vec<Snapshot>, Error> {
        self.run(|| {
            let rustic = self.rustic()?;
            let files =
                rustic.stream_files::<SnapshotFile>()?.flatten().filter(|(_, file)| file.hostname == HOST);
            let mut snapshots: Vec<_> = files.map(|(id, file)| Snapshot::new(*id, &file)).collect();
            snapshots.sort_by(|a, b| (a.time_unix_ms, &a.id).cmp(&(b.time_unix_ms, &b.id)));
            Ok(snapshots)
        })
    }

    pub(crate) fn root_of(&self, snapshot: &str) -> Result<TreeId, Error> {
        let file = snapshot.parse().and_then(|id: Id| self.rustic()?.get_file::<SnapshotFile>(&id.into()));
        file.map(|file| file.tree).map_err(|_| Error::NoSnapshot(snapshot.to_owned()))
    }
}

/// Returns the entries of a directory. Other nodes have none.
pub(crate) fn children(index: &Indexed, node: &Node) -> Result<Vec<Node>, Error> {
    node.subtree.map_or(Ok(Vec::new()), |tree| Ok(index.get_tree(&tree)?.nodes))
}

/// Returns the node at a path; `None` if the snapshot does not have the path.
pub(crate) fn find(index: &Indexed, root: TreeId, path: &Path) -> Result<Option<Node>, Error> {
    let mut node = Some(index.node_from_path(root, Path::new(""))?);
    for name in path.iter().filter(|name| *name != "/") {
        let Some(parent) = &node else { break };
        node = children(index, parent)?.into_iter().find(|child| child.name() == name);
    }
    Ok(node)
}

/// Visits a node and everything below it, in the order in which they were saved.
pub(crate) fn walk(
    index: &Indexed,
    path: PathBuf,
    top: &Node,
    mut visit: impl FnMut(&Path, &Node) -> Result<(), Error>,
) -> Result<(), Error> {
    visit(&path, top)?;
    let mut open = vec![(path, children(index, top)?.into_iter())];
    while let Some((directory, nodes)) = open.last_mut() {
        let Some(node) = nodes.next() else {
            open.pop();
            continue;
        };
        let path = directory.join(node.name());
        visit(&path, &node)?;
        open.push((path, children(index, &node)?.into_iter()));
    }
    Ok(())
}

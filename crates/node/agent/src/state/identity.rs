//! The identity of this node: its id, its cluster and the subnet that the cluster assigned. A text file beside the
//! ledger.
//!
//! The file survives the loss of the ledger. With the same node id, the node then receives its old assignments again.
//! With the stored cluster id, the node refuses a server that lost its state or belongs to another cluster, and whose
//! empty set of assignments would stop all replicas.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use model::{ClusterId, NodeId, Subnet};
use parking_lot::Mutex;

/// The name of the file in the agent's data directory.
pub(crate) const FILE: &str = "identity";

#[derive(Debug)]
pub(crate) struct Identity {
    path: PathBuf,
    stored: Mutex<IdentityRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IdentityRecord {
    node: NodeId,
    cluster: Option<ClusterId>,
    /// The subnet for replicas that the cluster assigned.
    subnet: Option<Subnet>,
}

/// The reason why this node refuses a server or a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "this node belongs to cluster {ours}, but the server to cluster {theirs} (did it lose its data?); \
         replicas keep running. To move the node to the other cluster, which then stops the replicas that it does not \
         know, remove {} and restart the agent", path.display()
    )]
    OtherCluster { ours: ClusterId, theirs: ClusterId, path: PathBuf },
    #[error(
        "{} has the node id {ours}, but the certificate is for node {certified}; join the cluster with \
         `wharf join --again`, which keeps the volumes", path.display()
    )]
    OtherNode { ours: NodeId, certified: NodeId, path: PathBuf },
    #[error("cannot use the identity file {}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Returns the subnet that the cluster assigned to the node with this data directory, if any.
pub fn known_subnet(data: &Path) -> Option<Subnet> {
    read(&fs::read_to_string(data.join(FILE)).ok()?)?.subnet
}

/// Returns the node of the agent with this data folder, and its cluster once it has had a session.
pub fn known_node(data: &Path) -> Option<(NodeId, Option<ClusterId>)> {
    read(&fs::read_to_string(data.join(FILE)).ok()?).map(|record| (record.node, record.cluster))
}

impl Identity {
    /// Reads the identity. Creates it with the id from `node` if the file does not exist.
    pub(crate) fn open<E: From<IdentityError>>(
        path: PathBuf,
        node: impl FnOnce() -> Result<NodeId, E>,
    ) -> Result<Identity, E> {
        let failed = |source| IdentityError::File { path: path.clone(), source };
        let stored = match fs::read_to_string(&path) {
            Ok(text) => read(&text).ok_or_else(|| {
                failed(io::Error::other("it has no line `node ID`; remove the file if it cannot be repaired"))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let stored = IdentityRecord { node: node()?, cluster: None, subnet: None };
                write(&path, stored).map_err(failed)?;
                stored
            }
            Err(error) => return Err(failed(error).into()),
        };
        Ok(Identity { path, stored: Mutex::new(stored) })
    }

    pub(crate) fn node(&self) -> NodeId {
        self.stored().node
    }

    pub(crate) fn subnet(&self) -> Option<Subnet> {
        self.stored().subnet
    }

    /// Stores the subnet that the cluster assigned.
    pub(crate) fn store_subnet(&self, subnet: Subnet) -> Result<(), IdentityError> {
        let mut stored = self.stored();
        let settled = IdentityRecord { subnet: Some(subnet), ..*stored };
        write(&self.path, settled)
            .map_err(|source| IdentityError::File { path: self.path.clone(), source })?;
        *stored = settled;
        Ok(())
    }

    /// Checks that a certificate, if there is one, was issued for this node.
    pub(crate) fn check_certificate(&self, certified: Option<NodeId>) -> Result<(), IdentityError> {
        let ours = self.node();
        match certified.filter(|certified| *certified != ours) {
            None => Ok(()),
            Some(certified) => Err(IdentityError::OtherNode { ours, certified, path: self.path.clone() }),
        }
    }

    /// Checks the cluster id of a server. The first server that the node connects to determines its cluster.
    pub(crate) fn accept_cluster(&self, theirs: ClusterId) -> Result<(), IdentityError> {
        let mut stored = self.stored();
        match stored.cluster {
            Some(ours) if ours == theirs => Ok(()),
            Some(ours) => Err(IdentityError::OtherCluster { ours, theirs, path: self.path.clone() }),
            None => {
                let joined = IdentityRecord { cluster: Some(theirs), ..*stored };
                write(&self.path, joined)
                    .map_err(|source| IdentityError::File { path: self.path.clone(), source })?;
                *stored = joined;
                Ok(())
            }
        }
    }

    fn stored(&self) -> parking_lot::MutexGuard<'_, IdentityRecord> {
        self.stored.lock()
    }
}

fn read(text: &str) -> Option<IdentityRecord> {
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
    let cluster = value("cluster").map(|id| id.trim().parse()).transpose().ok()?;
    let subnet = value("subnet").map(|subnet| subnet.trim().parse()).transpose().ok()?;
    Some(IdentityRecord { node: value("node")?.trim().parse().ok()?, cluster, subnet })
}

fn write(path: &Path, stored: IdentityRecord) -> io::Result<()> {
    let cluster = stored.cluster.map(|cluster| format!("cluster {cluster}\n")).unwrap_or_default();
    let subnet = stored.subnet.map(|subnet| format!("subnet {subnet}\n")).unwrap_or_default();
    durable_file::replace(path, format!("node {}\n{cluster}{subnet}", stored.node))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path, drawn: u64) -> Result<Identity, IdentityError> {
        Identity::open(path.to_owned(), || Ok(NodeId(drawn)))
    }

    #[test]
    fn stores_the_first_cluster_and_refuses_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity");
        let (first, other) = (ClusterId(1), ClusterId(2));
        let identity = open(&path, 5).unwrap();
        identity.accept_cluster(first).unwrap();
        let again = open(&path, 6).unwrap();
        assert_eq!(again.node(), NodeId(5));
        again.accept_cluster(first).unwrap();
        let refused = again.accept_cluster(other).unwrap_err().to_string();
        again.store_subnet("10.64.2.0/23".parse().unwrap()).unwrap();
        assert_eq!(open(&path, 7).unwrap().subnet(), Some("10.64.2.0/23".parse().unwrap()));
        assert!(refused.contains(&first.to_string()) && refused.contains(&other.to_string()), "{refused}");
    }

    #[test]
    fn errors_name_a_damaged_identity_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity");
        for text in ["", "node x", "cluster 0000000000001", "node 0000000000001\ncluster y"] {
            fs::write(&path, text).unwrap();
            let refused = open(&path, 1).unwrap_err().to_string();
            assert!(refused.contains("identity"), "{text:?}: {refused}");
        }
    }
}

//! The comparison of a restored state with the replicas that nodes have kept running. See `store/src/apply/after_restore.rs`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Amount, CopyId, Generation, Name, NodeId, ReplicaId, RevisionNumber, ServiceKey, Slot};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AfterRestore {
    /// The nodes that have not connected since the restore.
    pub unchecked: BTreeSet<NodeId>,
    /// The generation of each service in the backup.
    pub generations: BTreeMap<ServiceKey, Generation>,
    /// The services that were deployed after the backup, each with the last revision that the backup has.
    pub outdated: BTreeMap<ServiceKey, RevisionNumber>,
}

/// A replica that an earlier leader has told a node to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningReplica {
    pub id: ReplicaId,
    pub service: ServiceKey,
    pub slot: Slot,
    pub revision: RevisionNumber,
    pub volumes: BTreeMap<Name, CopyId>,
    /// The resources of the template that the node runs. `None` if the agent does not report them.
    pub reserved: Option<Amount>,
}

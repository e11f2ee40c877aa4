//! Pinned host paths: folders of one node with data.
//!
//! A shared volume stands for each, so placement, drains, backups and problems need no rules of their own. Its first
//! copy is the folder itself, which wharf never moves or deletes. A conversion or a restore gives the volume an ordinary
//! copy, and replicas then mount that instead of the path.
//!
//! An *exclusive* folder belongs to its namespace. A restore on its node makes another copy of the kind
//! [`crate::CopyKind::HostFolder`], whose files the node puts into the folder when that copy becomes the current one.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use crate::{CopyId, CopyKind, Creation, Mount, Name, NodeId, ReplicaTemplate, Volume};

/// The mount of a pinned host path.
#[derive(Clone, Copy, Debug)]
pub struct HostFolder<'a> {
    pub volume: &'a Name,
    pub path: &'a str,
    pub read_only: bool,
    pub exclusive: bool,
}

impl HostFolder<'_> {
    /// Whether one of the two mounts sees what the other one writes.
    pub fn overlaps(self, other: HostFolder<'_>) -> bool {
        let (own, theirs) = (Path::new(self.path), Path::new(other.path));
        (own.starts_with(theirs) || theirs.starts_with(own)) && !(self.read_only && other.read_only)
    }
}

/// The answers of the nodes about one path, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderSurvey {
    /// The nodes on which it has content. Equal texts mean that they see the same folder, as with NFS.
    pub with_content: BTreeMap<Name, String>,
    pub answered: BTreeSet<Name>,
    /// A process in a container of another engine, such as Docker, that can write to it.
    pub foreign_writers: BTreeMap<Name, String>,
}

impl Mount {
    pub fn is_exclusive_folder(&self) -> bool {
        matches!(self, Mount::HostPath { exclusive: true, .. })
    }
}

impl Volume {
    /// Returns the path of the exclusive folder that has its data. `None` after a conversion.
    pub fn exclusive_folder(&self) -> Option<&str> {
        self.exclusive_path.as_deref().filter(|_| self.is_host_folder())
    }

    /// Returns the kind of the copy that a restore makes on a node.
    pub fn restored_kind(&self, node: NodeId) -> CopyKind {
        match self.exclusive_folder() {
            Some(_) if node == self.current.node => CopyKind::HostFolder,
            Some(_) | None => CopyKind::Directory,
        }
    }
}

impl ReplicaTemplate {
    pub fn host_folders(&self) -> impl Iterator<Item = HostFolder<'_>> {
        self.mounts().filter_map(|mount| {
            let Mount::HostPath { source, read_only, pin, exclusive, .. } = mount else { return None };
            Some(HostFolder {
                volume: pin.as_ref()?,
                path: source,
                read_only: *read_only,
                exclusive: *exclusive,
            })
        })
    }

    /// Returns the template for a replica with these copies, in which converted host paths are volumes.
    pub fn with_copies(mut self: Arc<Self>, copies: &BTreeMap<Name, CopyId>) -> Arc<ReplicaTemplate> {
        let is_converted = |volume: &Name| copies.get(volume).is_some_and(|id| !id.is_host_folder());
        if !self.host_folders().any(|folder| is_converted(folder.volume)) {
            return self;
        }
        for mount in Arc::make_mut(&mut self).containers_mut().flat_map(|container| &mut container.mounts) {
            if let Mount::HostPath { pin: Some(name), target, read_only, .. } = mount.clone()
                && is_converted(&name)
            {
                *mount = Mount::Volume {
                    name,
                    target,
                    read_only,
                    size: None,
                    owner: None,
                    sub_path: None,
                    shared: true,
                    creation: Creation::Immediate,
                    checkout: None,
                };
            }
        }
        self
    }
}

//! The checks for host folders that belong to one namespace ([`model::HostFolder`]).

use std::path::Path;

use model::{Desired, FolderSurvey, HostFolder, Mount, Name, Node, NodeId, Replica, Volume, VolumeKey};
use store::State;

use crate::VolumeError;

/// Refuses a folder as the exclusive one of `volume` if another namespace or Docker uses it. Readers harm nobody.
pub(super) fn check_claim(
    state: &State,
    (volume, folder): (&VolumeKey, HostFolder<'_>),
    node: &Node,
    survey: Option<&FolderSurvey>,
) -> Result<(), VolumeError> {
    if !folder.exclusive || folder.read_only {
        return Ok(());
    }
    let was_claimed = state.volumes().get(volume).is_some_and(|own| own.exclusive_path.is_some());
    let owner = foreign_folders(state, volume, node.info.id).find(|other| match was_claimed {
        // Those that have joined later must not keep the owner from starting again.
        true => overlaps(other, folder.path) && is_claimed(state, &other.key),
        false => overlaps(other, folder.path) || other.key.name == volume.name,
    });
    let (path, node) = (folder.path.to_owned(), node.info.name.clone());
    if let Some(owner) = owner {
        return Err(VolumeError::FolderOwned { path, node, owner: owner.key.clone() });
    }
    match survey.and_then(|survey| survey.foreign_writers.get(&node)) {
        Some(process) => Err(VolumeError::FolderInUse { path, node, process: process.clone() }),
        None => Ok(()),
    }
}

/// Checks a restore of a volume, which goes into its exclusive folder if it has one.
pub(crate) fn check_filling(state: &State, key: &VolumeKey) -> Result<(), VolumeError> {
    let volume = state.volumes().get(key).filter(|volume| volume.exclusive_folder().is_some());
    volume.map_or(Ok(()), |volume| check_filling_on(state, key, volume.current.node))
}

/// Refuses to replace the files of a folder that others also see through another mount. Those would not stop for it.
pub(super) fn check_filling_on(state: &State, key: &VolumeKey, node: NodeId) -> Result<(), VolumeError> {
    let Some(node) = state.node(node).map(|node| &node.info) else { return Ok(()) };
    let path = state.volumes().get(key).and_then(|volume| volume.exclusive_path.as_deref());
    // The copies of a folder outlive the record of its path.
    let is_affected = |other: &&Volume| match path {
        Some(path) => overlaps(other, path),
        None => other.exclusive_folder().is_some() && may_overlap(&key.name, &other.key.name),
    };
    let others = state.volumes().iter().map(|other| &**other);
    let others = others.filter(|other| other.key != *key && other.current.node == node.id);
    let (siblings, foreign): (Vec<_>, Vec<_>) =
        others.filter(is_affected).partition(|other| other.key.namespace == key.namespace);
    if let Some(other) = foreign.first() {
        return Err(VolumeError::FolderShared { node: node.name.clone(), other: other.key.clone() });
    }
    let Some(path) = path else { return Ok(()) };
    if state.has_overlapping_folder(key) || siblings.iter().any(|other| is_claimed(state, &other.key)) {
        return Err(VolumeError::FolderNested(path.to_owned()));
    }
    match state.replicas_on(node.id).find(|replica| writes_otherwise(state, replica, key, path)) {
        Some(writer) => {
            Err(VolumeError::FolderWritten { path: path.to_owned(), service: writer.service.clone() })
        }
        None => Ok(()),
    }
}

/// Whether a replica can write to the folder of a volume through a mount other than that volume.
fn writes_otherwise(state: &State, replica: &Replica, volume: &VolumeKey, path: &str) -> bool {
    let writes = |mount: &Mount| {
        let Mount::HostPath { source, read_only: false, pin, .. } = mount else { return false };
        let is_own = replica.service.namespace == volume.namespace && pin.as_ref() == Some(&volume.name);
        !is_own && are_nested(source, path)
    };
    let template = state.template_of(replica).filter(|_| replica.desired != Desired::Stopped);
    template.is_some_and(|template| template.with_copies(&replica.volumes).mounts().any(writes))
}

/// Whether the names of two host folders allow that one contains the other. Long names are cut off before their hash.
fn may_overlap(one: &Name, other: &Name) -> bool {
    let start = |name: &Name| match name.as_str().split_once("---") {
        Some((start, _hash)) => start.to_owned(),
        None => format!("{name}--"),
    };
    let (one, other) = (start(one), start(other));
    one.starts_with(&other) || other.starts_with(&one)
}

/// Whether a service writes to a volume as its exclusive folder.
pub(super) fn is_claimed(state: &State, volume: &VolumeKey) -> bool {
    mounts(state, volume).any(|mount| mount.exclusive && !mount.read_only)
}

/// Iterates over the folders of other namespaces on a node, except those that services only read.
fn foreign_folders<'a>(
    state: &'a State,
    own: &'a VolumeKey,
    node: NodeId,
) -> impl Iterator<Item = &'a Volume> {
    state.volumes().iter().map(|other| &**other).filter(move |other| {
        other.key.namespace != own.namespace
            && other.is_host_folder()
            && other.current.node == node
            && mounts(state, &other.key).map(|mount| mount.read_only).min() != Some(true)
    })
}

fn mounts<'a>(state: &'a State, volume: &'a VolumeKey) -> impl Iterator<Item = HostFolder<'a>> {
    let templates = state.mounting_services(volume).filter_map(|service| state.target_template(service));
    templates.flat_map(|template| template.host_folders()).filter(|mount| *mount.volume == volume.name)
}

/// Whether a volume is an exclusive folder above, at or below a path.
fn overlaps(volume: &Volume, path: &str) -> bool {
    volume.exclusive_folder().is_some_and(|own| are_nested(own, path))
}

fn are_nested(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

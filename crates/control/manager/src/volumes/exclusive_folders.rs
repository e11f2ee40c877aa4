//! The checks for host folders that belong to one namespace ([`model::HostFolder`]).

use std::path::Path;

use model::{FolderSurvey, HostFolder, Node, NodeId, Volume, VolumeKey};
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

/// Refuses to replace the files of a folder that others also see through another mount. Those would not stop for it.
pub(crate) fn check_filling(state: &State, key: &VolumeKey) -> Result<(), VolumeError> {
    let Some(volume) = state.volumes().get(key) else { return Ok(()) };
    let Some((path, node)) = volume.exclusive_folder().zip(state.node(volume.current.node)) else {
        return Ok(());
    };
    if let Some(owner) = foreign_folders(state, key, node.info.id).find(|other| overlaps(other, path)) {
        let (path, node) = (path.to_owned(), node.info.name.clone());
        return Err(VolumeError::FolderOwned { path, node, owner: owner.key.clone() });
    }
    let mut siblings = state.volumes().of_namespace(&key.namespace).filter(|other| other.key != *key);
    if state.has_overlapping_folder(key)
        || siblings.any(|other| overlaps(other, path) && is_claimed(state, &other.key))
    {
        return Err(VolumeError::FolderNested(path.to_owned()));
    }
    Ok(())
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
    volume
        .exclusive_folder()
        .is_some_and(|own| Path::new(own).starts_with(path) || Path::new(path).starts_with(own))
}

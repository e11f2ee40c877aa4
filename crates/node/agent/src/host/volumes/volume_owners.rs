//! The first content and the owner of volumes.
//!
//! A new volume is a copy of a directory of the image, as in Docker. Unlike there, the directory itself belongs to the
//! user that writes to it. `owner` in the manifest changes the owner of all files. That happens when a container starts,
//! because the previous replica may still run while the next one is prepared.

use std::path::Path;

use image::DirectoryAccess;
use model::{Assignment, ContainerSpec, Mount, Name, ReplicaTemplate};
use volumes::{Owner, Ownership};

use crate::host::{Host, HostError, Sandbox, error::Failure};

/// The permissions of a new volume if the image has no directory there.
const MODE: u32 = 0o755;

/// The containers that decide about a new volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Origin<'a> {
    /// The container whose image has the first content, at `target`: the main container if it mounts the volume, else
    /// `writer`.
    pub(in crate::host) container: &'a Name,
    /// `None` if that container mounts only a folder of the volume, which `volume_folders.rs` fills.
    pub(in crate::host) target: Option<&'a str>,
    /// The first container that can write to the volume, or else the first that mounts it.
    pub(super) writer: &'a Name,
}

impl<'a> Origin<'a> {
    /// Returns `None` if no container mounts the volume.
    pub(in crate::host) fn of(template: &'a ReplicaTemplate, volume: &Name) -> Option<Origin<'a>> {
        let is_folder = |mount: &Mount| matches!(mount, Mount::Volume { sub_path: Some(_), .. });
        let mut mounts = mounts_of(template, volume);
        if !mounts.iter().all(|(_, mount)| is_folder(mount)) {
            mounts.retain(|(_, mount)| !is_folder(mount));
        }
        let is_read_only = |mount: &Mount| matches!(mount, Mount::Volume { read_only: true, .. });
        let (writer, written) = *mounts.iter().min_by_key(|(_, mount)| is_read_only(mount))?;
        let of_main =
            mounts.first().filter(|(first, _)| first.name == template.main.name && first.name != writer.name);
        let (container, mount) = of_main.copied().unwrap_or((writer, written));
        let target = (!is_folder(mount)).then(|| mount.target());
        Some(Origin { container: &container.name, target, writer: &writer.name })
    }
}

/// Returns the mounts of a volume: those of the main container, of sidecars, and of init containers.
fn mounts_of<'a>(template: &'a ReplicaTemplate, volume: &Name) -> Vec<(&'a ContainerSpec, &'a Mount)> {
    let containers = [&template.main].into_iter().chain(&template.sidecars).chain(&template.init);
    let mounts =
        containers.flat_map(|container| container.mounts.iter().map(move |mount| (container, mount)));
    mounts.filter(|(_, mount)| matches!(mount, Mount::Volume { name, .. } if name == volume)).collect()
}

/// Returns the owner and permissions of a new volume. Root leaves the owner of the image's directory, because the
/// program may change to that user.
pub(super) fn first_owner(of_image: Option<DirectoryAccess>, (uid, gid): (u32, u32)) -> Owner {
    match of_image {
        Some(found) if uid == 0 || uid == found.uid => {
            Owner { uid: found.uid, gid: found.gid, mode: found.mode }
        }
        Some(found) => Owner { uid, gid, mode: found.mode | 0o700 },
        None => Owner { uid, gid, mode: MODE },
    }
}

impl Host {
    /// Gives the volumes of a replica to their owners, unless one of its containers uses them already. A shared volume
    /// may never be without users, so it changes its owner under them. It never returns to the previous owner, because a
    /// template without `owner` may be that of another service.
    pub(in crate::host) fn give_volumes(
        &self,
        assignment: &Assignment,
        sandbox: &Sandbox,
    ) -> Result<(), Failure> {
        for (name, id) in &assignment.volumes {
            let (path, is_shared) =
                (self.volumes.volume_path(assignment, name)?, assignment.template.shares(name));
            if let Some(owner) = self.named_owner(&assignment.template, name, sandbox)? {
                if !Ownership::is_given(&path, owner)? && (is_shared || !self.runs_with_copy(*id)) {
                    tracing::info!(volume = %path.display(), uid = owner.0, gid = owner.1, "changing the owner of a volume");
                    Ownership::give(&path, owner, assignment.revision.0)?;
                }
            } else if !is_shared
                && let Some(change) = change_to_revert(assignment, name, sandbox, &path)?
                && !self.runs_with_copy(*id)
            {
                tracing::info!(volume = %path.display(), "giving a volume back to its previous owner");
                change.give_back(&path)?;
            }
        }
        Ok(())
    }

    fn named_owner(
        &self,
        template: &ReplicaTemplate,
        volume: &Name,
        sandbox: &Sandbox,
    ) -> Result<Option<(u32, u32)>, Failure> {
        let named = mounts_of(template, volume).into_iter().find_map(|(container, mount)| {
            Some((container, sandbox.containers.get(&container.name)?, mount.owner()?))
        });
        let Some((container, startable, owner)) = named else { return Ok(None) };
        let owner = self.resolve_user(container, &startable.image, owner)?;
        Ok(Some((owner.uid, owner.gid)))
    }
}

/// Returns the last change of the owner, if this revision needs the previous one. A rollback to a revision without
/// `owner` thereby gets its files back.
fn change_to_revert(
    assignment: &Assignment,
    volume: &Name,
    sandbox: &Sandbox,
    path: &Path,
) -> Result<Option<Ownership>, Failure> {
    let (Some(last), Some(origin)) = (Ownership::of(path)?, Origin::of(&assignment.template, volume)) else {
        return Ok(None);
    };
    let process = sandbox.containers.get(origin.writer).and_then(|writer| writer.spec.process().as_ref());
    let (Some(process), Some(container)) = (process, sandbox.containers.get(origin.container)) else {
        return Ok(None);
    };
    let of_image = origin.target.map_or(Ok(None), |target| container.image.directory_access(target));
    let of_image =
        of_image.map_err(|source| HostError::Read { path: "the image's directory for a volume", source })?;
    let first = first_owner(of_image, (process.user().uid(), process.user().gid()));
    // A program that starts as root can change to any user, so only the order of the revisions tells.
    let is_rolled_back = process.user().uid() == 0 && assignment.revision.0 < last.revision;
    Ok(Some(last).filter(|last| last.previous.0 == first.uid || is_rolled_back))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::tests::container;

    #[test]
    fn the_main_container_decides_before_sidecars_and_init_containers() {
        let volume: Name = "data".parse().unwrap();
        // Each container has no mount, or one that is read-only or not.
        let (ro, rw) = (Some(true), Some(false));
        for (main, sidecar, init, expected) in [
            (rw, ro, rw, ("/main", "main")),
            (rw, rw, None, ("/main", "main")),
            (ro, rw, rw, ("/main", "sidecar")),
            (ro, ro, None, ("/main", "main")),
            (None, ro, rw, ("/init", "init")),
            (None, rw, rw, ("/sidecar", "sidecar")),
        ] {
            let with = |name: &str, read_only: Option<bool>| {
                let target = format!("/{name}");
                let mount = read_only.map(|read_only| Mount::Volume {
                    name: volume.clone(),
                    target,
                    read_only,
                    size: None,
                    owner: None,
                    shared: false,
                    sub_path: None,
                    creation: model::Creation::Immediate,
                    checkout: None,
                });
                ContainerSpec { mounts: Vec::from_iter(mount), ..container(name) }
            };
            let (sidecars, init) = (vec![with("sidecar", sidecar)], vec![with("init", init)]);
            let template = ReplicaTemplate { sidecars, init, ..ReplicaTemplate::new(with("main", main)) };
            let origin = Origin::of(&template, &volume).unwrap();
            assert_eq!((origin.target.unwrap(), origin.writer.as_str()), expected);
            assert_eq!(origin.container.as_str(), &origin.target.unwrap()[1..]);
        }
    }

    #[test]
    fn a_new_volume_has_the_mode_of_the_image_and_its_writer_can_use_it() {
        let image = |uid, gid, mode| Some(DirectoryAccess { uid, gid, mode });
        for (of_image, user, (uid, gid, mode)) in [
            (image(999, 999, 0o700), (0, 0), (999, 999, 0o700)),
            (image(0, 0, 0o1777), (0, 0), (0, 0, 0o1777)),
            (image(5, 0, 0o2770), (5, 5), (5, 0, 0o2770)),
            (image(0, 0, 0o555), (5, 6), (5, 6, 0o755)),
            (None, (5, 6), (5, 6, 0o755)),
        ] {
            assert_eq!(first_owner(of_image, user), Owner { uid, gid, mode });
        }
    }
}

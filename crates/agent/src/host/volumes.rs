//! The directories of volumes on this host.

use std::path::PathBuf;

use image::{Prepared, User};
use model::{Assignment, Bytes, ContainerSpec, CopyId, Mount, VolumeKey};
use volumes::{CopyName, Error, Limit, Owner};

use super::{Host, prepare::Failure};
use crate::compile::ContainerValues;

/// The permissions of a new volume, which images expect of a directory of their own.
const MODE: u32 = 0o755;

impl Host {
    /// Adds the directories of a container's volumes to its mounts. Returns notes for users.
    ///
    /// New volumes start with the files that the image has there, as in Docker. They belong to the user of the container,
    /// or if that is root, to the owner of the image's directory: the program may change to that user.
    pub(super) fn container_volumes(
        &self,
        assignment: &Assignment,
        container: &ContainerSpec,
        (image, user): (&Prepared, &User),
        values: &mut ContainerValues,
    ) -> Result<Vec<String>, Failure> {
        let mut notes = Vec::new();
        for mount in &container.mounts {
            let Mount::Volume { name, target, .. } = mount else { continue };
            let id =
                assignment.volumes.get(name).ok_or_else(|| Failure::NoCopy { volume: name.to_string() })?;
            let (namespace, slot) = (assignment.service.namespace.clone(), assignment.slot);
            let key = VolumeKey { namespace, name: name.clone(), slot };
            let path = self.volumes.create_with(&copy_name(&key, *id)?, |new| {
                let of_image = image.copy_directory(target, new)?;
                let of_user = (user.uid, user.gid);
                let (uid, gid) = of_image.filter(|_| of_user == (0, 0)).unwrap_or(of_user);
                Ok(Owner { uid, gid, mode: MODE })
            })?;
            notes.extend(self.limit_volume(&key, *id, assignment.template.volume_size(name))?);
            values.mounts.insert(target.clone(), path);
        }
        Ok(notes)
    }

    /// Sets the size limit of a volume. Returns the reason if the file system does not enforce it.
    fn limit_volume(
        &self,
        key: &VolumeKey,
        id: CopyId,
        size: Option<Bytes>,
    ) -> Result<Option<String>, Error> {
        match self.volumes.limit(&copy_name(key, id)?, size.map(|size| size.0))? {
            Limit::Enforced => Ok(None),
            Limit::Unsupported { reason } => {
                Ok(Some(format!("the size of volume {}.{} is not limited: {reason}", key.name, key.slot)))
            }
        }
    }

    /// Creates the directory of a copy, if it does not exist, and returns its path.
    pub(crate) fn create_copy(&self, key: &VolumeKey, id: CopyId, owner: Owner) -> Result<PathBuf, Error> {
        self.volumes.create(&copy_name(key, id)?, owner)
    }

    pub(crate) fn copy_path(&self, key: &VolumeKey, id: CopyId) -> Result<PathBuf, Error> {
        Ok(self.volumes.path(&copy_name(key, id)?))
    }

    /// Deletes a copy. Returns whether it is gone: a replica may still use it.
    pub(crate) fn remove_copy(&self, id: CopyId) -> Result<bool, Error> {
        if self.uses_copy(id) {
            return Ok(false);
        }
        let end = format!(".{id}");
        let copies = self.volumes.list()?.into_iter().map(|listed| listed.name);
        copies
            .filter(|name| name.as_str().ends_with(&end))
            .try_for_each(|name| self.volumes.remove(&name))?;
        Ok(true)
    }

    /// Whether a replica on this host has a copy.
    pub(crate) fn uses_copy(&self, id: CopyId) -> bool {
        self.state().sandboxes.values().any(|sandbox| sandbox.copies.contains(&id))
    }
}

fn copy_name(key: &VolumeKey, id: CopyId) -> Result<CopyName, Error> {
    key.directory(id).parse()
}

//! The checks of a request that begins to share a volume.
//!
//! They judge the state after all its services, so one request can change all users of a volume. Mounts that a service
//! had before are not checked again: a conflict that exists must not block other changes.

use model::{Mount, Name, ServiceKey};
use store::{Rejected, State};

use crate::{RequestError, VolumeError};

/// Refuses a shared mount of a volume that another service has for itself, or for which it names another owner.
pub(crate) fn check_sharing<'a>(
    (before, after): (&State, &State),
    changed: impl Iterator<Item = &'a ServiceKey>,
) -> Result<(), RequestError> {
    for service in changed {
        let is_new = |mount: &_| !shared_mounts(before, service).any(|earlier| earlier == *mount);
        for (volume, owner) in shared_mounts(after, service).filter(is_new) {
            let users = after.volume_users(&service.namespace, volume);
            for other in users.filter(|user| user.key != *service && user.deleting_since.is_none()) {
                let (volume, service, by) = (volume.clone(), service.clone(), other.key.clone());
                if other.spec.template.own_volumes().any(|name| *name == volume) {
                    return Err(RequestError::Rejected(vec![Rejected::VolumeTaken { service, volume, by }]));
                }
                let mut theirs = shared_mounts(after, &other.key).filter(|(name, _)| **name == volume);
                if theirs.any(|(_, theirs)| owner.zip(theirs).is_some_and(|(own, theirs)| own != theirs)) {
                    return Err(VolumeError::TwoOwners { volume, service, other: by }.into());
                }
            }
        }
    }
    Ok(())
}

/// Iterates over the shared volumes in the spec of a service, each with the owner that its mount names.
fn shared_mounts<'a>(
    state: &'a State,
    key: &'a ServiceKey,
) -> impl Iterator<Item = (&'a Name, Option<&'a str>)> {
    let containers = state.service(key).into_iter().flat_map(|service| service.spec.template.containers());
    containers.flat_map(|container| &container.mounts).filter_map(|mount| match mount {
        Mount::Volume { name, shared, owner, .. } => shared.then_some((name, owner.as_deref())),
        Mount::Tmpfs { .. }
        | Mount::Image { .. }
        | Mount::HostPath { .. }
        | Mount::Nfs { .. }
        | Mount::Values { .. } => None,
    })
}

//! Gives services the images that their own deploy has built or reused, wherever the tags point by now.

use std::collections::BTreeMap;

use model::{Digest, ImageRef, PushedImage, PushedName, ServiceDeclaration};
use store::{Command, PushChange, State};

use super::ImageResolver;
use crate::{Codec, Manager, RequestError};

/// Returns the image with a digest, under the name that a service has for it.
fn find(
    state: &State,
    service: &ServiceDeclaration,
    reference: &str,
    digest: &Digest,
) -> Option<PushedImage> {
    let namespace = &service.key.namespace;
    let name = PushedName::parse(&state.pushed_path(namespace, reference)?)
        .ok()
        .filter(|it| it.namespace == *namespace)?;
    let image = state.deployable_images(namespace).find(|image| image.digest == *digest)?;
    Some(PushedImage { name, ..PushedImage::clone(image) })
}

impl ImageResolver<'_> {
    /// Resolves [`ServiceDeclaration::built`].
    pub(crate) fn built(&self, service: &ServiceDeclaration) -> Result<Vec<ImageRef>, RequestError> {
        let resolve =
            |(reference, digest): (&String, &Digest)| match find(self.state, service, reference, digest) {
                Some(image) => Ok(self.pushed_image(&service.key, reference.clone(), &image)),
                // A dry run assumes the result of a build.
                None if *digest == Digest::of_hash([0; 32])
                    && service.registry.get(reference) == Some(digest) =>
                {
                    Ok(ImageRef {
                        digest: Some(digest.clone()),
                        from_registry: true,
                        ..ImageRef::named(reference)
                    })
                }
                None => Err(RequestError::Invalid(format!(
                    "the cluster no longer has the image {reference:?} that was built for {}; deploy again",
                    service.key
                ))),
            };
        service.built.iter().map(resolve).collect()
    }
}

impl<C: Codec> Manager<C> {
    /// Returns the commands that move tags to the deployed images, so that a deploy without builds keeps those.
    pub(crate) fn tag_built<'a>(
        &self,
        services: impl Iterator<Item = &'a ServiceDeclaration>,
    ) -> Result<Vec<Command>, RequestError> {
        let state = self.proposed_state();
        let images = services.flat_map(|service| {
            service.built.iter().filter_map(|(reference, digest)| find(state, service, reference, digest))
        });
        let moved = images
            .filter(|new| state.pushed_images().get(&new.name).is_none_or(|old| old.digest != new.digest));
        let changes = BTreeMap::from_iter(moved.map(|image| (image.name.clone(), PushChange::Put(image))));
        changes.values().try_for_each(|change| self.check_grants_of_push(change))?;
        Ok(changes.into_values().map(Command::PushImage).collect())
    }
}

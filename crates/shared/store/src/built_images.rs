//! The images that deploys have built. A release names them by digest, and finds them by the inputs of their builds.
//!
//! Such an image outlives the move of its tag: while a revision uses it, and while its own deploy may still come.

use std::sync::Arc;

use model::{Millis, Name, PushedImage, PushedName};

use crate::{Rejected, State};

/// The time for the further builds and uploads of a deploy.
const DEPLOY_WAIT: Millis = Millis::from_secs(3_600);
/// The most unused images that are kept for one tag.
const MAX_WAITING: usize = 4;

impl State {
    /// Iterates over the pushed images of a namespace, and then over the built ones whose tags have moved.
    pub fn deployable_images(&self, namespace: &Name) -> impl Iterator<Item = &Arc<PushedImage>> {
        let replaced = self.replaced_images.values().flatten().filter(move |image| {
            image.name.namespace == *namespace && (self.awaits_deploy(image) || self.is_deployed(image))
        });
        self.pushed_images.of_namespace(namespace).chain(replaced)
    }

    /// Iterates over the images that nodes have to keep, although they have no tag and may have no revision.
    pub(crate) fn waiting_images(&self) -> impl Iterator<Item = &Arc<PushedImage>> {
        self.replaced_images.values().flatten().filter(|image| self.awaits_deploy(image))
    }

    fn awaits_deploy(&self, image: &PushedImage) -> bool {
        self.latest().since(image.pushed_at) < DEPLOY_WAIT
    }

    fn is_deployed(&self, pushed: &PushedImage) -> bool {
        let revisions =
            self.services_in(&pushed.name.namespace).flat_map(|service| self.revisions(&service.key));
        revisions
            .flat_map(|it| it.template.images())
            .any(|image| image.digest.as_ref() == Some(&pushed.digest))
    }

    /// Points a tag to an image.
    pub(crate) fn put_pushed(&mut self, image: PushedImage) -> Result<(), Rejected> {
        let (name, digest) = (image.name.clone(), image.digest.clone());
        let replaced = self.pushed_images.get(&name).filter(|old| old.inputs.is_some()).cloned();
        if !self.pushed_images.put(image) {
            return Err(Rejected::TooManyPushedImages);
        }
        self.forget_pulled_under(&name);
        let earlier = replaced.into_iter().chain(self.replaced_images.remove(&name).unwrap_or_default());
        let others = earlier.filter(|old| old.digest != digest).enumerate();
        let kept = others
            .filter(|(newer, old)| *newer < MAX_WAITING && self.awaits_deploy(old) || self.is_deployed(old));
        let kept = Vec::from_iter(kept.map(|(_, old)| old));
        if !kept.is_empty() {
            self.replaced_images.insert(name, kept);
        }
        Ok(())
    }

    /// Removes a tag, if it still has this digest, with the images that it had before.
    pub(crate) fn remove_pushed(&mut self, name: &PushedName, digest: &model::Digest) {
        self.pushed_images.remove(name, digest);
        if self.pushed_images.get(name).is_none() {
            self.replaced_images.remove(name);
        }
    }
}

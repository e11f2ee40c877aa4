//! The images that a namespace has pulled. They take the place of the image store of a Docker host: a service with
//! [`crate::ImagePolicy::Missing`] runs the image that was last pulled under its name.

use crate::{Digest, ImageRef, Name, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PulledImage {
    pub namespace: Name,
    /// The name that services use, in the form of [`PulledImage::normal_name`].
    pub name: String,
    /// The name in the registry. It differs from `name` for an image that replaces a pushed one.
    pub source: String,
    pub digest: Digest,
    pub pulled_at: Timestamp,
}

impl PulledImage {
    /// Returns the record of a resolved image under a name. `None` unless the image is from a registry.
    pub fn of(namespace: &Name, name: &str, image: &ImageRef, at: Timestamp) -> Option<PulledImage> {
        Some(PulledImage {
            namespace: namespace.clone(),
            name: PulledImage::normal_name(name),
            source: image.reference.clone(),
            digest: image.digest.clone().filter(|_| image.from_registry)?,
            pulled_at: at,
        })
    }

    /// Returns a name that cannot be that of a pushed image, because it has a registry.
    pub fn in_registry(name: &str) -> String {
        if image_name::split_registry(name).0.is_some() {
            name.to_owned()
        } else {
            format!("docker.io/{name}")
        }
    }

    /// Returns one spelling for all forms of a name: `app:latest` for `docker.io/library/app`.
    pub fn normal_name(name: &str) -> String {
        image_name::normal_name(name)
    }
}

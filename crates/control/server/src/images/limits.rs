//! The limit `imageStorage` during an upload. The manager checks it exactly when an image gets its name; these checks
//! refuse earlier, and bound the uploads that never get one. Those count separately, and the oldest are removed first.

use std::collections::BTreeMap;

use manager::{
    RequestError,
    limits::{LimitError, check_push, limits_of, namespace_use},
};
use model::{Digest, Name, PushedImage, PushedName, Quantity, Timestamp, pushed_image::large_layers};
use proto::v1::{find_part_request::Planned, open::UploadBudget};
use store::State;
use tonic::Status;

use crate::grpc_errors::{invalid, request_error};

/// The room for the uploads to one repository.
#[derive(Debug)]
pub(super) struct Room {
    namespace: Name,
    limit: u64,
    used: u64,
    /// The size above which a part is certain to exceed the limit.
    max_part_bytes: u64,
}

impl Room {
    /// Returns `None` if the namespace has no limit.
    pub(super) fn of(state: &State, repository: &str) -> Result<Option<Room>, Status> {
        let name = PushedName::parse(repository).map_err(invalid)?;
        let namespace = name.namespace;
        let Some(limit) = limits_of(state, &namespace).of(Quantity::ImageStorage) else { return Ok(None) };
        let used = namespace_use(state, &namespace, Quantity::ImageStorage).amount;
        let images = || state.pushed_images().of_namespace(&namespace);
        // The tag and the digest of a part are unknown until the end. The push may replace an image of its repository,
        // and the part may be a layer that counts already but is not on this node.
        let replaced =
            images().filter(|image| image.name.repository == name.repository).map(|one| one.size_bytes);
        let counted = images().flat_map(|image| image.layers.values().copied());
        let free = limit.saturating_sub(used).saturating_add(replaced.max().unwrap_or_default());
        let max_part_bytes = counted.fold(free, u64::max);
        Ok(Some(Room { namespace, limit, used, max_part_bytes }))
    }

    /// Returns the space for uploads that are not part of an image yet. Any image that can be accepted fits into it.
    pub(super) fn budget(&self) -> UploadBudget {
        UploadBudget { namespace: self.namespace.to_string(), bytes: self.limit.max(self.used) }
    }

    /// Refuses a part of which this many bytes have arrived.
    pub(super) fn check_part(&self, bytes: u64) -> Result<(), Status> {
        if bytes <= self.max_part_bytes {
            return Ok(());
        }
        let (namespace, limit, used) = (self.namespace.clone(), self.limit, self.used);
        Err(request_error(RequestError::Limits(vec![LimitError::UploadTooLarge {
            namespace,
            limit,
            used,
            bytes,
        }])))
    }
}

/// Checks an image that a client is about to upload.
pub(super) fn check_planned(
    state: &State,
    repository: &str,
    manifest: &str,
    planned: Planned,
) -> Result<(), Status> {
    let name = PushedName::parse(&format!("{repository}:{}", planned.tag)).map_err(invalid)?;
    let digest: Digest = manifest.parse().map_err(invalid)?;
    let size_bytes = planned.parts.values().copied().fold(0, u64::saturating_add);
    let (layers, pushed_digest) = (recorded_layers(&planned.parts)?, digest.clone());
    let image = PushedImage {
        name,
        digest,
        pushed_digest,
        manifests: BTreeMap::new(),
        size_bytes,
        layers,
        platforms: Default::default(),
        pushed_at: Timestamp(0),
        inputs: None,
    };
    check_push(state, image).map_err(request_error)
}

/// Returns the value of [`PushedImage::layers`].
pub(super) fn recorded_layers(layers: &BTreeMap<String, u64>) -> Result<BTreeMap<Digest, u64>, Status> {
    let parsed = layers.iter().map(|(digest, bytes)| digest.parse().map(|digest| (digest, *bytes)));
    Ok(large_layers(parsed.collect::<Result<Vec<(Digest, u64)>, _>>().map_err(invalid)?))
}

//! Finds images that this node can remove. Asks the cluster first, because another node or a rollback may need them:
//! two nodes keep each image that was pushed or that a kept revision needs. Without an answer, complete images stay.
//! Images that arrive after the request are not removed, because the answer does not cover them.
//!
//! In a cluster of several hosts, an image is stored twice: unpacked for containers, and packed for other nodes. After a while the
//! packed form is removed from nodes that do not hold one of the cluster's copies.

use std::{collections::BTreeSet, time::Duration};

use error_chain::chain;
use model::Digest;
use proto::v1::{self, agents_client::AgentsClient};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    event::{EventSender, LoopEvent},
    host::Host,
    tasks::blocking,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const COLLECT_INTERVAL: Duration = Duration::from_secs(600);
/// The interval at which free disk space is checked. If it is low, images are collected immediately.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The time for which every node keeps the packed form of an image, because rollouts to many nodes copy images between
/// them.
const KEEP_COPYABLE_FOR: Duration = Duration::from_secs(900);

#[derive(Debug, Default)]
pub(crate) struct Removable {
    images: BTreeSet<Digest>,
    /// Images of which only the packed form can be removed.
    unpacked_only: BTreeSet<Digest>,
}

/// Returns the images, and packed forms of images, that are not needed. Without an answer from a server, these are only
/// incomplete images.
pub(crate) async fn find_removable(host: &Host, in_use: BTreeSet<Digest>) -> Removable {
    let store = host.images.clone();
    let given_for = if host.is_disk_low() { Duration::ZERO } else { KEEP_COPYABLE_FOR };
    let look = move || (store.unused(&in_use), store.unnamed(), store.stored_twice(given_for));
    let (mut images, complete, mut unpacked_only) = blocking(look).await.unwrap_or_default();
    // Revisions refer to an image from a registry by the digest of its multi-platform list.
    let with_lists =
        |image: Digest| (host.images.lists_of(&image).into_iter().chain([image.clone()]).collect(), image);
    let unused: BTreeSet<Digest> = complete.into_iter().filter(|image| images.contains(image)).collect();
    let candidates: Vec<(BTreeSet<Digest>, Digest)> =
        unused.union(&unpacked_only).cloned().map(with_lists).collect();
    if candidates.is_empty() {
        return Removable { images, unpacked_only };
    }
    let asked = candidates.iter().flat_map(|(digests, _)| digests).cloned().collect();
    let (kept, given_by_others) = ask_cluster(host, &asked).await.unwrap_or_else(|reason| {
        tracing::debug!(
            reason,
            "keeping unused images, because no server confirmed that the cluster does not need them"
        );
        (asked, BTreeSet::new())
    });
    for (digests, image) in candidates {
        if !digests.is_disjoint(&kept) {
            images.remove(&image);
        }
        // Revisions can use the image through several lists, each with its own holders.
        let is_held_here = digests.intersection(&kept).any(|digest| !given_by_others.contains(digest));
        if is_held_here || digests.is_disjoint(&given_by_others) {
            unpacked_only.remove(&image);
        }
    }
    Removable { images, unpacked_only }
}

/// Removes unused images. The next collection retries those that cannot be removed now. Returns whether the set of
/// images changed and has to be reported. Blocking.
pub(crate) fn remove(host: &Host, removable: &Removable) -> bool {
    let was_low = host.is_disk_low();
    match host.images.collect_garbage(&removable.images, &removable.unpacked_only) {
        Ok(freed) => {
            tracing::debug!(?freed, "images collected");
            if was_low && freed.blobs > 0 {
                host.note_change(
                    "has deleted unused data of images, because its disk is nearly full".to_owned(),
                );
            }
            freed.images > 0 || freed.blobs > 0
        }
        Err(error) => {
            tracing::warn!(error = chain(&error), "cannot remove unused images");
            false
        }
    }
}

/// Requests garbage collections periodically, because the cluster may no longer need an image, or the disk may be
/// nearly full. Ends with the agent.
pub(crate) async fn collect_periodically(host: Host, events: EventSender) {
    while events.send(LoopEvent::CollectGarbage).is_ok() {
        let next = Instant::now() + COLLECT_INTERVAL;
        while Instant::now() < next {
            sleep(DISK_CHECK_INTERVAL).await;
            if host.is_disk_low() {
                break;
            }
        }
    }
}

/// Returns the images that the cluster needs, and those that two other nodes can serve.
async fn ask_cluster(
    host: &Host,
    images: &BTreeSet<Digest>,
) -> Result<(BTreeSet<Digest>, BTreeSet<Digest>), String> {
    let uplink = host.uplink.borrow().clone();
    let (node, channel) = uplink.ok_or("no server is connected")?;
    let digests = images.iter().map(Digest::to_string).collect();
    let request = v1::KeepImagesRequest { node: node.0, digests };
    let mut client = AgentsClient::new(channel);
    let answer = timeout(REQUEST_TIMEOUT, client.keep_images(request)).await;
    let answer = answer.map_err(|_| "the server did not answer in time")?;
    let answer = answer.map_err(|status| status.message().to_owned())?;
    let v1::KeepImagesResponse { digests, given_by_others } = answer.into_inner();
    let read = |digests: Vec<String>| -> Result<BTreeSet<Digest>, String> {
        digests.iter().map(|digest| digest.parse().map_err(|error| format!("{error}"))).collect()
    };
    Ok((read(digests)?, read(given_by_others)?))
}

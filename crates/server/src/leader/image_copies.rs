//! Keeps enough copies of images on the nodes (`store::missing_copies`), and removes pushed images that have expired
//! (`store::expired_images`).
//!
//! This runs on every server, but only the leader has work: it alone knows the images of the nodes, and can change the
//! state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use manager::{Request, View};
use model::{Digest, NodeId, Timestamp};
use proto::v1::{self, open};
use store::{MissingCopy, PushChange, State, expired_images, missing_copies};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{agents::relay::Relays, control::login_for, event_loop::EventLoopHandle};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a copy has to be missing before it is replaced.
///
/// A node that restarts, or that has not reported to a new leader yet, still has its images. Images are copied at once
/// after a push, from a node that is being drained, and if all nodes are ready. An image that no node has waits in any
/// case, because its first replicas are probably pulling it.
const MISSING_FOR: Duration = Duration::from_secs(600);
/// How long a node is not used again after a failed copy. Another node copies the image meanwhile.
const FAILED_FOR: Duration = Duration::from_secs(600);
/// The most images that are copied at a time. Each copy takes network and disk bandwidth from replicas.
const PARALLEL_COPIES: usize = 4;
/// The time between checks for expired images, which expire after weeks.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// The copies that are missing or being made.
#[derive(Default)]
struct Copies {
    /// Images that were just pushed.
    new: BTreeSet<Digest>,
    missing_since: BTreeMap<Digest, Instant>,
    failed: BTreeMap<(Digest, NodeId), Instant>,
    running: JoinSet<(MissingCopy, Result<(), tonic::Status>)>,
    copying: BTreeSet<Digest>,
}

/// Runs until the sender of `pushed` is dropped. It sends images that were just pushed and have a single copy.
pub(crate) async fn keep_enough(
    event_loop: EventLoopHandle,
    relays: Relays,
    mut pushed: mpsc::UnboundedReceiver<Digest>,
) {
    let (mut copies, mut expires) = (Copies::default(), Instant::now());
    let mut last_check = Timestamp(0);
    loop {
        let view = event_loop.local_view();
        if expires <= Instant::now() {
            expires = Instant::now() + EXPIRY_INTERVAL;
            // A clock that is ahead for a moment changes only one of the two readings.
            let now = crate::clock::wall();
            remove_expired(&event_loop, &view.state, now.min(last_check)).await;
            last_check = now;
        }
        let failed = copies.failed.keys().cloned().collect();
        copies.begin(&relays, &view, missing_copies(&view.state, &view.observed, &failed));
        match timeout(CHECK_INTERVAL, pushed.recv()).await {
            Ok(Some(image)) => drop(copies.new.insert(image)),
            Ok(None) => return,
            Err(_) => {}
        }
        copies.end();
    }
}

impl Copies {
    fn begin(&mut self, relays: &Relays, view: &View, missing: Vec<MissingCopy>) {
        let now = Instant::now();
        let are_all_ready = view.state.nodes().all(|node| view.observed.is_ready(node.info.id));
        let images: BTreeSet<&Digest> = missing.iter().map(|copy| &copy.image).collect();
        self.new.retain(|image| images.contains(image));
        self.missing_since.retain(|image, _| images.contains(image));
        for copy in missing {
            let since = *self.missing_since.entry(copy.image.clone()).or_insert(now);
            let is_on_a_node = || view.observed.nodes().any(|(_, report)| report.has(&copy.image));
            let is_urgent =
                copy.is_leaving || self.new.contains(&copy.image) || are_all_ready && is_on_a_node();
            let is_due = is_urgent || now.duration_since(since) >= MISSING_FOR;
            if is_due && self.copying.len() < PARALLEL_COPIES && self.copying.insert(copy.image.clone()) {
                let (relays, wanted) = (relays.clone(), request(&view.state, &copy));
                self.running.spawn(async move {
                    let copied = make(&relays, copy.to, wanted).await;
                    (copy, copied)
                });
            }
        }
    }

    fn end(&mut self) {
        self.failed.retain(|_, at| at.elapsed() < FAILED_FOR);
        while let Some(Ok((MissingCopy { image, to, .. }, copied))) = self.running.try_join_next() {
            self.copying.remove(&image);
            match copied {
                Ok(()) => tracing::info!(%image, node = %to, "the cluster has another copy of an image"),
                Err(status) => {
                    tracing::warn!(%image, node = %to, %status, "an image could not be copied");
                    self.failed.insert((image, to), Instant::now());
                }
            }
        }
    }
}

/// Returns the request for a copy. It has a login only if no node provides the image.
fn request(state: &State, copy: &MissingCopy) -> open::CopyImage {
    let pulled = copy.registry.as_ref().filter(|_| copy.is_first);
    let login: Option<v1::RegistryLogin> =
        pulled.and_then(|(namespace, name)| login_for(state, namespace, name));
    let reference = copy.registry.as_ref().map(|(_, name)| name.clone()).unwrap_or_default();
    open::CopyImage { digest: copy.image.to_string(), reference, login, all_platforms: copy.all_platforms }
}

async fn make(relays: &Relays, to: NodeId, wanted: open::CopyImage) -> Result<(), tonic::Status> {
    let mut relay = relays.open(to, open::Request::CopyImage(wanted)).await?;
    while relay.next().await?.is_some() {}
    Ok(())
}

async fn remove_expired(event_loop: &EventLoopHandle, state: &State, at_most: Timestamp) {
    for image in expired_images(state, at_most) {
        let (name, digest) = (image.name.clone(), image.digest.clone());
        match event_loop.request(Request::PushImage(PushChange::Remove { name, digest })).await {
            Ok(Ok(_)) => {
                tracing::info!(image = %image.name, "removed a pushed image that was unused for 30 days")
            }
            // Another server is the leader now, and removes them.
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

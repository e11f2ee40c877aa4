//! Copies images between nodes.
//!
//! The leader knows which nodes have an image. Each node serves a limited number of layers at once (`copy/serve.rs`),
//! and a node that has copied an image serves it as well. The load of a new image therefore spreads: if 100 nodes need
//! it at once, the first node sends at most 15 copies (simulated in `copy/search.rs`).
//!
//! The protocol is gRPC and not that of registries. Only nodes of the cluster can connect, so no other program would
//! benefit, and connections, flow control and TLS are the same as for sessions.

mod search;
pub(crate) mod serve;

use std::{
    io::{self, Read},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use agent_core::{ActionError, Fault};
use bytes::Bytes;
use error_chain::chain;
use image::{Keep, Origin};
use model::{Digest, NodeId};
use parking_lot::Mutex;
use proto::v1::{self, agents_client::AgentsClient, copies_client::CopiesClient};
use supervision::contain;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    time::{sleep, timeout},
};
use tonic::{Code, Streaming, transport::Channel};

use crate::{
    fault::classify,
    host::Host,
    images::chunks::{self, Chunks},
    tasks::blocking,
    tls::{HostTls, PEER_PORT},
};

pub(crate) use search::Patience;
use search::{Refusal, RefusalKind, Search, Step};

/// Limit of concurrent image copies. Each copy fetches several layers.
const MAX_CONCURRENT_COPIES: usize = 3;
/// The number of chunks that may wait to be written to disk.
const QUEUED_CHUNKS: usize = 32;
/// The size limit of a manifest.
const MAX_MANIFEST_BYTES: u64 = 8 << 20;
/// Timeout of the request for the nodes that have an image.
const FIND_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the next chunk from another node.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const TIMED_OUT: &str = "the transfer stalled";

#[derive(Debug)]
pub(crate) struct Copier {
    /// `None` without a certificate. The cluster then has no other hosts.
    tls: Option<Arc<HostTls>>,
    permits: Semaphore,
}

/// The parts of an image that are copied.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Extent {
    /// The platform of this node.
    Own(Keep),
    AllPlatforms,
}

#[derive(Debug)]
struct ImageSource {
    node: NodeId,
    address: SocketAddr,
}

impl Copier {
    pub(crate) fn new(tls: Option<Arc<HostTls>>) -> Copier {
        Copier { tls, permits: Semaphore::new(MAX_CONCURRENT_COPIES) }
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.tls.is_some()
    }

    /// Copies an image. Returns `false` if no other node provides it.
    pub(crate) async fn copy(
        &self,
        host: &Host,
        image: &Digest,
        extent: Extent,
        patience: Patience,
    ) -> Result<bool, ActionError> {
        let Some(tls) = &self.tls else { return Ok(false) };
        let sources = async || find_sources(host, image).await.map_err(ActionError::of_node);
        let mut search = Search::new(fastrand::Rng::new(), patience);
        if !search.found(sources().await?) {
            return Ok(false);
        }
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let started_at = Instant::now();
        loop {
            match search.next(image, started_at.elapsed()) {
                Step::Ask(source) => match copy_from(&source, tls, host, image, extent).await? {
                    Ok(()) => {
                        tracing::info!(%image, from = %source.node, "copied an image from another node");
                        return Ok(true);
                    }
                    Err(Refusal { kind, reason }) => {
                        let reason = format!("node {} at {}: {reason}", source.node, source.address);
                        search.refused(Refusal { kind, reason });
                    }
                },
                Step::Retry(pause) => {
                    sleep(pause).await;
                    if !search.found(sources().await?) {
                        return Ok(false);
                    }
                }
                Step::GiveUp(error) => return Err(error),
            }
        }
    }
}

/// Returns the nodes that have an image, or the reason why the leader does not know them.
async fn find_sources(host: &Host, image: &Digest) -> Result<Vec<ImageSource>, String> {
    let unknown = |reason: &str| format!("cannot find the nodes that have image {image}: {reason}");
    let (node, channel) = host.uplink.borrow().clone().ok_or_else(|| unknown("no server is connected"))?;
    let request = v1::FindImageRequest { node: node.0, digest: image.to_string() };
    let mut client = AgentsClient::new(channel);
    let answer = timeout(FIND_TIMEOUT, client.find_image(request)).await;
    let answer = match answer.map_err(|_| unknown("the server did not answer in time"))? {
        Ok(answer) => answer.into_inner(),
        // An older server.
        Err(status) if status.code() == Code::Unimplemented => return Ok(Vec::new()),
        Err(status) => return Err(unknown(status.message())),
    };
    let source = |source: v1::find_image_response::Giver| {
        let address = SocketAddr::new(source.address.parse().ok()?, PEER_PORT);
        Some(ImageSource { node: NodeId(source.node), address })
    };
    Ok(answer.givers.into_iter().filter_map(source).collect())
}

/// Copies an image from one node. The inner error is a refusal by that node, the outer one a failure of this node.
async fn copy_from(
    source: &ImageSource,
    tls: &Arc<HostTls>,
    host: &Host,
    image: &Digest,
    extent: Extent,
) -> Result<Result<(), Refusal>, ActionError> {
    let channel = match tls.dial(source.node, host.agent_addresses(source.node, source.address)).await {
        Ok(channel) => channel,
        Err(error) => return Ok(Err(Refusal { kind: RefusalKind::Unreachable, reason: chain(&error) })),
    };
    let (store, image) = (host.images.clone(), image.clone());
    let copy = move || {
        let parts =
            RemoteParts { channel, runtime: Handle::current(), kind: Mutex::new(RefusalKind::Unusable) };
        let pulled = match extent {
            Extent::Own(keep) => store.pull(&image, &parts, keep).map(drop),
            Extent::AllPlatforms => store.pull_all_platforms(&image, &parts),
        };
        let Err(error) = pulled else { return Ok(Ok(())) };
        match classify(&error) {
            ActionError { fault: Fault::Node, reason } => Err(ActionError::of_node(reason)),
            ActionError { fault: Fault::Replica, reason } => Ok(Err(Refusal { kind: parts.kind(), reason })),
        }
    };
    blocking(copy).await.map_err(|panic| ActionError::of_node(chain(&panic)))?
}

/// The blobs of another node, as an [`Origin`] for the image store.
#[derive(Debug)]
struct RemoteParts {
    channel: Channel,
    runtime: Handle,
    /// The most promising kind among the refusals, which decides about a retry.
    kind: Mutex<RefusalKind>,
}

impl RemoteParts {
    fn kind(&self) -> RefusalKind {
        *self.kind.lock()
    }

    fn refused(&self, kind: RefusalKind, reason: &str) -> io::Error {
        let mut best = self.kind.lock();
        *best = kind.max(*best);
        io::Error::other(reason.to_owned())
    }

    fn ask(&self, digest: &Digest) -> io::Result<Chunks> {
        let request = v1::GetPartRequest { digest: digest.to_string() };
        let mut client = CopiesClient::new(self.channel.clone());
        let answer = self.runtime.block_on(async { timeout(CHUNK_TIMEOUT, client.get_part(request)).await });
        let parts =
            answer.map_err(|_| self.refused(RefusalKind::Unreachable, TIMED_OUT))?.map_err(|status| {
                let kind = match status.code() {
                    Code::ResourceExhausted => RefusalKind::Busy,
                    Code::NotFound => RefusalKind::Unusable,
                    _ => RefusalKind::Unreachable,
                };
                self.refused(kind, status.message())
            })?;
        let (sender, received) = mpsc::channel(QUEUED_CHUNKS);
        self.runtime.spawn(contain(forward(parts.into_inner(), sender)));
        Ok(Chunks::new(received))
    }
}

impl Origin for RemoteParts {
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.ask(digest)?.take(MAX_MANIFEST_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn blob(&self, digest: &Digest, size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
        // One additional byte is enough to detect a blob that is too long.
        Ok(Box::new(self.ask(digest)?.take(size_bytes.saturating_add(1))))
    }
}

/// Forwards a layer or document from another node to the thread that stores it.
async fn forward(mut parts: Streaming<v1::PartChunk>, chunks: mpsc::Sender<io::Result<Bytes>>) {
    loop {
        let chunk = match timeout(CHUNK_TIMEOUT, parts.message()).await {
            // An empty chunk would mark the end.
            Ok(Ok(Some(part))) if part.content.is_empty() => continue,
            Ok(Ok(Some(part))) => Ok(part.content),
            Ok(Ok(None)) => Ok(Bytes::new()),
            Ok(Err(status)) => Err(io::Error::other(status.message().to_owned())),
            Err(_) => Err(io::Error::other(TIMED_OUT)),
        };
        if !chunks::send(&chunks, chunk).await {
            return;
        }
    }
}

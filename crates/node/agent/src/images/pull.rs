//! Pulls images from registries, and resolves image names to digests.
//!
//! Servers leave both to the nodes, which need access to the registries in any case, and have the configuration of
//! mirrors and CAs.
//!
//! The store verifies all content (`image::Store::pull`). Pulls have their own concurrency limit, separate from that of
//! starts (`agent/replica_workers.rs`), so that a slow registry does not delay containers whose images are on the node.

use std::{
    io::{self, Read},
    time::{Duration, Instant},
};

use bytes::Bytes;
use image::{Hasher, Keep, Origin};
use image_name::Reference;
use model::{Digest, Name};
use proto::v1::{self, agents_client::AgentsClient};
use registry::{Blob, Client, Credentials};
use supervision::contain;
use tokio::{runtime::Handle, sync::mpsc, time::timeout};

use crate::{
    host::{
        Host,
        puller::{PullFailure, RESOLVE_TIMEOUT},
    },
    images::chunks::{self, Chunks},
    tasks::blocking,
    wanted_image::{InRegistry, Login},
};

/// The number of chunks that may wait to be written to disk.
const QUEUED_CHUNKS: usize = 32;
/// Timeout for requesting credentials from the server.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn pull(
    host: &Host,
    source: &InRegistry,
    digest: &Digest,
    keep: Keep,
) -> Result<(), PullFailure> {
    let parsed = host.puller.parse(&source.reference)?;
    // The semaphore is never closed.
    let _permit = host.puller.permits.acquire().await;
    let login = match &source.login {
        Login::Given(login) => login.clone(),
        Login::OfNamespace(namespace) => login(host, namespace, &source.reference).await,
    };
    tracing::info!(image = source.reference, %digest, "pulling");
    let (client, started_at) = (host.puller.client()?, Instant::now());
    let pull = |credentials| {
        let repository = parsed.repository().unwrap_or_default().to_owned();
        let remote =
            RegistryImage { client: client.clone(), repository, credentials, runtime: Handle::current() };
        let (store, digest) = (host.images.clone(), digest.clone());
        async move { Ok(blocking(move || store.pull(&digest, &remote, keep).map(drop)).await??) }
    };
    let pulled = host.puller.with_logins(&parsed, login, pull).await;
    host.counters.pull(pulled.is_ok(), started_at.elapsed());
    pulled
}

/// Reads the documents of an image in its registry.
pub(crate) async fn inspect<T: Send + 'static>(
    host: &Host,
    reference: &str,
    digest: &Digest,
    login: Option<Credentials>,
    read: fn(&image::Store, &Digest, &dyn Origin) -> Result<T, image::PullError>,
) -> Result<T, PullFailure> {
    let (parsed, client) = (host.puller.parse(reference)?, host.puller.client()?);
    let look = |credentials| {
        let repository = parsed.repository().unwrap_or_default().to_owned();
        let remote =
            RegistryImage { client: client.clone(), repository, credentials, runtime: Handle::current() };
        let (store, digest) = (host.images.clone(), digest.clone());
        async move { Ok(blocking(move || read(&store, &digest, &remote)).await??) }
    };
    let silent = |_| PullFailure::Silent { domain: parsed.registry().unwrap_or_default().to_owned() };
    timeout(RESOLVE_TIMEOUT, host.puller.with_logins(&parsed, login, look)).await.map_err(silent)?
}

/// Requests the cluster's credentials for a registry. Without a server the registry is contacted without credentials,
/// and the pull is retried if it refuses.
async fn login(host: &Host, namespace: &Name, reference: &str) -> Option<Credentials> {
    let registry = reference.parse::<Reference>().ok()?.registry()?.to_owned();
    let (node, channel) = host.uplink.borrow().clone()?;
    let request = v1::GetRegistryLoginRequest {
        node: node.0,
        namespace: namespace.to_string(),
        registry: registry.to_owned(),
    };
    match timeout(LOGIN_TIMEOUT, AgentsClient::new(channel).get_registry_login(request)).await {
        Ok(Ok(answer)) => answer.into_inner().login.map(credentials),
        Ok(Err(status)) => {
            tracing::warn!(registry, %status, "cannot get the credentials for a registry from the server");
            None
        }
        Err(_) => {
            tracing::warn!(registry, "the server did not send the credentials for a registry in time");
            None
        }
    }
}

pub(crate) fn credentials(login: v1::RegistryLogin) -> Credentials {
    Credentials { username: login.username, password: login.password }
}

/// An image in a registry, as an [`Origin`] for the image store.
#[derive(Debug)]
struct RegistryImage {
    client: Client,
    repository: String,
    credentials: Option<Credentials>,
    runtime: Handle,
}

impl Origin for RegistryImage {
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let wanted = Reference::Exact { repository: Some(self.repository.clone()), digest: digest.clone() };
        let document = self.runtime.block_on(self.client.resolve(&wanted, self.credentials.as_ref()));
        Ok(document.map_err(io::Error::other)?.bytes.to_vec())
    }

    fn blob(&self, digest: &Digest, size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
        let blob = self.client.blob(&self.repository, digest, size_bytes, self.credentials.as_ref());
        let blob = self.runtime.block_on(blob).map_err(io::Error::other)?;
        let (sender, received) = mpsc::channel(QUEUED_CHUNKS);
        self.runtime.spawn(contain(download(blob, digest.clone(), sender)));
        Ok(Box::new(Chunks::new(received)))
    }
}

/// Forwards the content of a blob to the thread that unpacks it, and verifies its digest.
async fn download(mut blob: Blob, expected: Digest, chunks: mpsc::Sender<io::Result<Bytes>>) {
    let mut hasher = Hasher::default();
    loop {
        let chunk = match blob.next().await {
            Ok(Some(chunk)) => {
                hasher.update(&chunk);
                Ok(chunk)
            }
            Ok(None) => match std::mem::take(&mut hasher).finish() {
                (digest, _) if digest == expected => Ok(Bytes::new()),
                (digest, _) => Err(io::Error::other(blob.mismatch(digest))),
            },
            Err(error) => Err(io::Error::other(error)),
        };
        if !chunks::send(&chunks, chunk).await {
            return;
        }
    }
}

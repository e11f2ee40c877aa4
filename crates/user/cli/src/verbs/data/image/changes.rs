//! Exports only those layers of a built image that the cluster lacks.
//!
//! Builders save an image only as a whole, but they push it layer by layer. So they push to a registry on loopback, which
//! says that it has the layers of the cluster. The result has the manifest of a whole export, so that the digest of an image
//! does not depend on its way. Any failure only costs that export, as with a builder in a virtual machine.
//!
//! The name of the repository is a secret. Even with it, nobody can change the image: its id is the digest of the
//! configuration, which has the digests of the layers.

use std::{fs::OpenOptions, io::Write as _, net::Ipv4Addr, path::PathBuf, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, HeaderName, StatusCode, Uri, header},
    routing::{get, head, patch, post, put},
};
use client::ImageClient;
use futures_util::{StreamExt as _, future::try_join_all};
use image_archive::document::{
    self, ConfigDocument, Descriptor, Manifest, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST,
};
use model::{Digest, PushedName};
use tokio::{net::TcpListener, sync::Notify, task::spawn_blocking, time::timeout};

use super::{
    builder::Builder,
    push::{new_upload, size_in_cluster},
    store::Store,
};

/// The time in which a builder that can reach this machine's loopback sends its first request.
const FIRST_CONTACT: Duration = Duration::from_secs(3);
const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

type Answer = Result<(StatusCode, HeaderMap), StatusCode>;

struct Registry {
    store: Arc<Store>,
    cluster: ImageClient,
    name: PushedName,
    config: Digest,
    /// Docker asks for the digests of compressed layers, which the cluster cannot know.
    has_all_layers: bool,
    secret: String,
    contacted: Notify,
}

/// Returns whether [`export`] gives the same manifests as the export that had this one.
pub(super) fn has_same_form(manifest: &[u8]) -> bool {
    let Ok(Manifest { config, layers, .. }) = document::parse(manifest) else { return false };
    let part = |it: Descriptor| (it.digest, it.size);
    write_manifest(part(config), layers.into_iter().map(part)) == manifest
}

/// Returns the manifest of the image with this id. Each of its parts is then in the store or in the cluster.
pub(super) async fn export(
    builder: Builder,
    id: &str,
    store: &Arc<Store>,
    cluster: ImageClient,
    name: &PushedName,
) -> Option<Vec<u8>> {
    let registry = Arc::new(Registry {
        store: store.clone(),
        cluster,
        name: name.clone(),
        config: format!("sha256:{}", id.trim_start_matches("sha256:")).parse().ok()?,
        has_all_layers: matches!(builder, Builder::Buildx | Builder::Docker),
        secret: new_upload().ok()?,
        contacted: Notify::new(),
    });
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
    let target = format!("{}/{}:latest", listener.local_addr().ok()?, registry.secret);
    let unreached = async {
        if timeout(FIRST_CONTACT, registry.contacted.notified()).await.is_ok() {
            std::future::pending().await
        }
    };
    tokio::select! {
        pushed = builder.push_to_loopback(id, &target) => pushed?,
        _ = axum::serve(listener, router(registry.clone())).into_future() => return None,
        () = unreached => return None,
    }
    let config = store.read(&registry.config).ok()?;
    let layers = document::parse::<ConfigDocument>(&config).ok()?.rootfs.diff_ids;
    let sized = async |digest: Digest| registry.size_of(&digest).await.map(|size| (digest, size)).ok_or(());
    let layers = try_join_all(layers.into_iter().map(sized)).await.ok()?;
    Some(write_manifest((registry.config.clone(), config.len() as u64), layers.into_iter()))
}

fn write_manifest(config: (Digest, u64), layers: impl Iterator<Item = (Digest, u64)>) -> Vec<u8> {
    let describe = |media_type: &str, (digest, size)| Descriptor {
        media_type: media_type.to_owned(),
        digest,
        size,
        platform: None,
        annotations: Default::default(),
    };
    let manifest = Manifest {
        schema_version: 2,
        media_type: OCI_MANIFEST.to_owned(),
        config: describe(OCI_CONFIG, config),
        layers: layers.map(|layer| describe(OCI_LAYER, layer)).collect(),
    };
    serde_json::to_vec(&manifest).expect("a manifest has only texts and numbers")
}

/// Has the calls of a push in the OCI Distribution Specification.
fn router(registry: Arc<Registry>) -> Router {
    let repository = Router::new()
        .route("/blobs/{digest}", head(find))
        .route("/blobs/uploads/", post(begin))
        .route("/blobs/uploads/{upload}", patch(append).put(finish))
        .route("/manifests/latest", put(accept_manifest));
    let greet = async |State(registry): State<Arc<Registry>>| registry.contacted.notify_one();
    Router::new()
        .route("/v2/", get(greet))
        .nest(&format!("/v2/{}", registry.secret), repository)
        .with_state(registry)
}

impl Registry {
    fn size_in_store(&self, digest: &Digest) -> Option<u64> {
        Some(self.store.open(digest).ok()?.metadata().ok()?.len())
    }

    async fn size_of(&self, digest: &Digest) -> Option<u64> {
        match self.size_in_store(digest) {
            Some(size) => Some(size),
            None => size_in_cluster(&self.cluster, self.name.path(), digest).await.ok()?,
        }
    }

    fn location(&self, upload: &str) -> (HeaderName, String) {
        (header::LOCATION, format!("/v2/{}/blobs/uploads/{upload}", self.secret))
    }

    /// Appends to an upload. Returns its file and its size.
    async fn receive(&self, upload: &str, body: Body) -> Option<(PathBuf, u64)> {
        let path = self.store.path().join(format!("upload-{}", Digest::of(upload.as_bytes()).hex()));
        let mut file = OpenOptions::new().append(true).create(true).open(&path).ok()?;
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            file.write_all(&chunk.ok()?).ok()?;
        }
        Some((path, file.metadata().ok()?.len()))
    }
}

async fn find(State(registry): State<Arc<Registry>>, Path(digest): Path<String>) -> Answer {
    let parsed: Digest = digest.parse().map_err(|_| StatusCode::NOT_FOUND)?;
    let size = match (parsed == registry.config, registry.has_all_layers) {
        (true, _) => registry.size_in_store(&parsed),
        (false, true) => Some(1),
        (false, false) => registry.size_of(&parsed).await,
    };
    let size = size.ok_or(StatusCode::NOT_FOUND)?.to_string();
    answer(StatusCode::OK, [(header::CONTENT_LENGTH, size), (DIGEST, digest)])
}

async fn begin(State(registry): State<Arc<Registry>>) -> Answer {
    let upload = new_upload().map_err(|_| StatusCode::BAD_REQUEST)?;
    answer(StatusCode::ACCEPTED, [registry.location(&upload), (header::RANGE, "0-0".to_owned())])
}

/// Builders retry after errors of a server, so all failures are reported as those of the request.
async fn append(State(registry): State<Arc<Registry>>, Path(upload): Path<String>, body: Body) -> Answer {
    let (_, size) = registry.receive(&upload, body).await.ok_or(StatusCode::BAD_REQUEST)?;
    let range = (header::RANGE, format!("0-{}", size.saturating_sub(1)));
    answer(StatusCode::ACCEPTED, [registry.location(&upload), range])
}

async fn finish(
    State(registry): State<Arc<Registry>>,
    Path(upload): Path<String>,
    uri: Uri,
    body: Body,
) -> Answer {
    let (path, _) = registry.receive(&upload, body).await.ok_or(StatusCode::BAD_REQUEST)?;
    let store = registry.store.clone();
    spawn_blocking(move || store.add_decompressed(&path))
        .await
        .ok()
        .flatten()
        .ok_or(StatusCode::BAD_REQUEST)?;
    let digest = uri.query().unwrap_or_default().replace("digest=", "").replace("%3A", ":");
    answer(StatusCode::CREATED, [(DIGEST, digest)])
}

async fn accept_manifest(manifest: bytes::Bytes) -> Answer {
    answer(StatusCode::CREATED, [(DIGEST, Digest::of(&manifest).to_string())])
}

fn answer<const N: usize>(status: StatusCode, headers: [(HeaderName, String); N]) -> Answer {
    let checked = headers.into_iter().map(|(name, value)| Some((name, value.try_into().ok()?)));
    Ok((status, checked.collect::<Option<_>>().ok_or(StatusCode::BAD_REQUEST)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_manifests_with_plain_layers_have_the_same_form() {
        let part = |text: &str| (Digest::of(text.as_bytes()), 1);
        let plain = String::from_utf8(write_manifest(part("config"), [part("layer")].into_iter())).unwrap();
        assert!(has_same_form(plain.as_bytes()));
        assert!(!has_same_form(plain.replace(".tar", ".tar+gzip").as_bytes()));
        assert!(!has_same_form(plain.replace(',', ", ").as_bytes()));
    }
}

//! Pushes the large files and folders of Compose projects as images. Their tags are hashes, so each is sent once.
//!
//! A folder has many layers. Those that differ from the last image only in the times of their files are taken from it,
//! so an edit sends its own layer, also from a new checkout.

use std::{collections::BTreeMap, fs::File, io};

use client::{Client, ImageClient, nodes};
use compose::LocalFiles;
use deploy_planner::Declared;
use futures_util::future::join_all;
use image_archive::document::Descriptor;
use model::{Digest, PushedName};
use proto::v1;
use serde_json::{Value as Json, json};

use super::{
    push::{name_in_cluster, push, size_in_cluster},
    store::Store,
};
use crate::{
    exit::{Failure, OrFail as _},
    manifests::file_archive,
};

/// The annotation of a layer with its [`file_archive::timeless_hash`].
const CONTENT: &str = "wharf.content";

pub async fn push_all(client: &Client, namespace: &model::Name, declared: &Declared) -> Result<(), Failure> {
    let mut missing = declared.file_images();
    if missing.is_empty() {
        return Ok(());
    }
    nodes::wait_until_known(client).await?;
    let known = super::listed(&mut client.clone()).await?;
    missing.retain(|(reference, _)| known.iter().all(|image| image.reference != **reference));
    for (reference, files) in missing {
        let name = name_in_cluster(namespace, reference)?;
        let (store, registry) = (Store::create("wharf-files-")?, client.images());
        let send = async |earlier: &[Descriptor]| {
            let index = tokio::task::block_in_place(|| write_image(files, earlier, &store));
            push(&registry, &store, &name, index.or_cannot("pack", &files.path)?, None).await
        };
        let earlier = reusable_layers(&registry, &name).await;
        match send(&earlier).await {
            // The node with those layers was lost meanwhile.
            Err(_) if reusable_layers(&registry, &name).await.len() < earlier.len() => send(&[]).await?,
            sent => sent?,
        };
    }
    Ok(())
}

/// Returns the layers of the folder's last image that the cluster still has. After a failure, all files are sent.
async fn reusable_layers(registry: &ImageClient, name: &PushedName) -> Vec<Descriptor> {
    let last = registry.clone().list_last_layers(v1::ListLastLayersRequest { repository: name.path() }).await;
    let layers: Option<Vec<Descriptor>> =
        last.ok().and_then(|answer| serde_json::from_slice(&answer.into_inner().descriptors).ok());
    let if_stored = async |layer: Descriptor| {
        size_in_cluster(registry, name.path(), &layer.digest).await.ok()?.map(|_| layer)
    };
    join_all(layers.into_iter().flatten().map(if_stored)).await.into_iter().flatten().collect()
}

/// Stores the files as an image for all platforms of nodes, and returns its index.
fn write_image(files: &LocalFiles, earlier: &[Descriptor], store: &Store) -> io::Result<Vec<u8>> {
    let media_type = |kind: &str| format!("application/vnd.oci.image.{kind}");
    let mut layers = Vec::new();
    for (digest, size) in file_archive::write_parts(files, store.path())? {
        let content = file_archive::timeless_hash(File::open(store.path().join(digest.hex()))?)?;
        let annotations = BTreeMap::from([(CONTENT.to_owned(), content)]);
        let own =
            Descriptor { media_type: media_type("layer.v1.tar"), digest, size, platform: None, annotations };
        layers
            .push(earlier.iter().find(|layer| layer.annotations == own.annotations).cloned().unwrap_or(own));
    }
    let put = |kind: &str, document: Json| -> io::Result<Json> {
        let bytes = document.to_string().into_bytes();
        std::fs::write(store.path().join(Digest::of(&bytes).hex()), &bytes)?;
        Ok(json!({ "mediaType": media_type(kind), "digest": Digest::of(&bytes), "size": bytes.len() }))
    };
    let manifest = |architecture: &str| -> io::Result<Json> {
        let rootfs =
            json!({ "type": "layers", "diff_ids": Vec::from_iter(layers.iter().map(|it| &it.digest)) });
        let config =
            put("config.v1+json", json!({ "os": "linux", "architecture": architecture, "rootfs": rootfs }))?;
        let mut listed =
            put("manifest.v1+json", json!({ "schemaVersion": 2, "config": config, "layers": layers }))?;
        listed["platform"] = json!({ "os": "linux", "architecture": architecture });
        Ok(listed)
    };
    Ok(json!({ "schemaVersion": 2, "manifests": [manifest("amd64")?, manifest("arm64")?] })
        .to_string()
        .into())
}

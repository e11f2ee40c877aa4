//! Pushes the large files and folders of Compose projects as images. Their tags are hashes, so each is sent once.

use std::{
    fs::{self, File},
    io::{self, BufWriter},
    path::Path,
};

use client::{Client, nodes};
use compose::LocalFiles;
use deploy_planner::Declared;
use model::Digest;
use serde_json::{Value as Json, json};

use super::{
    push::{load_only, name_in_cluster, push},
    store::Store,
};
use crate::{
    exit::{Failure, OrFail as _},
    manifests::file_archive::{self, Form},
};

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
        let store = Store::create("wharf-files-")?;
        let layout = store.path().join("layout");
        tokio::task::block_in_place(|| write_layout(files, &layout)).or_cannot("pack", &files.path)?;
        push(&client.images(), &store, &name, load_only(&store, &layout, &name)?, None).await?;
    }
    Ok(())
}

/// Writes an OCI image layout with the files as the one layer of an image for all platforms of nodes.
fn write_layout(files: &LocalFiles, layout: &Path) -> io::Result<()> {
    let (blobs, draft) = (layout.join("blobs/sha256"), layout.join("layer"));
    fs::create_dir_all(&blobs)?;
    let (layer, size) = file_archive::write(files, Form::Shipped, BufWriter::new(File::create(&draft)?))?;
    fs::rename(draft, blobs.join(layer.hex()))?;
    let media_type = |kind: &str| format!("application/vnd.oci.image.{kind}");
    let put = |kind: &str, document: Json| -> io::Result<Json> {
        let bytes = document.to_string().into_bytes();
        fs::write(blobs.join(Digest::of(&bytes).hex()), &bytes)?;
        Ok(json!({ "mediaType": media_type(kind), "digest": Digest::of(&bytes), "size": bytes.len() }))
    };
    let manifest = |architecture: &str| -> io::Result<Json> {
        let rootfs = json!({ "type": "layers", "diff_ids": [layer] });
        let config =
            put("config.v1+json", json!({ "os": "linux", "architecture": architecture, "rootfs": rootfs }))?;
        let layers = [json!({ "mediaType": media_type("layer.v1.tar"), "digest": layer, "size": size })];
        let mut listed =
            put("manifest.v1+json", json!({ "schemaVersion": 2, "config": config, "layers": layers }))?;
        listed["platform"] = json!({ "os": "linux", "architecture": architecture });
        Ok(listed)
    };
    let index = |manifests: &[Json]| json!({ "schemaVersion": 2, "manifests": manifests });
    let image = put("index.v1+json", index(&[manifest("amd64")?, manifest("arm64")?]))?;
    fs::write(layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    fs::write(layout.join("index.json"), index(&[image]).to_string())
}

//! `wharf image`: manages the images of the cluster.

pub mod build;
mod build_plan;
mod builder;
mod changes;
mod exported;
mod files;
pub mod first_push;
mod inputs;
mod platforms;
pub mod push;
mod running;
mod store;

use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use client::{
    Client, display, nodes,
    views::{self, to_json},
};
use model::{CLUSTER_REGISTRY, Millis, Timestamp};
use proto::v1::{self, load_image_request::Part};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    args::{Global, Image, ListOptions},
    connect::connect,
    exit::{Code, Failure, OrFail as _},
    output::{
        clock::{self, Clock},
        eprint,
        format::List,
        say, tables, transfer,
    },
};

const CHUNK_BYTES: usize = 256 << 10;

pub async fn run(global: &Global, image: Image) -> Result<Code, Failure> {
    match image {
        Image::Load { path, name } => load(&mut connect(global).await?, path, name).await,
        Image::Push { image, name } => push::run(global, &image, name.as_deref()).await,
        Image::Prune { older_than, only, dry_run } => {
            prune(&mut connect(global).await?, older_than, only, dry_run).await
        }
        Image::Pull { references } => {
            let client = &mut connect(global).await?;
            nodes::wait_until_known(client).await?;
            for reference in references {
                let namespace = global.namespace.to_string();
                for image in
                    pull(client, v1::PullImageRequest { namespace, reference, ..Default::default() }).await?
                {
                    say(format_args!(
                        "pulled {} ({}) on node {}",
                        image.reference, image.digest, image.node_name
                    ));
                }
            }
            Ok(Code::Done)
        }
        Image::Ls { list: options } => list(&mut connect(global).await?, &options).await,
        Image::Rm { references, force } => {
            let client = &mut connect(global).await?;
            nodes::wait_until_known(client).await?;
            let pushed: BTreeSet<String> =
                listed(client).await?.into_iter().map(|image| image.reference).collect();
            for reference in references {
                // As in manifests, a pushed image in the namespace takes precedence over other images with the same
                // name.
                let own = push::name_in_cluster(&global.namespace, &reference).map(|name| name.to_string());
                let reference = own.ok().filter(|own| pushed.contains(own)).unwrap_or(reference);
                let request =
                    v1::RemoveImageRequest { reference, node: None, only_unused: !force, pulled_in: None };
                for image in client.remove_image(request).await?.into_inner().images {
                    match image.node_name.as_str() {
                        "" => say(format_args!("removed {} from the cluster", image.reference)),
                        node => say(format_args!("removed {} from node {node}", image.reference)),
                    }
                }
            }
            Ok(Code::Done)
        }
    }
}

/// Pulls an image onto the nodes, and returns it for each of them. The namespace then has it under `name`.
pub async fn pull(client: &mut Client, request: v1::PullImageRequest) -> Result<Vec<v1::Image>, Failure> {
    let shown = request.reference.clone();
    let pulling = client.pull_image(request);
    Ok(transfer::show(&shown, || "pulling on the nodes".to_owned(), pulling).await?.into_inner().images)
}

async fn load(client: &mut Client, path: PathBuf, name: Option<String>) -> Result<Code, Failure> {
    if path != Path::new("-") {
        std::fs::metadata(&path).or_cannot("read", &path)?;
    }
    nodes::wait_until_known(client).await?;
    let (send, receive) = mpsc::channel(8);
    let start = v1::load_image_request::Start { name, node: None };
    let first = v1::LoadImageRequest { part: Some(Part::Start(start)) };
    // The new channel has room, so this cannot fail.
    let _ = send.try_send(first);
    let (source, sent) = (path.clone(), Arc::new(AtomicU64::new(0)));
    let writer = ChunkWriter { send, sent: Arc::clone(&sent) };
    let reader = tokio::task::spawn_blocking(move || send_archive(&source, writer));
    let loading = client.load_image(ReceiverStream::new(receive));
    let total = std::fs::metadata(&path).ok().filter(std::fs::Metadata::is_file).map(|file| file.len());
    let answer = transfer::show(&path.display().to_string(), || transfer::sent(&sent, total), loading).await;
    // If the file could not be read, that error explains more than the answer to the truncated stream.
    reader.await.or_fail("cannot read the archive")?.or_cannot("read", &path)?;
    for image in answer?.into_inner().images {
        say(format_args!("loaded {} ({}) on node {}", image.reference, image.digest, image.node_name));
    }
    Ok(Code::Done)
}

fn send_archive(path: &Path, to: ChunkWriter) -> std::io::Result<()> {
    let mut to = std::io::BufWriter::with_capacity(CHUNK_BYTES, to);
    if path == Path::new("-") {
        std::io::copy(&mut std::io::stdin().lock(), &mut to)?;
    } else if path.is_dir() {
        // An OCI layout folder is sent as a tar archive.
        let mut archive = tar::Builder::new(&mut to);
        archive.follow_symlinks(false);
        archive.append_dir_all(".", path)?;
        archive.finish()?;
    } else {
        std::io::copy(&mut std::fs::File::open(path)?, &mut to)?;
    }
    to.flush()
}

/// Sends each write as a message, and counts the bytes that were sent.
struct ChunkWriter {
    send: mpsc::Sender<v1::LoadImageRequest>,
    sent: Arc<AtomicU64>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.sent.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let message = v1::LoadImageRequest { part: Some(Part::Chunk(bytes.to_vec().into())) };
        // Fails if the server has refused the image. The reason is in its answer.
        let _ = self.send.blocking_send(message);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Returns the images of all nodes, which do not create the demo image for that.
async fn listed(client: &mut Client) -> Result<Vec<v1::Image>, Failure> {
    Ok(client.list_images(v1::ListImagesRequest { node: None, stored_only: true }).await?.into_inner().images)
}

async fn prune(
    client: &mut Client,
    older_than: Duration,
    only: Option<model::Name>,
    dry_run: bool,
) -> Result<Code, Failure> {
    let mut images = listed(client).await?;
    let (now, older_than) = (clock::now(), Millis::from(older_than));
    let prefix = format!("{CLUSTER_REGISTRY}/{}", only.map(|name| format!("{name}/")).unwrap_or_default());
    let is_unused = |image: &v1::Image| {
        let is_pushed = image.reference.starts_with(&prefix);
        let is_old = now.since(Timestamp(image.created_at_unix_ms)) >= older_than;
        is_pushed && is_old && image.used_by.is_empty() && image.kept_for.is_empty()
    };
    images.retain(is_unused);
    images.dedup_by(|one, other| one.reference == other.reference);
    for image in &images {
        if !dry_run {
            let reference = image.reference.clone();
            let request =
                v1::RemoveImageRequest { reference, node: None, only_unused: true, pulled_in: None };
            if let Err(status) = client.remove_image(request).await {
                // Services in namespaces that this access token cannot read may use the image.
                eprint(&format!("{}\n", status.message()));
                continue;
            }
        }
        let done = if dry_run { "would remove" } else { "removed" };
        say(format_args!("{done} {} ({})", image.reference, display::size(image.size_bytes)));
    }
    if images.is_empty() {
        say("there are no unused images");
    }
    Ok(Code::Done)
}

async fn list(client: &mut Client, options: &ListOptions) -> Result<Code, Failure> {
    let mut images = client.list_images(v1::ListImagesRequest::default()).await?.into_inner().images;
    options.sort(&mut images, views::image)?;
    if images.is_empty() && !options.output().is_data() {
        eprint("there are no images; push one with `wharf image push IMAGE`\n");
    }
    let mut names: Vec<String> = images.iter().map(|image| image.reference.clone()).collect();
    names.dedup();
    options.print(List {
        names,
        json: images.iter().map(views::image).map(to_json).collect(),
        table: tables::images(&images, &Clock::at(clock::now()), options.output().width()),
    })?;
    Ok(Code::Done)
}

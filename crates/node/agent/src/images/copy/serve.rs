//! Serves the layers and documents of images to other nodes.

use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
use error_chain::chain;
use image::{Digest, Store};
use proto::v1::{
    self,
    copies_server::{Copies, CopiesServer},
};
use tokio::{
    fs::File,
    io::AsyncReadExt as _,
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::tasks::{blocking, spawn_contained};

/// Limit of concurrent transfers: enough for two nodes that copy at full speed. Other clients retry, here or at another
/// node.
pub(super) const MAX_CONCURRENT_PARTS: usize = 6;
/// Size of the chunks of a part, in bytes.
const CHUNK_BYTES: usize = 128 << 10;
/// The number of chunks that are read ahead.
const QUEUED_CHUNKS: usize = 4;
/// A client that accepts no data for this long loses its slot.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct PartServer {
    store: Store,
    permits: Arc<Semaphore>,
}

pub(crate) fn service(store: Store) -> CopiesServer<PartServer> {
    CopiesServer::new(PartServer { store, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_PARTS)) })
}

#[tonic::async_trait]
impl Copies for PartServer {
    type GetPartStream = ReceiverStream<Result<v1::PartChunk, Status>>;

    async fn get_part(
        &self,
        request: Request<v1::GetPartRequest>,
    ) -> Result<Response<Self::GetPartStream>, Status> {
        let digest = request.into_inner().digest;
        let digest: Digest = digest.parse().map_err(|_| Status::invalid_argument("the digest is invalid"))?;
        let busy = |_| Status::resource_exhausted("all transfer slots are in use");
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(busy)?;
        let store = self.store.clone();
        let part = blocking(move || store.part(&digest)).await;
        let part = part.map_err(|error| Status::internal(error.to_string()))?;
        let part = part.map_err(|error| Status::internal(chain(&error)))?;
        let part = part.ok_or_else(|| Status::not_found("this part of the image is missing"))?;
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
        spawn_contained(async move {
            send(File::from_std(part), sender).await;
            drop(permit);
        });
        Ok(Response::new(ReceiverStream::new(chunks)))
    }
}

/// Sends a part completely, or until the client stops accepting data.
async fn send(mut part: File, chunks: mpsc::Sender<Result<v1::PartChunk, Status>>) {
    loop {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        let chunk = match part.read_buf(&mut buffer).await {
            Ok(0) => return,
            Ok(_) => Ok(v1::PartChunk { content: buffer.freeze() }),
            Err(error) => Err(Status::data_loss(format!("cannot read this part of the image: {error}"))),
        };
        let is_last = chunk.is_err();
        if !matches!(timeout(SEND_TIMEOUT, chunks.send(chunk)).await, Ok(Ok(()))) || is_last {
            return;
        }
    }
}

//! Streams a backup of the replicated state.

use std::pin::Pin;

use bytes::Bytes;
use manager::Codec as _;
use model::ClusterId;
use proto::v1::{self, backup_part::Part};
use raft_log::codec::WireCodec;
use tokio_stream::Stream;
use tonic::Status;

use crate::{event_loop::EventLoopHandle, tasks::blocking};

/// The most bytes of data per message.
const PART_BYTES: usize = 256 << 10;

pub(crate) type Parts = Pin<Box<dyn Stream<Item = Result<v1::BackupPart, Status>> + Send>>;

/// Returns the state of one moment. The cluster goes on meanwhile, because the state is an immutable clone.
pub(crate) async fn backup(event_loop: &EventLoopHandle, cluster: ClusterId) -> Result<Parts, Status> {
    let state = event_loop.view().await?.state;
    let begin = v1::BackupBegin { cluster: cluster.0, version: state.version().0 };
    let data = Bytes::from(blocking(move || WireCodec.encode_snapshot(&state)).await?);
    let end = v1::BackupEnd { length: data.len() as u64 };
    let parts = (0..data.len())
        .step_by(PART_BYTES)
        .map(move |start| Part::Data(data.slice(start..data.len().min(start + PART_BYTES))));
    let parts = std::iter::once(Part::Begin(begin)).chain(parts).chain(std::iter::once(Part::End(end)));
    Ok(Box::pin(tokio_stream::iter(parts.map(|part| Ok(v1::BackupPart { part: Some(part) })))))
}

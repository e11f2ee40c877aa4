//! Sends a snapshot to a peer in pieces, and resumes after an interruption.

use std::time::Duration;

use bytes::Bytes;
use dial::{DialError, ServerEndpoint, dial};
use proto::v1::{self, peers_client::PeersClient};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;
use tonic::Status;

use super::{TIMEOUTS, exchange::Ends};

/// The size of a piece: small enough that heartbeats do not wait long behind one on a slow network.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// After this many attempts in a row without progress, the transfer fails.
const FRUITLESS_ATTEMPTS: u32 = 5;
const RETRY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("after {arrived} of {length} bytes: {}", status.message())]
    Cut { arrived: u64, length: u64, status: Status },
}

/// Sends a message. Returns once the peer has all of it, or after several attempts in a row without progress.
pub(super) async fn deliver(
    ends: Ends,
    message: &Bytes,
    find_endpoint: impl Fn() -> ServerEndpoint,
) -> Result<(), DeliveryError> {
    let transfer = v1::SnapshotTransfer {
        from: ends.own,
        to: ends.peer,
        digest: Sha256::digest(message).to_vec().into(),
        length: message.len() as u64,
    };
    let (mut furthest, mut fruitless) = (0, 0);
    loop {
        let mut arrived = furthest;
        let error = match attempt(&transfer, message, &mut arrived, find_endpoint()).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        fruitless = if arrived > furthest { 0 } else { fruitless + 1 };
        furthest = furthest.max(arrived);
        if fruitless == FRUITLESS_ATTEMPTS {
            return Err(error);
        }
        sleep(RETRY).await;
    }
}

async fn attempt(
    transfer: &v1::SnapshotTransfer,
    message: &Bytes,
    arrived: &mut u64,
    way: ServerEndpoint,
) -> Result<(), DeliveryError> {
    let mut client = PeersClient::new(dial(way, TIMEOUTS).await?);
    let length = transfer.length;
    let cut = |status, arrived| DeliveryError::Cut { arrived, length, status };
    let progress = client.get_snapshot_progress(transfer.clone()).await;
    *arrived = progress.map_err(|status| cut(status, *arrived))?.into_inner().arrived.min(length);
    let pieces = tokio_stream::iter(pieces(transfer, message, *arrived));
    let progress = client.send_snapshot(pieces).await.map_err(|status| cut(status, *arrived))?.into_inner();
    *arrived = progress.arrived;
    if *arrived == length {
        return Ok(());
    }
    Err(cut(Status::data_loss("the peer has only a part of the snapshot"), *arrived))
}

/// Splits the rest of a message. Returns at least one piece, even without data, because the first describes the
/// transfer.
fn pieces(transfer: &v1::SnapshotTransfer, message: &Bytes, from: u64) -> Vec<v1::SnapshotPiece> {
    let rest = message.slice(from as usize..);
    let starts = (0..rest.len().max(1)).step_by(PIECE_BYTES);
    let piece = |start: usize| v1::SnapshotPiece {
        transfer: (start == 0).then(|| transfer.clone()),
        offset: from + start as u64,
        data: rest.slice(start..rest.len().min(start + PIECE_BYTES)),
    };
    starts.map(piece).collect()
}

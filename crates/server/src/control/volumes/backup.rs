//! Backups of volumes.
//!
//! A backup of a volume in use is made from a snapshot: its node copies the data while the service runs, and stops the
//! replica only for the last changes.

use manager::{Request, View, VolumeRequest};
use model::{VolumeCopy, VolumeKey};
use proto::v1::{self, open, relay_frame::Frame};
use store::Rejected;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{rejected, transfer, volume_key};
use crate::{
    access::Authorized,
    agents::relay::Relay,
    control::{Control, Outbound},
    grpc_errors::request_error,
};

const QUEUED_CHUNKS: usize = 16;

impl Control {
    pub(in crate::control) async fn do_backup_volume(
        &self,
        asked: Authorized<v1::BackupVolumeRequest>,
    ) -> Result<Outbound<v1::BackupVolumeResponse>, Status> {
        let v1::BackupVolumeRequest { volume, live } = asked.into_inner();
        let key = volume_key(volume)?;
        let view = self.leaders_view().await?;
        let present = view.state.volumes().get(&key).map(|volume| volume.current);
        let present = present.ok_or_else(|| request_error(rejected(Rejected::NoVolume(key.clone()))))?;
        let is_used = view.state.slot_user(&key).is_some();
        let snapshot = if is_used && !live { Some(self.make_snapshot(&key).await?) } else { None };
        let copy = snapshot.unwrap_or(present);
        let read = open::ReadVolume { copy: copy.id.0, volume: Some((&key).into()) };
        let relay = self.relays.open(copy.node, open::Request::ReadVolume(read)).await?;
        let (to_user, outbound) = mpsc::channel(QUEUED_CHUNKS);
        let control = self.clone();
        tokio::spawn(async move {
            send_archive(relay, to_user).await;
            if let Some(copy) = snapshot {
                let discard = Request::Volume(VolumeRequest::Discard { copy });
                if let Err(status) = control.request(discard).await {
                    tracing::debug!(%status, "the snapshot of a backup is removed later");
                }
            }
        });
        Ok(Box::pin(ReceiverStream::new(outbound)))
    }

    /// Makes a consistent copy of a volume in use. Returns it once it is complete.
    async fn make_snapshot(&self, key: &VolumeKey) -> Result<VolumeCopy, Status> {
        self.request(Request::Volume(VolumeRequest::Snapshot { volume: key.clone() })).await?;
        let view = self.leaders_view().await?;
        let copy = |view: &View| {
            let transfer = transfer(view, key)?;
            Some(VolumeCopy { id: *transfer.copies.get(&key.name)?, node: transfer.to })
        };
        // The snapshot of a small volume may be complete already. It is then the last kept copy.
        let last = || view.state.volumes().get(key)?.kept.last().map(|kept| kept.copy);
        let copy =
            copy(&view).or_else(last).ok_or_else(|| Status::internal("the snapshot has disappeared"))?;
        self.wait_for_copy(key, copy).await?;
        Ok(copy)
    }
}

/// Forwards an archive from a node to the user.
async fn send_archive(mut relay: Relay, to_user: mpsc::Sender<Result<v1::BackupVolumeResponse, Status>>) {
    loop {
        let message = match relay.next().await {
            Ok(Some(Frame::LoadChunk(chunk))) => Ok(v1::BackupVolumeResponse { chunk }),
            Ok(Some(_)) => continue,
            Ok(None) => return,
            Err(status) => Err(status),
        };
        let is_last = message.is_err();
        if to_user.send(message).await.is_err() || is_last {
            return;
        }
    }
}

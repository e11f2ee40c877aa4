//! The gRPC service `Control`, with which users and CI jobs manage services, nodes and loaded images, and use logs and
//! exec.
//!
//! This file authorizes each call and records writes in the audit log, through [`Authorizer`]. The other files
//! implement the calls, one kind each.

mod chosen;
mod exec;
mod images;
mod logs;
mod measure;
mod namespaces;
mod nodes;
mod ports;
mod pull;
mod pushed;
mod read;
mod registries;
mod value_sets;
mod volumes;
mod write;

pub(crate) use images::on_node;

use std::pin::Pin;

use model::MemberId;
use proto::v1;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

use crate::{access::Authorizer, agents::relay::Relays, event_loop::EventLoopHandle};

#[derive(Clone, Debug)]
pub(crate) struct Control {
    event_loop: EventLoopHandle,
    relays: Relays,
    authorizer: Authorizer,
    /// The id of this server; `None` if it is the only one.
    own: Option<MemberId>,
    answers: registries::Answers,
}

impl Control {
    pub(crate) fn new(
        event_loop: EventLoopHandle,
        relays: Relays,
        authorizer: Authorizer,
        own: Option<MemberId>,
    ) -> Control {
        Control { event_loop, relays, authorizer, own, answers: Default::default() }
    }
}

type Outbound<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::control_server::Control for Control {
    type WatchStream = Outbound<v1::StatusResponse>;
    type LogsStream = Outbound<v1::LogLine>;
    type ExecStream = Outbound<v1::ExecOutput>;
    type BackupVolumeStream = Outbound<v1::BackupVolumeResponse>;

    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Answer<v1::ApplyResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_apply(asked).await)
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Answer<v1::DeleteResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_delete(asked).await)
    }

    async fn scale(&self, request: Request<v1::ScaleRequest>) -> Answer<v1::ScaleResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_scale(asked).await)
    }

    async fn undo(&self, request: Request<v1::UndoRequest>) -> Answer<v1::UndoResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_undo(asked).await)
    }

    async fn restart(&self, request: Request<v1::RestartRequest>) -> Answer<v1::RestartResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_restart(asked).await)
    }

    async fn pause(&self, request: Request<v1::PauseRequest>) -> Answer<v1::PauseResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_pause(asked).await)
    }

    async fn list_value_sets(
        &self,
        request: Request<v1::ListValueSetsRequest>,
    ) -> Answer<v1::ListValueSetsResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_list_value_sets(asked).await.map(Response::new)
    }

    async fn list_namespaces(
        &self,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Answer<v1::ListNamespacesResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_list_namespaces(asked).await.map(Response::new)
    }

    async fn read_secret(&self, request: Request<v1::ReadSecretRequest>) -> Answer<v1::ReadSecretResponse> {
        let (asked, read) = self.authorizer.write(request)?;
        read.finish(self.do_read_secret(asked).await)
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Answer<v1::ListVolumesResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_list_volumes(asked).await.map(Response::new)
    }

    async fn move_volume(&self, request: Request<v1::MoveVolumeRequest>) -> Answer<v1::MoveVolumeResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_move_volume(asked).await)
    }

    async fn change_volume(
        &self,
        request: Request<v1::ChangeVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_change_volume(asked).await)
    }

    async fn remove_volume(
        &self,
        request: Request<v1::RemoveVolumeRequest>,
    ) -> Answer<v1::RemoveVolumeResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_remove_volume(asked).await)
    }

    async fn backup_volume(
        &self,
        request: Request<v1::BackupVolumeRequest>,
    ) -> Answer<Self::BackupVolumeStream> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish_start(self.do_backup_volume(asked).await)
    }

    async fn restore_volume(
        &self,
        request: Request<Streaming<v1::RestoreVolumeRequest>>,
    ) -> Answer<v1::RestoreVolumeResponse> {
        let (first, input, write) = self.authorizer.write_stream(request).await?;
        write.finish(self.do_restore_volume(first, input).await)
    }

    async fn change_node(&self, request: Request<v1::ChangeNodeRequest>) -> Answer<v1::ChangeNodeResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_change_node(asked).await)
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Answer<v1::StatusResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_status(asked).await.map(Response::new)
    }

    async fn watch(&self, request: Request<v1::StatusRequest>) -> Answer<Self::WatchStream> {
        let asked = self.authorizer.read(request)?;
        self.do_watch(asked).await.map(Response::new)
    }

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Answer<Self::LogsStream> {
        let asked = self.authorizer.read(request)?;
        self.do_logs(asked).await.map(Response::new)
    }

    async fn exec(&self, request: Request<Streaming<v1::ExecInput>>) -> Answer<Self::ExecStream> {
        let (first, input, write) = self.authorizer.write_stream(request).await?;
        write.finish_start(self.do_exec(first, input).await)
    }

    async fn load_image(
        &self,
        request: Request<Streaming<v1::LoadImageRequest>>,
    ) -> Answer<v1::LoadImageResponse> {
        let (first, input, write) = self.authorizer.write_stream(request).await?;
        write.finish(self.do_load_image(first, input).await)
    }

    async fn list_images(&self, request: Request<v1::ListImagesRequest>) -> Answer<v1::ListImagesResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_list_images(asked).await.map(Response::new)
    }

    async fn pull_image(&self, request: Request<v1::PullImageRequest>) -> Answer<v1::PullImageResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_pull_image(asked).await)
    }

    async fn remove_image(
        &self,
        request: Request<v1::RemoveImageRequest>,
    ) -> Answer<v1::RemoveImageResponse> {
        let (asked, write) = self.authorizer.write(request)?;
        write.finish(self.do_remove_image(asked).await)
    }

    async fn measure(&self, request: Request<v1::MeasureRequest>) -> Answer<v1::MeasureResponse> {
        let asked = self.authorizer.read(request)?;
        self.do_measure(asked).await.map(Response::new)
    }

    async fn get_version(&self, request: Request<v1::GetVersionRequest>) -> Answer<v1::GetVersionResponse> {
        self.authorizer.read(request)?;
        Ok(Response::new(v1::GetVersionResponse { server_version: crate::VERSION.to_owned() }))
    }
}

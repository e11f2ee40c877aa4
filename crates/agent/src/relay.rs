//! Relay streams for logs, exec, images and metrics.
//!
//! Servers never connect to agents. A server requests a stream in the session, and the agent opens it from its side.
//! Start at [`serve`].

mod access_log;
mod attach;
mod connect;
pub(crate) mod exec;
pub(crate) mod images;
mod kept;
mod listeners;
pub(crate) mod logs;
mod measure;
mod metrics;
mod pushes;
mod volumes;

use std::time::Duration;

use proto::v1::{self, agents_client::AgentsClient, open::Request, relay_frame::Frame};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use crate::{event::EventSender, host::Host};

/// The number of frames that may wait for a slow server.
const QUEUED_FRAMES: usize = 64;

/// Timeout for the server to close a completed stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connected relay stream.
#[derive(Debug)]
pub(crate) struct RelayStream {
    outbound: mpsc::Sender<v1::RelayFrame>,
    inbound: Streaming<v1::RelayFrame>,
}

/// The server has closed the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamClosed;

/// The reason why a stream ended early: an error for the user, or a closed stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StreamError {
    Failed(String),
    /// An error that the server distinguishes from others.
    Refused(v1::relay_frame::relay_error::Kind, String),
    Closed,
}

impl From<StreamClosed> for StreamError {
    fn from(StreamClosed: StreamClosed) -> StreamError {
        StreamError::Closed
    }
}

/// Opens and serves a stream in a separate task.
pub(crate) fn serve(host: Host, channel: Channel, open: v1::Open, events: EventSender) {
    tokio::spawn(async move {
        let stream = open.stream;
        if let Err(status) = dial_back(host, channel, open, events).await {
            tracing::info!(stream, %status, "cannot open a stream that the server requested");
        }
    });
}

async fn dial_back(
    host: Host,
    channel: Channel,
    open: v1::Open,
    events: EventSender,
) -> Result<(), tonic::Status> {
    let (outbound, frames) = mpsc::channel(QUEUED_FRAMES);
    let first = Frame::Open(v1::relay_frame::RelayOpen { stream: open.stream });
    // The queue is empty, so this cannot fail.
    let _ = outbound.try_send(v1::RelayFrame { frame: Some(first) });
    let answer = AgentsClient::new(channel).relay(ReceiverStream::new(frames)).await?;
    let mut stream = RelayStream { outbound, inbound: answer.into_inner() };
    let restricted = match &open.request {
        Some(Request::Exec(exec)) if exec.needs_restriction => {
            host.await_restriction(model::ReplicaId(exec.replica)).await
        }
        _ => Ok(()),
    };
    let result = match open.request {
        _ if restricted.is_err() => restricted.map_err(StreamError::Failed),
        Some(Request::Logs(request)) => logs::serve(&host, request, &mut stream, &events).await,
        Some(Request::Exec(v1::open::NodeExec { replica, connect: Some(to), .. })) => {
            connect::serve(&host, model::ReplicaId(replica), to, &mut stream).await
        }
        Some(Request::Exec(request)) => exec::serve(&host, request, &mut stream, &events).await,
        Some(Request::LoadImage(request)) => images::load(&host, request, &mut stream, &events).await,
        Some(Request::ListImages(request)) => images::list(&host, request, &mut stream).await,
        Some(Request::RemoveImage(request)) => images::remove(&host, request, &mut stream, &events).await,
        Some(Request::ListListeners(request)) => listeners::list(&host, request, &stream).await,
        Some(Request::ResolveImage(request)) => images::resolve(&host, request, &stream).await,
        Some(Request::ListImageVolumes(request)) => images::list_volumes(&host, request, &stream).await,
        Some(Request::SurveyFolders(request)) => volumes::survey(request, &stream).await,
        Some(Request::TryLogin(request)) => images::try_login(&host, request).await,
        Some(Request::FindPart(request)) => pushes::find(&host, request, &stream).await,
        Some(Request::PushPart(request)) => pushes::push(&host, request, &mut stream).await,
        Some(Request::AcceptImage(request)) => pushes::accept(&host, request, &mut stream, &events).await,
        Some(Request::PullImage(request)) => images::pull(&host, request, &stream, &events).await,
        Some(Request::CollectGarbage(request)) => images::release(&host, request, &events).await,
        Some(Request::CopyImage(request)) => pushes::copy(request, &events).await,
        Some(Request::ReadVolume(request)) => volumes::read(&host, request, &mut stream).await,
        Some(Request::WriteVolume(request)) => volumes::write(&host, request, &mut stream).await,
        Some(Request::ListLogs(request)) => kept::serve(&host, request, &stream).await,
        Some(Request::Measure(v1::open::Measure {})) => measure::serve(&host, &stream).await,
        Some(Request::GetMetrics(v1::open::GetMetrics {})) => metrics::serve(&host, &stream, &events).await,
        Some(Request::GetProxyStatus(v1::open::GetProxyStatus {})) => stream
            .send(Frame::ProxyStatus(crate::proxy::status(&events).await))
            .await
            .map_err(StreamError::from),
        Some(Request::AccessLog(request)) => {
            access_log::send(&host.config.access_log_dir(), request, &mut stream).await
        }
        Some(Request::ReadHistory(request)) => measure::serve_history(&host, request, &stream).await,
        None => {
            Err(StreamError::Failed("this version of the agent does not know this kind of stream".to_owned()))
        }
    };
    // Fails if the server has closed the stream, which then needs no end.
    let _ = match result {
        Ok(()) => stream.send(Frame::End(v1::relay_frame::End {})).await,
        Err(StreamError::Failed(message)) => {
            stream.send(Frame::Error(v1::relay_frame::RelayError { message, ..Default::default() })).await
        }
        Err(StreamError::Refused(kind, message)) => {
            stream.send(Frame::Error(v1::relay_frame::RelayError { message, kind: kind.into() })).await
        }
        Err(StreamError::Closed) => Ok(()),
    };
    stream.close().await;
    Ok(())
}

impl RelayStream {
    pub(crate) async fn send(&self, frame: Frame) -> Result<(), StreamClosed> {
        self.outbound.send(v1::RelayFrame { frame: Some(frame) }).await.map_err(|_| StreamClosed)
    }

    /// Waits until the server has received the last frames and closes its side. Dropping the call earlier would reset
    /// it and lose them.
    async fn close(self) {
        let RelayStream { outbound, mut inbound } = self;
        drop(outbound);
        let heard = async { while let Ok(Some(_)) = inbound.message().await {} };
        let _ = timeout(CLOSE_TIMEOUT, heard).await;
    }

    /// Returns a sender for use in other tasks and threads.
    pub(crate) fn sender(&self) -> mpsc::Sender<v1::RelayFrame> {
        self.outbound.clone()
    }

    pub(crate) async fn receive(&mut self) -> Result<Frame, StreamClosed> {
        loop {
            match self.inbound.message().await {
                Ok(Some(v1::RelayFrame { frame: Some(frame) })) => return Ok(frame),
                // An unknown kind of frame, from a newer version.
                Ok(Some(v1::RelayFrame { frame: None })) => {}
                Ok(None) | Err(_) => return Err(StreamClosed),
            }
        }
    }
}

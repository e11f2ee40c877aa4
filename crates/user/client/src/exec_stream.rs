//! Streams to containers, for `exec`, `cp` and `port-forward`.

use model::ServiceKey;
use proto::v1::{
    self,
    exec_input::{Input, StdinClosed},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::connect::Client;

const CHUNK_BYTES: usize = 16 << 10;

/// Dropping the output ends the command or the connection.
#[derive(Debug)]
pub struct ExecStream {
    pub input: ExecInput,
    pub output: Streaming<v1::ExecOutput>,
}

#[derive(Clone, Debug)]
pub struct ExecInput(mpsc::Sender<v1::ExecInput>);

/// Returns a start message that selects a replica, for callers to complete.
pub fn start(service: &ServiceKey, replica: Option<v1::ReplicaSelector>) -> v1::ExecStart {
    let (namespace, service) = (service.namespace.to_string(), service.name.to_string());
    v1::ExecStart { namespace, service, replica, ..Default::default() }
}

pub async fn open(client: &mut Client, first: Input) -> Result<ExecStream, Status> {
    let (send, receive) = mpsc::channel(16);
    let input = ExecInput(send);
    input.send(first).await;
    let output = client.exec(ReceiverStream::new(receive)).await?.into_inner();
    Ok(ExecStream { input, output })
}

impl ExecInput {
    /// Returns whether the stream accepts more. The reader of the output gets the reason why it ended.
    pub async fn send(&self, input: Input) -> bool {
        self.0.send(v1::ExecInput { input: Some(input) }).await.is_ok()
    }

    /// Sends everything that can be read, and then the end of the input.
    pub async fn send_all(&self, mut from: impl AsyncRead + Unpin) {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if !self.send(Input::Stdin(buffer[..count].to_vec().into())).await {
                return;
            }
        }
        self.send(Input::StdinClosed(StdinClosed {})).await;
    }
}

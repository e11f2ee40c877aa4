//! Tasks whose panic does not end the server: those of one request, and the subtasks of a loop of the leader.
//!
//! A panic in any other task ends the process (`supervision::exit_on_panic`). So `tokio::spawn` is only for tasks without
//! which the server cannot work.

use std::panic::resume_unwind;

use supervision::{Panicked, contain, contain_call};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinHandle, JoinSet},
};
use tonic::Status;

use crate::grpc_errors::internal;

/// Runs the producer of a response stream until the client disconnects. Its error or panic is the last item.
pub(crate) fn spawn_stream<T: Send + 'static>(
    to_client: mpsc::Sender<Result<T, Status>>,
    produce: impl Future<Output = Result<(), Status>> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let ended = tokio::select! {
            ended = contain(produce) => ended.map_err(internal).flatten(),
            () = to_client.closed() => Ok(()),
        };
        if let Err(status) = ended {
            // Fails if the client has disconnected.
            let _ = to_client.send(Err(status)).await;
        }
    })
}

/// Runs the blocking part of a request on another thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(|| contain_call(work)).await.map_err(internal)?.map_err(internal)
}

/// Tasks that share the fate of their owner: dropping the set cancels them, and their panic continues in the owner.
#[derive(Debug)]
pub(crate) struct Subtasks<T>(JoinSet<Result<T, Panicked>>);

impl<T: Send + 'static> Subtasks<T> {
    pub(crate) fn new() -> Subtasks<T> {
        Subtasks(JoinSet::new())
    }

    pub(crate) fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn(contain(task))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the result of the next task that ends and was not aborted; `None` if no task is left. Cancel safe.
    pub(crate) async fn join_next(&mut self) -> Option<T> {
        loop {
            match self.0.join_next().await? {
                Ok(Ok(result)) => return Some(result),
                Ok(Err(panicked)) => resume_unwind(Box::new(panicked)),
                Err(_aborted) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_panic_of_a_subtask_ends_a_stream_with_an_error() {
        let (to_client, mut stream) = mpsc::channel::<Result<(), Status>>(1);
        spawn_stream(to_client, async {
            let mut subtasks = Subtasks::<()>::new();
            subtasks.spawn(async { panic!("a bug") });
            subtasks.join_next().await;
            Ok(())
        });
        assert_eq!(stream.recv().await.unwrap().unwrap_err().code(), tonic::Code::Internal);
        assert!(stream.recv().await.is_none());
    }
}

//! The treatment of tasks that panic or fail.
//!
//! A panic ends the agent ([`supervision::exit_on_panic`]). The next agent would meet the same replica, image or file
//! again, so the work on these is contained, and its panic is reported like any other failure of that work.

use std::error::Error;

use backoff::Backoff;
use error_chain::chain;
use supervision::{Panicked, contain, contain_call};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};

const RESTARTS: Backoff = Backoff::from_secs(1, 600);

/// Runs blocking work on another thread, and contains its panic.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Panicked> {
    // The thread fails only while the agent ends.
    spawn_blocking(|| contain_call(work)).await.unwrap_or(Err(Panicked))
}

/// Starts the task of one connection, stream or container. A panic ends only this task.
pub(crate) fn spawn_contained(
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<Result<(), Panicked>> {
    tokio::spawn(contain(Box::pin(work)))
}

/// Starts a task that has to run as long as the agent. After an error, it logs the `consequence` and starts again.
pub(crate) fn spawn_restarting<E: Error + 'static, F: Future<Output = Result<(), E>> + Send>(
    consequence: &'static str,
    mut run: impl FnMut() -> F + Send + 'static,
) {
    tokio::spawn(async move {
        let mut pauses = RESTARTS;
        while let Err(error) = run().await.map_err(|error| chain(&error)) {
            tracing::error!(error, "{consequence}");
            sleep(pauses.next_pause()).await;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_of_blocking_work_is_returned() {
        assert_eq!(blocking(|| panic!("a bad image")).await, Err::<(), _>(Panicked));
    }

    #[tokio::test]
    async fn a_task_starts_again_until_it_ends_without_an_error() {
        let (sender, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let mut error = Some(std::fmt::Error);
        spawn_restarting("the test fails once", move || {
            sender.send(()).unwrap();
            std::future::ready(error.take().map_or(Ok(()), Err))
        });
        for expected in [Some(()), Some(()), None] {
            assert_eq!(starts.recv().await, expected);
        }
    }
}

//! Looks for first writes to provisional copies, and deletes those that no replica uses. See [`model::Creation`].

use std::time::{Duration, Instant};

use error_chain::chain;
use model::ReplicaId;
use tokio::{sync::oneshot, time::sleep};

use crate::host::Host;

const INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// The pause is this many times as long as the last search, which limits their share of time to 5 %.
const PAUSE_FACTOR: u32 = 20;

/// Runs until the agent ends.
pub(super) async fn watch(host: Host) {
    loop {
        let began = Instant::now();
        let found = host.blocking(|host| host.check_provisional(None)).await;
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, MAX_INTERVAL);
        let is_idle = matches!(found, Ok(Ok(0)));
        match found {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(error = chain(&error), "cannot list the provisional copies"),
            Err(panic) => tracing::warn!(%panic, "the search for written files panicked"),
        }
        // Most programs that write at all do so when they start.
        tokio::select! {
            () = host.volumes.provisional.started.notified() => sleep(INTERVAL).await,
            () = sleep(pause), if !is_idle => {}
        }
    }
}

/// Reports the writes of a replica before the end of its container or command is. So the leader knows of them when it
/// starts a successor or a dependent, or gets the next request of a script.
pub(crate) async fn report_writes(host: &Host, replica: ReplicaId) {
    let sandbox = host.sandbox(replica);
    if sandbox.is_none_or(|sandbox| !sandbox.template.mounts().any(model::Mount::is_unwritten)) {
        return;
    }
    // After an error, the copies stay, and `watch` tries again.
    let _checked = host.blocking(move |host| host.check_provisional(Some(replica))).await;
    let (waiting, reported) = oneshot::channel();
    host.volumes.provisional.waiting.lock().push(waiting);
    host.volumes.provisional.reporter.notify_one();
    let _dropped = reported.await;
}

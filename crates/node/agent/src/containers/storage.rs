//! Measures the size of a running container's writable layer.

use std::time::{Duration, Instant};

use agent_core::{ContainerId, Event};
use backoff::Backoff;
use error_chain::chain;
use model::Bytes;
use tokio::{sync::Semaphore, time::sleep};

use crate::{
    event::{EventSender, LoopEvent},
    host::Host,
    tasks::blocking,
};

/// The pause before the first measurement. It doubles after each one, so that a container that soon writes too much
/// fails during its rollout.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The interval for a container with a limit.
const INTERVAL: Duration = Duration::from_secs(10);
/// The interval for a container without a limit, whose size is only displayed.
const INTERVAL_WITHOUT_LIMIT: Duration = Duration::from_secs(60);
/// The pause is at least this many times as long as the last measurement, which limits their share of time to 2 %.
const PAUSE_FACTOR: u32 = 50;
/// Smaller changes are not reported.
const MIN_CHANGE_BYTES: u64 = 1 << 20;

/// Containers that start together are measured together, and would get a thread each.
static MEASUREMENTS: Semaphore = Semaphore::const_new(2);

/// Reports changes until the future is dropped.
pub(crate) async fn report(host: &Host, id: &ContainerId, events: &EventSender) {
    let mut reported = None;
    let mut pauses = Backoff::new(FIRST_PAUSE, INTERVAL_WITHOUT_LIMIT);
    let mut pause = pauses.next_pause();
    loop {
        sleep(pause).await;
        let permit = MEASUREMENTS.acquire().await;
        let started_at = Instant::now();
        let (images, name) = (host.images.clone(), id.to_string());
        let measured = blocking(move || images.written(&name)).await;
        drop(permit);
        let limit =
            host.sandbox(id.replica).and_then(|sandbox| sandbox.resources(&id.container)?.ephemeral_storage);
        match measured {
            Ok(Ok(Some(bytes))) if is_reportable(reported, bytes, limit) => {
                reported = Some(bytes);
                // Fails only while the agent ends.
                let event = Event::StorageMeasured { id: id.clone(), written: Bytes(bytes) };
                let _ = events.send(LoopEvent::Core(event));
            }
            Ok(Ok(_)) => {}
            Ok(Err(error)) => {
                tracing::debug!(%id, error = chain(&error), "cannot measure a writable layer");
            }
            Err(panic) => tracing::warn!(%id, %panic, "the measurement of a writable layer panicked"),
        }
        let usual = if limit.is_some() { INTERVAL } else { INTERVAL_WITHOUT_LIMIT };
        pause = usual.min(pauses.next_pause()).max(started_at.elapsed() * PAUSE_FACTOR);
    }
}

/// Limits the reports for a container that writes constantly.
fn is_reportable(reported: Option<u64>, bytes: u64, limit: Option<Bytes>) -> bool {
    let is_over = limit.is_some_and(|limit| bytes > limit.0);
    reported.is_none_or(|reported| is_over || reported.abs_diff(bytes) >= MIN_CHANGE_BYTES.max(reported / 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_noticeable_changes_and_every_size_above_the_limit() {
        let mib = |count: u64| count << 20;
        for (reported, now, limit, expected) in [
            (None, 0, None, true),
            (Some(0), mib(1) - 1, None, false),
            (Some(0), mib(1), None, true),
            (Some(mib(100)), mib(106), None, false),
            (Some(mib(100)), mib(107), None, true),
            (Some(mib(100)), mib(90), None, true),
            (Some(mib(100)), mib(101), Some(mib(100)), true),
            (Some(mib(100)), mib(100), Some(mib(100)), false),
        ] {
            assert_eq!(
                is_reportable(reported, now, limit.map(Bytes)),
                expected,
                "{reported:?} {now} {limit:?}"
            );
        }
    }
}

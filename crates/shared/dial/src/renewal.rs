//! Certificate renewal: calls a function when a renewal may be due or the trust bundle changed, and retries failures.

use std::{error::Error, future::Future, time::Duration};

use backoff::Backoff;
use model::Timestamp;
use tokio::{sync::watch, time::Instant};

/// The maximum time between two checks. Clocks can be changed and hosts suspended, so do not sleep until the renewal.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(600);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_PAUSE: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::from_secs(2, 600);
/// A change of the wall clock by more than this is a jump.
const MIN_JUMP: Duration = Duration::from_secs(3_600);
/// The pause after a jump. If the clock is wrong only for a moment, a renewal would replace a valid certificate by one
/// that is not valid at the right time.
const PAUSE_AFTER_JUMP: Duration = Duration::from_secs(60);

/// Calls `step` at the start, when a renewal may be due, and when `news` changes. Never returns.
///
/// `step` renews the certificate if necessary, and returns the time of the next renewal. Its argument is the total
/// number of failures so far, with which it can choose another server each time.
pub async fn keep_valid<N, F, Done, E>(now: impl Fn() -> Timestamp, mut news: watch::Receiver<N>, mut step: F)
where
    F: FnMut(usize) -> Done,
    Done: Future<Output = Result<Timestamp, E>>,
    E: Error + 'static,
{
    let (mut retry, mut failed) = (RETRY, 0);
    loop {
        let wait = match step(failed).await {
            Ok(due) => {
                retry.reset();
                Duration::from_millis(due.since(now()).0).clamp(MIN_PAUSE, MAX_CHECK_INTERVAL)
            }
            Err(error) => {
                let error: &(dyn Error + 'static) = &error;
                tracing::warn!(error, "this host's certificate could not be renewed");
                failed += 1;
                retry.next_pause()
            }
        };
        let (before, began) = (now(), Instant::now());
        let jump = async {
            while !has_jumped(before, began.elapsed(), now()) {
                tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = jump => {}
            () = tokio::time::sleep(wait) => {}
            Ok(()) = news.changed() => {}
        }
        // After a step back, a server at once replaces the certificates that are dated in the future.
        if has_jumped(before, began.elapsed(), now()) && before < now() {
            tokio::time::sleep(PAUSE_AFTER_JUMP).await;
        }
    }
}

fn has_jumped(before: Timestamp, passed: Duration, now: Timestamp) -> bool {
    let expected = Duration::from_millis(before.0) + passed;
    expected.abs_diff(Duration::from_millis(now.0)) > MIN_JUMP
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_jumps_in_both_directions_but_not_small_corrections() {
        const DAY_MS: u64 = 24 * 3_600_000;
        let jumps_to = |now| has_jumped(Timestamp(DAY_MS), MAX_CHECK_INTERVAL, Timestamp(now));
        assert_eq!([0, DAY_MS, DAY_MS + 600_000, 2 * DAY_MS].map(jumps_to), [true, false, false, true]);
    }
}

//! Takes the traffic from a replica that fails while others of its revision work, like Envoy's outlier detection.
//!
//! The replica gets requests again after a pause. Its results are remembered, so the next failure begins a longer pause.
//! Only replicas of one revision are compared, because rollouts judge revisions by their errors.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replicas::{EPOCH, Period};

/// A replica fails if so many of its last results in a row have failed, or so many of its last 64. The second rule is
/// for replicas that still serve their static files.
const IN_A_ROW: u32 = 8;
const OF_THE_LAST: u32 = 16;
/// Another replica works if it has this many times fewer failures.
const CONTRAST: u32 = 8;
/// The first pause. Each further one is longer by as much, up to `MAX_PAUSE`.
const PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The number of good results after which the failures before a pause are forgotten.
const RECOVERED: u32 = 16;

/// The recent results of one replica. Threads update them without a lock, so a race can lose one.
#[derive(Default)]
pub(crate) struct Results {
    /// One bit for each result, set for a failure. The lowest is the newest.
    failures: AtomicU64,
    /// The starts of the last requests with each result, in microseconds after [`EPOCH`].
    succeeded_at_us: AtomicU64,
    failed_at_us: AtomicU64,
    /// The number of pauses since the replica last worked.
    pauses: AtomicU32,
    pub pause: Period,
    /// The last client that got a failure at a route with a sticky cookie.
    failing_client: Mutex<Option<IpAddr>>,
}

impl Results {
    /// Whether the replica has lost its traffic, and has not shown since that it works.
    pub fn is_outlier(&self) -> bool {
        self.pauses.load(Relaxed) > 0
    }

    /// Whether the same client got the previous failure. A sticky client sends its bad requests to one replica only.
    pub fn fails_again_for(&self, client: Option<IpAddr>) -> bool {
        std::mem::replace(&mut *self.failing_client.lock(), client) == client
    }

    pub fn add_success(&self, started: Instant) {
        self.succeeded_at_us.store(micros(started), Relaxed);
        let failures = self.failures.load(Relaxed) << 1;
        let has_recovered = self.is_outlier() && failures.trailing_zeros() >= RECOVERED;
        self.failures.store(if has_recovered { 0 } else { failures }, Relaxed);
        if has_recovered {
            self.pauses.store(0, Relaxed);
        }
    }

    /// Begins a pause if one of the siblings works, and a third of the replicas remains to take the load.
    pub fn add_failure<'a>(&self, started: Instant, siblings: impl Iterator<Item = &'a Results>) {
        let previous_us = self.failed_at_us.swap(micros(started), Relaxed);
        let failures = self.failures.load(Relaxed) << 1 | 1;
        self.failures.store(failures, Relaxed);
        let fails = failures.trailing_ones() >= IN_A_ROW || failures.count_ones() >= OF_THE_LAST;
        if !fails || self.pause.lasts(started) {
            return;
        }
        let (paused, serving): (Vec<_>, Vec<_>) = siblings.partition(|other| other.pause.lasts(started));
        // An earlier success may precede a fault that all replicas share.
        let works = |other: &&Results| {
            other.succeeded_at_us.load(Relaxed) > previous_us
                && other.failures.load(Relaxed).count_ones() <= failures.count_ones() / CONTRAST
        };
        if serving.iter().any(works) && paused.len() < 2 * serving.len() {
            self.pause.begin(MAX_PAUSE.min(PAUSE * (self.pauses.fetch_add(1, Relaxed) + 1)));
        }
    }
}

fn micros(at: Instant) -> u64 {
    at.duration_since(*EPOCH).as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends requests to random replicas, which fail with these percentages. Returns those that have lost their traffic.
    fn outliers(percentages: &[u8]) -> Vec<usize> {
        let replicas = Vec::from_iter(percentages.iter().map(|_| Results::default()));
        let mut random = fastrand::Rng::with_seed(1);
        for now in (1..20_000).map(|step| *EPOCH + Duration::from_micros(step)) {
            let chosen = random.usize(..replicas.len());
            let siblings = replicas[..chosen].iter().chain(&replicas[chosen + 1..]);
            match random.u8(..100) < percentages[chosen] {
                _ if replicas[chosen].pause.lasts(now) => {}
                true => replicas[chosen].add_failure(now, siblings),
                false => replicas[chosen].add_success(now),
            }
        }
        (0..replicas.len()).filter(|index| replicas[*index].is_outlier()).collect()
    }

    #[test]
    fn only_replicas_that_fail_unlike_another_one_lose_their_traffic() {
        assert_eq!(outliers(&[0, 100, 0]), [1]);
        assert_eq!(outliers(&[30, 1]), [0]);
        assert_eq!(outliers(&[100, 100, 0]), [0, 1]);
        assert_eq!(outliers(&[100, 100, 100, 100, 100, 0]).len(), 4);
        for shared in [&[100][..], &[100, 100], &[50, 50, 50], &[5, 5, 5]] {
            assert_eq!(outliers(shared), [0; 0], "{shared:?}");
        }
    }
}

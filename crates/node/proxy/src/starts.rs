//! Recognizes a replica that is still starting although it counts as ready, so that its requests wait instead of failing.
//!
//! - A replica without a check is ready at its first port. Gitea opens that of SSH seconds before that of HTTP.
//! - A replica that wakes gets its clients once it listens. Prometheus then answers 503 while it loads its data.
//!
//! Only the proxy's own attempts decide, for each port by itself. So a port that never opens delays no other route.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use model::ListedService;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{Shared, alarm::duration, replicas::Period, table::Entry, worker::Counted};

/// The time after which a new replica has opened all ports that it will open.
const MAX_START: Duration = Duration::from_secs(120);

/// A request is repeated after this part of its age, within these limits.
const AGE_SHARE: u32 = 8;
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct Start {
    /// Begins when this proxy learns of the replica.
    is_new: Period,
    /// The ports at which it has accepted a connection in that time.
    open_ports: Mutex<BTreeSet<u16>>,
    /// Lasts while the replica cannot have fallen asleep since its last answer.
    is_awake: Period,
}

impl Default for Start {
    fn default() -> Start {
        let (is_new, open_ports, is_awake): (Period, _, _) = Default::default();
        is_new.begin(MAX_START);
        Start { is_new, open_ports, is_awake }
    }
}

impl Start {
    pub fn note_connection(&self, port: u16) {
        if self.is_new.lasts(Instant::now()) {
            self.open_ports.lock().insert(port);
        }
    }

    pub fn note_answer(&self, of: &ListedService) {
        of.sleep_after.inspect(|idle| self.is_awake.begin(duration(*idle)));
    }

    /// Whether a port that has refused a connection may be about to open.
    pub fn may_open(&self, port: u16, now: Instant) -> bool {
        self.is_new.lasts(now) && !self.open_ports.lock().contains(&port)
    }

    /// The replicas that a rollout watches do not sleep, and their errors must not be hidden.
    pub fn may_be_waking(&self, of: &ListedService, now: Instant) -> bool {
        of.sleep_after.is_some() && !of.is_watched && !self.is_awake.lasts(now)
    }
}

/// Whether a request that began at `started` may wait for a start once more. A port may never open, so such requests
/// leave room for those that planned gaps hold.
pub(crate) fn may_wait(shared: &Shared, entry: &Entry, started: Instant) -> bool {
    started.elapsed() < duration(entry.route.timeouts.hold)
        && shared.held.load(Relaxed) < shared.limits.held_requests.div_ceil(2)
}

/// Lets a request wait before its next attempt.
pub(crate) async fn pause(shared: &Shared, entry: &Entry, started: Instant) {
    let _held = [&shared.held, &entry.held].map(Counted::new);
    sleep((started.elapsed() / AGE_SHARE).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_may_open_only_while_the_replica_is_new_and_has_not_accepted_a_connection_there() {
        let (start, now) = (Start::default(), Instant::now());
        start.note_connection(22);
        assert_eq!([22, 80].map(|port| start.may_open(port, now)), [false, true]);
        assert!(!start.may_open(80, now + MAX_START));
    }
}

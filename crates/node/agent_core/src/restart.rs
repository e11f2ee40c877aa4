//! The backoff between restarts of a container.
//!
//! Programs often exit because a dependency such as a database is unavailable, and should run again soon after it is
//! back. So the default backoff is shorter than its numbers say, which are part of the hash of every revision:
//!
//! - Before a replica has served for the first time, restarts are only seconds apart.
//! - Later, pauses begin at a second and grow by a quarter. The wait after an outage is then at most a quarter of its
//!   length plus a second.
//!
//! Any other backoff in a manifest applies as it is written.

use model::{Backoff, Millis, RestartPolicy, Timestamp};

use crate::record::Record;

/// The backoff of a replica that has not served yet: 0, 1, 2, 4, 5, 5 seconds and so on.
const STARTUP: Backoff =
    Backoff { base: Millis::from_secs(1), max: Millis::from_secs(5), reset_after: Millis::from_secs(600) };

/// A replica that was ready for this long counts as having served.
const SERVED: Millis = Millis::from_secs(5);

/// The time after its first start in which a replica counts as starting: the default of `healthyDeadline`.
pub(super) const STARTING: Millis = Millis::from_secs(300);

/// Returns the pause before restart number `streak` since the last healthy period.
pub(super) fn pause(record: &Record, streak: u32, now: Timestamp) -> Millis {
    let backoff = record.assignment.template.restart.backoff;
    let is_recent = record.timeline.started.is_none_or(|started| now.since(started) < STARTING);
    let has_served = record.longest_ready(now).is_none_or(|longest| longest >= SERVED);
    if backoff != RestartPolicy::default().backoff {
        backoff.delay(streak)
    } else if is_recent && !has_served {
        STARTUP.delay(streak)
    } else {
        gradual(streak, backoff.max)
    }
}

/// The default backoff of a replica that has served: 0, 1, 1.25, 1.56 seconds and so on.
fn gradual(streak: u32, max: Millis) -> Millis {
    let mut pauses = std::iter::successors(Some(1_000), |ms| Some(ms + ms / 4).filter(|ms| *ms < max.0));
    match streak.checked_sub(2) {
        None => Millis::ZERO,
        Some(index) => pauses.nth(index as usize).map_or(max, Millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_at_most_a_quarter_of_an_outage_and_reaches_the_limit() {
        let max = RestartPolicy::default().backoff.max;
        let mut outage = 0;
        for streak in 1..=30 {
            let pause = gradual(streak, max).0;
            assert!(pause <= outage / 4 + 1_000, "{pause} ms after {outage} ms");
            outage += pause;
        }
        assert_eq!(
            [1, 2, 30, u32::MAX].map(|streak| gradual(streak, max)),
            [Millis(0), Millis(1_000), max, max]
        );
    }
}

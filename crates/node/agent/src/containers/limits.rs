//! Reports how often a running container reaches its resource limits.
//!
//! The counters are polled, because the kernel can notify a reader only of some limits, and not in both versions of
//! cgroups.

use std::time::Duration;

use agent_core::{ContainerId, Event};
use error_chain::chain;
use model::LimitHits;
use tokio::time::sleep;

use crate::{
    event::{EventSender, LoopEvent},
    host::{Host, runtime_id},
};

const INTERVAL: Duration = Duration::from_secs(10);
/// The number of samples in the minute for which throttling is evaluated.
const SAMPLES_PER_MINUTE: u32 = 6;
/// A minute counts as throttled if the container was throttled in at least one of this many scheduling periods.
const MIN_THROTTLED_SHARE: u64 = 4;

/// Reports changes until the future is dropped.
pub(crate) async fn report(host: &Host, id: &ContainerId, events: &EventSender) {
    let Ok(rid) = runtime_id(id) else { return };
    let meter = match host.runtime.limit_meter(&rid) {
        Ok(meter) => meter,
        Err(error) => {
            tracing::warn!(%id, error = chain(&error), "cannot monitor the resource limits of a container");
            return;
        }
    };
    let mut reported = LimitHits::default();
    let mut throttling = Throttling::default();
    loop {
        sleep(INTERVAL).await;
        // The kernel returns the values from memory, so this does not block.
        let counts = meter.look();
        let reached = LimitHits {
            memory: counts.oom_kills,
            pids: counts.refused_processes,
            cpu: throttling.minutes(counts.periods, counts.throttled_periods),
        };
        if reached != reported {
            reported = reached;
            // Fails only while the agent ends.
            let _ = events.send(LoopEvent::Core(Event::LimitHits { id: id.clone(), reached }));
        }
    }
}

#[derive(Debug, Default)]
struct Throttling {
    samples: u32,
    /// All periods and the throttled periods at the beginning of the minute.
    before: (u64, u64),
    minutes: u64,
}

impl Throttling {
    /// Adds a sample. Returns the number of minutes in which the container was throttled noticeably.
    fn minutes(&mut self, periods: u64, throttled: u64) -> u64 {
        if self.samples == 0 {
            // Earlier throttling was already reported by an earlier agent.
            self.before = (periods, throttled);
        }
        self.samples += 1;
        if self.samples > SAMPLES_PER_MINUTE {
            let (all, held_back) =
                (periods - self.before.0.min(periods), throttled - self.before.1.min(throttled));
            self.minutes += u64::from(held_back > 0 && held_back * MIN_THROTTLED_SHARE >= all);
            (self.samples, self.before) = (1, (periods, throttled));
        }
        self.minutes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_minutes_with_noticeable_throttling() {
        let mut throttling = Throttling::default();
        assert_eq!(throttling.minutes(5_000, 5_000), 0, "from before the first look");
        let mut minute = |periods, throttled| {
            (0..SAMPLES_PER_MINUTE).map(|_| throttling.minutes(periods, throttled)).last().unwrap()
        };
        assert_eq!(minute(5_600, 5_100), 0, "a sixth is not noticeable");
        assert_eq!(minute(6_200, 5_300), 1);
        assert_eq!(minute(6_200, 5_300), 1, "it was idle");
        assert_eq!(minute(6_800, 5_900), 2);
    }
}

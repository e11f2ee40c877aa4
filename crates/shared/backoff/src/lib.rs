//! Exponential backoff: pauses that double up to a limit. Callers wait, and add jitter if they need it.

use std::time::Duration;

/// A sequence of pauses, and the position in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, failures: 0 }
    }

    pub const fn from_millis(first: u64, max: u64) -> Backoff {
        Backoff::new(Duration::from_millis(first), Duration::from_millis(max))
    }

    pub const fn from_secs(first: u64, max: u64) -> Backoff {
        Backoff::new(Duration::from_secs(first), Duration::from_secs(max))
    }

    /// Returns the pause after so many consecutive failures. Without a failure, there is no pause.
    pub fn pause_after(&self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Counts a failure, and returns the pause after it.
    pub fn next_pause(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.pause_after(self.failures)
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }

    pub fn max(&self) -> Duration {
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::from_secs(1, 5);
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_secs(), 1);
        assert_eq!([0, 33, u32::MAX].map(|failures| backoff.pause_after(failures).as_secs()), [0, 5, 5]);
    }
}

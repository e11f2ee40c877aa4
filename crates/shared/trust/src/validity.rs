//! Certificate lifetimes: when a certificate is valid, and when its host renews it.

use std::fmt;

use model::{Millis, Timestamp};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The default lifetime of a node's certificate.
pub const NODE_LIFETIME: Millis = Millis(90 * DAY);
/// The default lifetime of a CA.
pub const CA_LIFETIME: Millis = Millis(3_650 * DAY);

/// The validity period of a certificate. Both ends are inclusive; certificates store whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

/// The state of a certificate at one time, as shown to users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidityStatus {
    /// Not valid yet by this host's clock.
    NotYetValid {
        starts_in: Millis,
    },
    Valid {
        renews_in: Millis,
        ends_in: Millis,
    },
    /// Still valid, but past its renewal time.
    RenewalDue {
        ends_in: Millis,
    },
    Expired {
        since: Millis,
    },
}

impl Validity {
    /// A period of `lifetime` from now. It begins up to an hour earlier (a tenth of the lifetime), because clocks
    /// differ.
    pub(crate) fn starting(now: Timestamp, lifetime: Millis) -> Validity {
        let skew = HOUR.min(lifetime.0 / 10);
        Validity { not_before: Timestamp(now.0.saturating_sub(skew)), not_after: now + lifetime }
    }

    pub fn lifetime(&self) -> Millis {
        self.not_after.since(self.not_before)
    }

    /// The renewal time: after two thirds of the lifetime, plus up to a twelfth that depends on `jitter`.
    ///
    /// Callers pass a constant of their own, such as the node's id, so that hosts that joined together renew at
    /// different times. The same `jitter` always gives the same time.
    pub fn renews_at(&self, jitter: u64) -> Timestamp {
        let life = self.lifetime().0;
        // Fibonacci hashing (Knuth, TAOCP 6.4) spreads consecutive numbers evenly over the whole range.
        let hash = u128::from(jitter.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let spread = ((hash * u128::from(life / 12)) >> 64) as u64;
        self.not_before + Millis(life / 3 * 2 + spread)
    }

    /// Returns the end if so little time is left that a renewal must have failed: a sixth of the lifetime.
    pub fn overdue_end(&self, now: Timestamp) -> Option<Timestamp> {
        (self.not_after.since(now).0 < self.lifetime().0 / 6).then_some(self.not_after)
    }

    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        self.not_before <= now && now <= self.not_after
    }

    pub fn status(&self, now: Timestamp, jitter: u64) -> ValidityStatus {
        let renews_at = self.renews_at(jitter);
        let ends_in = self.not_after.since(now);
        if now < self.not_before {
            ValidityStatus::NotYetValid { starts_in: self.not_before.since(now) }
        } else if now > self.not_after {
            ValidityStatus::Expired { since: now.since(self.not_after) }
        } else if now >= renews_at {
            ValidityStatus::RenewalDue { ends_in }
        } else {
            ValidityStatus::Valid { renews_in: renews_at.since(now), ends_in }
        }
    }
}

impl fmt::Display for ValidityStatus {
    /// Text for `status`, such as `valid for 89 days, renewed in 59 days`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            ValidityStatus::NotYetValid { starts_in } => {
                write!(f, "not valid for another {}: is this host's clock right?", ApproxDuration(starts_in))
            }
            ValidityStatus::Valid { renews_in, ends_in } => {
                write!(f, "valid for {}, renewed in {}", ApproxDuration(ends_in), ApproxDuration(renews_in))
            }
            ValidityStatus::RenewalDue { ends_in } => {
                write!(f, "valid for {}, renewal is due", ApproxDuration(ends_in))
            }
            ValidityStatus::Expired { since } => {
                write!(f, "expired {} ago: join again with a token", ApproxDuration(since))
            }
        }
    }
}

/// Displays a duration in a single unit, rounded down. The unit is the largest of which there are at least two.
pub(crate) struct ApproxDuration(pub(crate) Millis);

impl fmt::Display for ApproxDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.0;
        match ms {
            _ if ms >= 2 * DAY => write!(f, "{} days", ms / DAY),
            _ if ms >= 2 * HOUR => write!(f, "{} hours", ms / HOUR),
            _ if ms >= 2 * MINUTE => write!(f, "{} minutes", ms / MINUTE),
            _ => write!(f, "{} seconds", ms / 1_000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn renewal_comes_between_two_thirds_and_three_quarters(
            start in 0..1u64 << 42, life in 1..1u64 << 40, jitter: u64,
        ) {
            let validity = Validity { not_before: Timestamp(start), not_after: Timestamp(start + life) };
            let at = validity.renews_at(jitter).0 - start;
            prop_assert!(at >= life / 3 * 2 && at <= life / 4 * 3 + 3, "{at} of {life}");
        }
    }

    #[test]
    fn hosts_with_consecutive_ids_renew_at_different_times() {
        let validity = Validity::starting(Timestamp(0), NODE_LIFETIME);
        let mut moments: Vec<u64> = (0..100).map(|node| validity.renews_at(node).0).collect();
        moments.sort_unstable();
        moments.dedup();
        assert_eq!(moments.len(), 100);
        assert!(moments[99] - moments[0] > 6 * DAY, "spread over {} ms", moments[99] - moments[0]);
    }

    #[test]
    fn status_is_displayed_with_remaining_time() {
        let validity = Validity { not_before: Timestamp(10 * DAY), not_after: Timestamp(100 * DAY) };
        let told = |now: u64| validity.status(Timestamp(now), 0).to_string();
        assert_eq!(told(0), "not valid for another 10 days: is this host's clock right?");
        assert_eq!(told(10 * DAY), "valid for 90 days, renewed in 60 days");
        assert_eq!(told(69 * DAY + HOUR), "valid for 30 days, renewed in 23 hours");
        assert_eq!(told(70 * DAY), "valid for 30 days, renewal is due");
        assert_eq!(told(100 * DAY), "valid for 0 seconds, renewal is due");
        assert_eq!(told(100 * DAY + 90_000), "expired 90 seconds ago: join again with a token");
    }

    #[test]
    fn short_lived_certificate_is_not_due_immediately() {
        let now = Timestamp(1_000 * DAY);
        let validity = Validity::starting(now, Millis(10_000));
        assert!(matches!(validity.status(now, u64::MAX), ValidityStatus::Valid { .. }));
    }
}

//! Formats times for users: ages, and dates in the local time zone.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use model::{Millis, Timestamp};

use crate::display::format_time;

/// The current time and the time zone. The time is that of the server's clock if known, so that ages do not depend on
/// the clock of this machine.
#[derive(Clone, Debug)]
pub struct Clock {
    pub now: Timestamp,
    zone: TimeZone,
}

impl Clock {
    /// Uses the time zone of this machine.
    pub fn at(now: Timestamp) -> Clock {
        Clock { now, zone: TimeZone::system() }
    }

    pub fn utc(now: Timestamp) -> Clock {
        Clock { now, zone: TimeZone::UTC }
    }

    pub fn later(&self, by: Duration) -> Clock {
        Clock { now: self.now + Millis::from(by), zone: self.zone.clone() }
    }

    /// Formats the time since `then`, in at most two units: `0s`, `2m5s`, `3h2m`, `5d1h`.
    pub fn age(&self, then: Timestamp) -> String {
        let seconds = self.now.since(then).0 / 1_000;
        match seconds {
            s if s < 60 => format!("{s}s"),
            s if s < 3_600 => format!("{}m{}s", s / 60, s % 60),
            s if s < 86_400 => format!("{}h{}m", s / 3_600, s / 60 % 60),
            s => format!("{}d{}h", s / 86_400, s / 3_600 % 24),
        }
    }

    /// Formats the time until `then`, like an age.
    pub fn until(&self, then: Timestamp) -> String {
        Clock { now: then, zone: self.zone.clone() }.age(self.now)
    }

    /// Formats a time for users, with its time zone: `2026-11-23 07:18:52+01:00`.
    pub fn time(&self, at: Timestamp) -> String {
        format_time(at, self.zone.clone(), "%Y-%m-%d %H:%M:%S%:z")
    }

    pub fn date(&self, at: Timestamp) -> String {
        format_time(at, self.zone.clone(), "%Y-%m-%d")
    }

    /// Formats the time at which something expires.
    pub fn expiry(&self, at: Option<Timestamp>) -> String {
        match at {
            None => "never".to_owned(),
            Some(at) if at <= self.now => format!("{} (expired)", self.time(at)),
            Some(at) => self.time(at),
        }
    }

    /// Formats a time with its time zone (RFC 3339), so that programs can parse it.
    pub fn exact_time(&self, at: Timestamp) -> String {
        format_time(at, self.zone.clone(), "%Y-%m-%dT%H:%M:%S%.3f%:z")
    }
}

/// The time of this machine's clock.
pub fn now() -> Timestamp {
    Timestamp(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use crate::display::utc;

    use super::*;

    #[test]
    fn ages_have_at_most_two_units() {
        let clock = Clock::utc(Timestamp(1_000_000_000));
        let age = |ms: u64| clock.age(Timestamp(1_000_000_000 - ms));
        let ages = [999, 59_999, 60_000, 3_661_000, 90_000_000].map(age);
        assert_eq!(ages, ["0s", "59s", "1m0s", "1h1m", "1d1h"]);
        assert_eq!(clock.age(Timestamp(2_000_000_000)), "0s", "a clock that is ahead");
    }

    #[test]
    fn formats_times_of_any_size() {
        assert_eq!(utc(Timestamp(1_795_414_732_744)), "2026-11-23T06:18:52.744Z");
        let clock = Clock::utc(Timestamp(0));
        assert_eq!(clock.time(Timestamp(1_795_414_732_744)), "2026-11-23 06:18:52+00:00");
        assert_eq!(clock.expiry(None), "never");
        assert_eq!(clock.expiry(Some(Timestamp(0))), "1970-01-01 00:00:00+00:00 (expired)");
        assert_eq!(clock.exact_time(Timestamp(0)), "1970-01-01T00:00:00.000+00:00");
        assert_eq!(utc(Timestamp(u64::MAX)), "18446744073709551615ms after 1970");
    }
}

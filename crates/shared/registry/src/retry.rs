//! Decides when a failed request is retried: exponential backoff with jitter, and the pauses that servers demand.

use std::{
    collections::HashMap,
    time::{Duration, Instant, SystemTime},
};

use backoff::Backoff;
use hyper::{Method, StatusCode};
use parking_lot::Mutex;

use crate::{Problem, Reason, tokens::Key};

/// The longest time for which a server's `Retry-After` keeps requests from being sent.
const MAX_EMBARGO: Duration = Duration::from_secs(600);

/// The limits of a [`Client`](crate::Client) for time and attempts.
#[derive(Clone, Debug)]
pub struct Timeouts {
    /// For a connection, including the proxy and the TLS handshake.
    pub connect: Duration,
    /// For the head of a response, once connected.
    pub response: Duration,
    /// For the next bytes of a body.
    pub stall: Duration,
    /// The backoff after the first failure. It doubles with every further failure.
    pub first_pause: Duration,
    pub max_pause: Duration,
    /// The number of consecutive failures without progress after which a request fails.
    pub attempts: u32,
    /// The limit for the sum of all pauses that a server demands (`Retry-After`). Longer ones are errors, so that
    /// users learn the reason.
    pub max_throttled: Duration,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts {
            connect: Duration::from_secs(10),
            response: Duration::from_secs(30),
            stall: Duration::from_secs(30),
            first_pause: Duration::from_millis(250),
            max_pause: Duration::from_secs(15),
            attempts: 6,
            max_throttled: Duration::from_secs(15),
        }
    }
}

/// Whether a failed request may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    Never,
    BackOff,
    /// After the pause that the server demanded.
    After(Duration),
}

/// Counts the failures of one operation.
#[derive(Debug)]
pub(crate) struct Retries {
    timeouts: Timeouts,
    failures: u32,
    /// Whether data arrived since the last failure.
    has_progressed: bool,
    /// The sum of the pauses that the server demanded.
    throttled: Duration,
}

impl Retries {
    pub(crate) fn new(timeouts: Timeouts) -> Retries {
        Retries { timeouts, failures: 0, has_progressed: false, throttled: Duration::ZERO }
    }

    /// Returns the pause before the next attempt, or `None` to give up.
    pub(crate) fn pause(&mut self, retry: Retry) -> Option<Duration> {
        self.failures += 1;
        self.has_progressed = false;
        if self.failures >= self.timeouts.attempts {
            return None;
        }
        let pause =
            Backoff::new(self.timeouts.first_pause, self.timeouts.max_pause).pause_after(self.failures);
        // Many nodes lose a registry at the same moment. Jitter spreads their retries.
        let back_off = pause.mul_f64(0.5 + fastrand::f64() / 2.0);
        match retry {
            Retry::Never => None,
            Retry::BackOff => Some(back_off),
            Retry::After(wait) => {
                self.throttled = self.throttled.saturating_add(wait);
                (self.throttled <= self.timeouts.max_throttled).then_some(wait + back_off)
            }
        }
    }

    /// Resets the failure count, because data arrived.
    pub(crate) fn progressed(&mut self) {
        self.failures = 0;
        self.has_progressed = true;
    }

    pub(crate) fn has_progressed(&self) -> bool {
        self.has_progressed
    }
}

/// The rate limits that servers have announced with `Retry-After`. They also apply to later operations. The method is
/// part of the key, because Docker Hub limits only `GET`.
#[derive(Debug, Default)]
pub(crate) struct Embargoes(Mutex<HashMap<(Method, Key), Embargo>>);

#[derive(Debug)]
struct Embargo {
    until: Instant,
    server: String,
    reason: Reason,
}

impl Embargoes {
    pub(crate) fn record(&self, request: (Method, Key), problem: &Problem) {
        if let Problem::Status { server, status, reason, retry_after: Some(wait) } = problem
            && *status == StatusCode::TOO_MANY_REQUESTS
        {
            let (now, mut all) = (Instant::now(), self.0.lock());
            all.retain(|_, embargo| embargo.until > now);
            let until = now + MAX_EMBARGO.min(*wait);
            all.insert(request, Embargo { until, server: server.clone(), reason: reason.clone() });
        }
    }

    /// Repeats the server's refusal until the time that it named.
    pub(crate) fn check(&self, request: &(Method, Key)) -> Result<(), Problem> {
        let (now, all) = (Instant::now(), self.0.lock());
        let Some(embargo) = all.get(request).filter(|embargo| embargo.until > now) else { return Ok(()) };
        Err(Problem::Status {
            server: embargo.server.clone(),
            status: StatusCode::TOO_MANY_REQUESTS,
            reason: embargo.reason.clone(),
            retry_after: Some(embargo.until - now),
        })
    }
}

/// Parses a `Retry-After` header: seconds, or a date (RFC 9110 section 10.2.3).
pub fn parse_retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let value = value.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let date = httpdate::parse_http_date(value).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Wed, 21 Oct 2015 07:28:00 GMT").unwrap();
        for (value, expected) in [
            ("120", Some(120)),
            (" 0 ", Some(0)),
            ("99999999999999999999999", Some(u64::MAX)),
            ("Wed, 21 Oct 2015 07:28:30 GMT", Some(30)),
            ("Wednesday, 21-Oct-15 07:28:30 GMT", Some(30)),
            ("Wed, 21 Oct 2015 07:00:00 GMT", Some(0)),
            ("-1", None),
            ("1.5", None),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(parse_retry_after(value, now), expected.map(Duration::from_secs), "{value:?}");
        }
    }

    proptest! {
        #[test]
        fn parsing_retry_after_never_panics(value in any::<String>(), digits in "[0-9]{0,40}") {
            parse_retry_after(&value, SystemTime::UNIX_EPOCH);
            parse_retry_after(&digits, SystemTime::UNIX_EPOCH);
        }

        /// An operation without progress ends, for every sequence of failures and pauses.
        #[test]
        fn pauses_are_bounded(waits in proptest::collection::vec(proptest::option::of(any::<u64>()), 6)) {
            let timeouts = Timeouts::default();
            let mut retries = Retries::new(timeouts.clone());
            let retry = |wait: &Option<u64>| wait.map_or(Retry::BackOff, |wait| Retry::After(Duration::from_secs(wait)));
            let pauses: Vec<_> = waits.iter().map(|wait| retries.pause(retry(wait))).collect();
            prop_assert_eq!(*pauses.last().unwrap(), None);
            for pause in pauses.into_iter().flatten() {
                prop_assert!(pause <= timeouts.max_pause + timeouts.max_throttled);
            }
        }
    }

    #[test]
    fn back_off_doubles_up_to_its_limit_and_starts_again_after_progress() {
        let timeouts = Timeouts { attempts: 20, ..Timeouts::default() };
        let mut retries = Retries::new(timeouts.clone());
        for expected in [250, 500, 1000, 2000, 4000, 8000, 15_000, 15_000] {
            let pause = retries.pause(Retry::BackOff).unwrap().as_millis();
            assert!((expected / 2..=expected).contains(&pause), "{pause} for {expected}");
        }
        retries.progressed();
        assert!(retries.pause(Retry::BackOff).unwrap() <= timeouts.first_pause);
        assert_eq!(retries.pause(Retry::Never), None);
    }
}

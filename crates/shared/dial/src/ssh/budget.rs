//! The pauses between failed logins at a host, which all dialers of a process share.
//!
//! `ufw limit ssh` rejects the sixth connection within 30 s, and counts each rejected one twice. A client that polls a
//! booting host would never get in again. The pauses allow five attempts in that time. Later they allow only two before
//! each attempt, so a lockout by other programs ends too.

use std::{
    collections::BTreeMap,
    io,
    sync::{Mutex, PoisonError},
};

use backoff::Backoff;
use tokio::time::{Instant, sleep_until};

use super::Destination;

const PAUSES: Backoff = Backoff::from_secs(4, 12);

/// The budgets by host and port.
static BUDGETS: Mutex<BTreeMap<String, Budget>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Budget {
    /// `None` unless the last login has failed.
    failure: Option<Failure>,
}

#[derive(Clone)]
struct Failure {
    kind: io::ErrorKind,
    message: String,
    /// The number of earlier failures of this kind in a row. The first retry is free, because it may use another account,
    /// or ask the user.
    repeats: u32,
    retry_at: Instant,
}

impl Budget {
    /// Permits one attempt, or returns the failure whose pause still lasts.
    fn take(&mut self, now: Instant) -> Result<(), Failure> {
        let Some(failure) = &mut self.failure else { return Ok(()) };
        if now < failure.retry_at {
            return Err(failure.clone());
        }
        failure.retry_at = now + PAUSES.pause_after(failure.repeats + 1);
        Ok(())
    }

    fn record(&mut self, error: Option<&io::Error>, now: Instant) {
        let previous = self.failure.take();
        self.failure = error.map(|error| {
            let repeats = previous.filter(|it| it.kind == error.kind()).map_or(0, |it| it.repeats + 1);
            let retry_at = now + PAUSES.pause_after(repeats);
            Failure { kind: error.kind(), message: error.to_string(), repeats, retry_at }
        });
    }
}

impl Destination {
    /// Repeats the last error during a pause, so that the caller can try another host at once.
    pub(super) fn take_turn(&self) -> io::Result<()> {
        self.try_turn().map_err(|failure| io::Error::new(failure.kind, failure.message))
    }

    /// Waits for the end of the present pause.
    pub async fn wait_for_turn(&self) {
        if let Err(failure) = self.try_turn() {
            sleep_until(failure.retry_at).await;
            let _ = self.try_turn();
        }
    }

    /// Records the result of running `ssh`. An error does not count if the login has succeeded before it.
    pub fn record_login(&self, error: Option<&io::Error>) {
        let error = error.filter(|_| !self.is_connected());
        self.with_budget(|budget| budget.record(error, Instant::now()));
    }

    fn try_turn(&self) -> Result<(), Failure> {
        if self.is_connected() { Ok(()) } else { self.with_budget(|budget| budget.take(Instant::now())) }
    }

    fn with_budget<T>(&self, work: impl FnOnce(&mut Budget) -> T) -> T {
        let mut budgets = BUDGETS.lock().unwrap_or_else(PoisonError::into_inner);
        work(budgets.entry(self.machine()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Polls a host behind `ufw limit ssh` every 100 ms. `hits` are the times of earlier connections. Returns the time of the
    /// login and the number of rejected connections. All times are in milliseconds.
    fn poll(sshd_at: u64, mut hits: Vec<u64>) -> (u64, u32) {
        let (start, mut budget, mut rejected) = (Instant::now(), Budget::default(), 0);
        for at in (0..600_000).step_by(100) {
            let now = start + Duration::from_millis(at);
            if budget.take(now).is_err() {
                continue;
            }
            // The rule with `--set` adds a hit, and the one with `--update` another if it matches.
            hits.push(at);
            if hits.iter().filter(|hit| at - **hit <= 30_000).count() >= 6 {
                hits.push(at);
                rejected += 1;
            } else if at >= sshd_at {
                return (at, rejected);
            }
            budget.record(Some(&io::Error::from(io::ErrorKind::HostUnreachable)), now);
        }
        panic!("locked out after {rejected} rejected connections");
    }

    #[test]
    fn polling_a_booting_host_stays_below_the_limit_of_ufw() {
        for sshd_at in (0..120_000).step_by(1_000) {
            let (at, rejected) = poll(sshd_at, Vec::new());
            assert!(rejected == 0 && at <= sshd_at + 12_000, "{sshd_at}: {at}, {rejected}");
        }
    }

    #[test]
    fn a_lockout_by_other_programs_ends() {
        let (at, rejected) = poll(0, vec![0; 10]);
        assert!(rejected > 0 && at <= 60_000, "{at}, {rejected}");
    }

    #[test]
    fn concurrent_dialers_get_one_attempt_until_a_login_succeeds() {
        let (now, mut budget) = (Instant::now(), Budget::default());
        budget.record(Some(&io::Error::other("refused")), now);
        assert_eq!([(); 2].map(|()| budget.take(now).is_ok()), [true, false]);
        budget.record(None, now);
        assert_eq!([(); 2].map(|()| budget.take(now).is_ok()), [true, true]);
    }
}

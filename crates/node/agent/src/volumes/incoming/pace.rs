//! Decides what follows a pass: another one, a wait, or the failure of the copy.

use std::time::{Duration, Instant};

use error_chain::chain;
use model::{CopyState, Transfer};
use volumes::{Error, Passes, Writers};

/// The service is not stopped if the last pass would take longer, because the transfer would fail.
const LONGEST_LAST_PASS: Duration = Duration::from_secs(Transfer::MAX_SWITCH.0 / 2_000);
/// The interval of passes while the leader waits, for example for the end of a rollout.
const IDLE_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The next pass begins after `wait`, or when the order changes.
    Continue {
        state: CopyState,
        problem: Option<String>,
        wait: Duration,
    },
    Fail {
        problem: String,
    },
}

/// The times of a pass that has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) begun: Instant,
    /// The last sign of progress, or the beginning.
    pub(super) progressed: Instant,
    pub(super) ended: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Pace {
    passes: Passes,
    /// The kind of the passes that fail, and since when.
    failing: Option<(Writers, Instant)>,
}

impl Pace {
    pub(super) fn succeeded(&mut self, writers: Writers, duration: Duration) -> Next {
        self.failing = None;
        let (state, wait) = match writers {
            Writers::Stopped => (CopyState::Complete, Duration::MAX),
            Writers::Running => match self.passes.next(duration, duration, LONGEST_LAST_PASS) {
                Ok(Writers::Running) => (CopyState::Copying, Duration::ZERO),
                Ok(Writers::Stopped) => (CopyState::NearlyComplete, IDLE_INTERVAL),
                Err(error) => return Next::Fail { problem: chain(&error) },
            },
        };
        Next::Continue { state, problem: None, wait }
    }

    pub(super) fn failed(&mut self, writers: Writers, error: &Error, attempt: Attempt) -> Next {
        let problem = chain(error);
        match error {
            Error::NoSpace(_) => {
                return Next::Fail {
                    problem: format!("{problem}; free space there, or choose another node"),
                };
            }
            _ if error.is_out_of_space() || matches!(error, Error::Used { .. }) => {
                return Next::Fail { problem };
            }
            _ => {}
        }
        // The service is stopped during the last pass.
        let (patience, wait) = match writers {
            Writers::Running => (Duration::from_secs(60), Duration::from_secs(2)),
            Writers::Stopped => (Duration::from_secs(5), Duration::from_millis(500)),
        };
        // Two interruptions of a long copy are not one lasting problem.
        let has_recovered = writers == Writers::Running && attempt.progressed - attempt.begun > patience;
        let earlier = self.failing.filter(|(kind, _)| *kind == writers && !has_recovered);
        let since = earlier.map_or(attempt.progressed, |(_, since)| since);
        self.failing = Some((writers, since));
        match attempt.ended - since >= patience {
            true => Next::Fail { problem },
            false => Next::Continue { state: CopyState::Copying, problem: Some(problem), wait },
        }
    }
}

#[cfg(test)]
mod tests {
    use Writers::{Running, Stopped};

    use super::*;

    /// Returns for each attempt, given as the seconds of its three times, whether the copy fails.
    fn fails(error: &Error, attempts: &[(Writers, [u64; 3])]) -> Vec<bool> {
        let (mut pace, zero) = (Pace::default(), Instant::now());
        let fails = |(writers, seconds): &(Writers, [u64; 3])| {
            let [begun, progressed, ended] = seconds.map(|seconds| zero + Duration::from_secs(seconds));
            matches!(pace.failed(*writers, error, Attempt { begun, progressed, ended }), Next::Fail { .. })
        };
        attempts.iter().map(fails).collect()
    }

    #[test]
    fn errors_end_the_last_pass_after_seconds_and_others_after_a_minute() {
        let lost = Error::source("connection lost");
        assert_eq!(
            fails(&lost, &[(Stopped, [0; 3]), (Stopped, [4; 3]), (Stopped, [5; 3])]),
            [false, false, true]
        );
        assert_eq!(fails(&lost, &[(Stopped, [0, 1, 6])]), [true], "the source hangs");
        assert_eq!(
            fails(&lost, &[(Running, [0; 3]), (Running, [59; 3]), (Running, [60; 3])]),
            [false, false, true]
        );
        assert_eq!(fails(&lost, &[(Running, [0; 3]), (Running, [2, 900, 900])]), [false, false]);
        assert_eq!(fails(&lost, &[(Running, [0; 3]), (Stopped, [30; 3])]), [false, false]);
    }

    #[test]
    fn a_full_disk_and_a_used_copy_fail_at_once() {
        let full =
            Error::Io { doing: "write", path: "a".into(), source: std::io::ErrorKind::StorageFull.into() };
        for error in [full, Error::Used { path: "a".into() }] {
            assert_eq!(fails(&error, &[(Running, [0; 3])]), [true], "{error}");
        }
    }

    #[test]
    fn a_service_that_writes_too_much_fails_the_copy() {
        let mut pace = Pace::default();
        let fails = |_| matches!(pace.succeeded(Running, LONGEST_LAST_PASS * 2), Next::Fail { .. });
        assert_eq!((0..5).map(fails).collect::<Vec<_>>(), [false, false, false, false, true]);
    }
}

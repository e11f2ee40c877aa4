//! Captures a group of volumes at one moment, while programs write to them.
//!
//! ```text
//! pass --> pass --> ... --> freeze --> last pass --> thaw
//!   '--> unchanged
//! ```
//!
//! Each pass takes the changes since the one before, and [`Passes`] decides when the last one comes. Archives and
//! repositories are [`Destination`]s of [`capture`]. A move uses [`Passes`] directly, because the leader stops its
//! writers, and its passes continue until then.

use std::time::{Duration, Instant};

use crate::error::Error;
use crate::source::Writers;

/// The longest time for which programs are frozen.
pub const MAX_FREEZE: Duration = Duration::from_secs(60);
/// After a pass that takes no longer, another one would not shorten the interruption noticeably.
const SHORT_PASS: Duration = Duration::from_millis(200);
/// A service that writes a lot never has a short pass.
const MAX_PASSES: u32 = 5;

/// The receiver of a capture, with access to the volumes and their writers.
pub trait Destination {
    type Error: From<Error>;

    /// Takes the changes since the previous pass. Returns the time that this work would take during a freeze.
    fn pass(&mut self, writers: Writers) -> Result<Duration, Self::Error>;
    /// Whether the last pass has found all volumes as they were at an earlier capture, which makes a freeze unnecessary.
    fn is_unchanged(&self) -> bool {
        false
    }
    /// Stops the writers of all volumes.
    fn freeze(&mut self) -> Result<(), Self::Error>;
    /// Lets the writers continue. Fails if the freeze did not hold until now.
    fn thaw(&mut self) -> Result<(), Self::Error>;
}

/// Gives the destination the files that a crash of all writers would have left. Freezes at most once.
pub fn capture<D: Destination>(destination: &mut D) -> Result<(), D::Error> {
    let mut passes = Passes::default();
    loop {
        let begun = Instant::now();
        let interruption = destination.pass(Writers::Running)?;
        if destination.is_unchanged() {
            return Ok(());
        } else if passes.next(begun.elapsed(), interruption, MAX_FREEZE)? == Writers::Stopped {
            break;
        }
    }
    destination.freeze()?;
    let last = destination.pass(Writers::Stopped);
    // A freeze that has ended early explains the errors of the pass as well.
    destination.thaw().and(last).map(drop)
}

/// Decides when the last pass comes: once passes are short, or no longer become shorter.
#[derive(Debug, Default)]
pub struct Passes {
    count: u32,
    previous: Option<Duration>,
    has_converged: bool,
}

impl Passes {
    /// Records the duration of a pass with running writers, and returns the kind of the next one. Fails if the expected
    /// `interruption` of the writers stays above `limit`.
    pub fn next(
        &mut self,
        duration: Duration,
        interruption: Duration,
        limit: Duration,
    ) -> Result<Writers, Error> {
        self.count += 1;
        let is_shorter = self.previous.replace(duration).is_none_or(|previous| duration < previous / 4 * 3);
        self.has_converged |= duration <= SHORT_PASS || !is_shorter || self.count >= MAX_PASSES;
        if self.has_converged && interruption <= limit {
            Ok(Writers::Stopped)
        } else if self.count < MAX_PASSES {
            Ok(Writers::Running)
        } else {
            Err(Error::TooBusy { interruption, limit })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_pass_comes_when_another_one_would_not_help() {
        for (durations_ms, expected) in [
            (&[100][..], "last"),
            (&[9000, 1000, 900, 300], "more more last last"),
            (&[32_000, 16_000, 8000, 4000, 2000], "more more more more last"),
            (&[70_000, 70_000, 9000], "more more last"),
            (&[70_000; 5], "more more more more fails"),
        ] {
            let mut passes = Passes::default();
            let durations = durations_ms.iter().copied().map(Duration::from_millis);
            let steps = durations.map(|duration| match passes.next(duration, duration, MAX_FREEZE) {
                Ok(Writers::Running) => "more",
                Ok(Writers::Stopped) => "last",
                Err(_) => "fails",
            });
            assert_eq!(Vec::from_iter(steps).join(" "), expected);
        }
    }
}

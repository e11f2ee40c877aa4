//! The agent's clock. It starts with the wall clock and then advances steadily.
//!
//! Backoffs and probes must not be affected when an administrator or NTP sets the wall clock. The clock therefore adds
//! the elapsed time to the wall clock's value at the first start of an agent after the boot. It is stored in a file
//! beside the runtime's state, so that the next agent uses the same clock and can compare its time with the times in
//! the ledger.
//!
//! After a reboot the clock continues from the latest time in the ledger. The time for which the host was off is
//! unknown, because the wall clock may have been set, and no replica could have used it. The clock includes the time
//! for which the host sleeps (`CLOCK_BOOTTIME`), so that a lease expires then too.
//!
//! The clock must not be compared with other hosts. Use [`wall`] for times that other hosts check, such as the validity
//! of a certificate.

use std::{
    io,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use model::{Millis, Timestamp};
use rustix::time::{ClockId, clock_gettime};

/// The kernel's identifier of the current boot. Source: random(4).
pub(crate) const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The time since the host booted, including sleep. All processes of the host share it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootTime(pub(crate) Millis);

impl BootTime {
    pub(crate) fn now() -> BootTime {
        let now = clock_gettime(ClockId::Boottime);
        BootTime(Millis(now.tv_sec as u64 * 1_000 + now.tv_nsec as u64 / 1_000_000))
    }
}

/// Returns the time of the host's wall clock, which can jump.
pub(crate) fn wall() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(since_epoch.as_millis() as u64)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clock {
    started_at: Timestamp,
    started: BootTime,
}

impl Clock {
    /// Opens the clock of this boot, which is stored at `path`. If there is none yet, creates one that starts at
    /// `newest`, or else at the time of the wall clock.
    pub(crate) fn open(path: &Path, newest: Option<Timestamp>) -> io::Result<Clock> {
        Clock::open_in(path, std::fs::read_to_string(BOOT_ID)?.trim(), newest.unwrap_or_else(wall))
    }

    fn open_in(path: &Path, boot: &str, begins: Timestamp) -> io::Result<Clock> {
        // An unreadable file counts as missing. The clock is then wrong by the amount by which the wall clock was set
        // in the meantime.
        let kept = std::fs::read_to_string(path).ok().and_then(|text| Clock::of_text(&text, boot));
        if let Some(clock) = kept {
            return Ok(clock);
        }
        let clock = Clock { started_at: begins, started: BootTime::now() };
        let (Timestamp(at), BootTime(since)) = (clock.started_at, clock.started);
        std::fs::write(path, format!("{boot} {at} {}\n", since.0))?;
        Ok(clock)
    }

    fn of_text(text: &str, boot: &str) -> Option<Clock> {
        let mut words = text.strip_suffix('\n')?.split(' ');
        let of_this_run = words.next() == Some(boot);
        let mut number = || words.next()?.parse::<u64>().ok();
        let (started_at, started) = (Timestamp(number()?), BootTime(Millis(number()?)));
        of_this_run.then_some(Clock { started_at, started })
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.at(BootTime::now())
    }

    /// Converts a time of the wall clock to this clock. Correct unless the wall clock was set since. Never returns a
    /// future time.
    pub(crate) fn at_wall(&self, at: Timestamp) -> Timestamp {
        let ago = wall().since(at);
        Timestamp(self.now().0.saturating_sub(ago.0))
    }

    /// Converts a time of this clock to the wall clock. Correct unless the wall clock was set since. For an earlier boot,
    /// the difference between the clocks is unknown, and the result may be too early.
    pub(crate) fn wall_time(&self, at: Timestamp) -> Timestamp {
        let converted = Timestamp(wall().0.saturating_sub(self.now().since(at).0));
        if at <= self.started_at { converted.min(at) } else { converted }
    }

    /// Converts a time since boot to this clock. Returns 0 for times before the clock's zero.
    pub(crate) fn at(&self, time: BootTime) -> Timestamp {
        let (BootTime(time), BootTime(started)) = (time, self.started);
        Timestamp((self.started_at.0 + time.0).saturating_sub(started.0))
    }

    /// Converts a time of this clock to the time since boot.
    pub(crate) fn boot_time(&self, at: Timestamp) -> BootTime {
        let BootTime(started) = self.started;
        BootTime(Millis((at.0 + started.0).saturating_sub(self.started_at.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_times_in_both_directions() {
        let folder = tempfile::tempdir().unwrap();
        let clock = Clock::open(&folder.path().join("clock"), None).unwrap();
        let (now, later) = (clock.now(), clock.now() + Millis(5_000));
        assert_eq!(clock.at(clock.boot_time(later)), later);
        assert!(clock.boot_time(now) <= BootTime::now());
        // Before the host booted.
        assert!(clock.at(BootTime(Millis::ZERO)) <= now);
        assert_eq!(clock.boot_time(Timestamp(0)), BootTime(Millis::ZERO));
        // Conversion from the wall clock.
        let (ago, from) = (clock.at_wall(Timestamp(wall().0 - 5_000)), clock.now().0 - 5_000);
        assert!(ago.0.abs_diff(from) < 1_000, "{ago:?} instead of {from}");
        assert!(clock.at_wall(wall() + Millis(60_000)) <= clock.now());
    }

    #[test]
    fn a_restarted_agent_continues_the_same_clock() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("clock");
        // The first agent started before NTP had set the wall clock.
        let first = Clock::open_in(&path, "boot-1", Timestamp(60_000)).unwrap();
        let next = Clock::open_in(&path, "boot-1", wall()).unwrap();
        assert_eq!(first, next);
        assert!(next.now() < Timestamp(120_000), "{:?}", next.now());
        // After a reboot the clock continues from the ledger's latest time, regardless of the wall clock.
        for (boot, newest) in [("boot-2", Timestamp(70_000)), ("boot-3", wall() + Millis(3_600_000))] {
            let after = Clock::open_in(&path, boot, newest).unwrap();
            assert!(after.now() >= newest && after.now() < newest + Millis(60_000), "{:?}", after.now());
        }
        std::fs::write(&path, "boot-3 1").unwrap();
        assert_eq!(Clock::open_in(&path, "boot-3", Timestamp(80_000)).unwrap().started_at, Timestamp(80_000));
    }
}

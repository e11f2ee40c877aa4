//! A deadline that can be postponed: the keeper kills the container at the time in a file, unless the file contains a
//! later time by then.
//!
//! An agent uses it to guarantee that a container does not run longer than allowed, even if the agent is dead or hangs,
//! or its host was suspended: it rewrites the file as long as the container may run. The first eight bytes of the file
//! are milliseconds of CLOCK_BOOTTIME, which continues while the host is suspended (time_namespaces(7) do not affect
//! this process). If the file cannot be read, the deadline has passed.

use crate::sys;

pub struct Deadline {
    file: i32,
    /// Is added to the time in the file.
    delay_ms: u64,
    /// A timer that is readable at the deadline that was read last; negative without a deadline.
    pub timer: i32,
}

impl Deadline {
    /// Returns a deadline for the file; without a file there is no deadline.
    pub fn of(file: Option<i32>, delay_ms: u64) -> Deadline {
        match file {
            Some(file) => Deadline { file, delay_ms, timer: sys::boottime_timer() as i32 },
            None => Deadline { file: -1, delay_ms, timer: -1 },
        }
    }

    /// Whether the deadline has passed; if the file contains a later time now, sets the timer to it.
    pub fn has_passed(&mut self) -> bool {
        if self.file < 0 {
            return false;
        }
        let at_ms = self.read().map_or(0, |at_ms| at_ms.saturating_add(self.delay_ms));
        if self.timer < 0 || at_ms <= sys::boottime_ms() {
            self.file = -1;
            sys::close(self.timer);
            self.timer = -1;
            return true;
        }
        sys::set_timer(self.timer, at_ms);
        false
    }

    fn read(&self) -> Option<u64> {
        let mut bytes = [0u8; 8];
        (sys::read_at(self.file, &mut bytes, 0) == 8).then_some(u64::from_le_bytes(bytes))
    }
}

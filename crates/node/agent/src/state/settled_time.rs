//! The time of day by which old files are deleted.
//!
//! The age of a file is the distance between its modification time and the wall clock. A wall clock that is wrong for a
//! moment, as after a boot or a bad answer from NTP, must not delete anything. So each reading is continued at a steady
//! pace for [`SETTLING`], and ages count by the earliest of these times.

use std::{
    collections::VecDeque,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;

/// The time for which the wall clock must have shown a later time before files are deleted by it.
const SETTLING: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct SettledTime {
    /// The oldest first. Only the first can be older than [`SETTLING`].
    readings: Mutex<VecDeque<(Instant, SystemTime)>>,
}

impl SettledTime {
    /// Returns the time by which ages count. `None` until the wall clock was watched for long enough.
    pub(crate) fn now(&self) -> Option<SystemTime> {
        self.read(Instant::now(), SystemTime::now())
    }

    fn read(&self, now: Instant, wall: SystemTime) -> Option<SystemTime> {
        // The readings are consistent after each single change.
        let mut readings = self.readings.lock();
        readings.push_back((now, wall));
        let is_old = |(at, _): &(Instant, SystemTime)| now.duration_since(*at) >= SETTLING;
        while readings.get(1).is_some_and(is_old) {
            readings.pop_front();
        }
        let earliest = readings.iter().map(|(at, wall)| *wall + now.duration_since(*at)).min();
        earliest.filter(|_| readings.front().is_some_and(is_old))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 24 * 3_600;

    /// Reads the wall clock at the given seconds, when it is ahead by the given seconds. Returns how far each result is
    /// ahead.
    fn errors(readings: &[(u64, u64)]) -> Vec<Option<u64>> {
        let (time, start) = (SettledTime::default(), Instant::now());
        let read = |(at, ahead): &(u64, u64)| {
            let right = SystemTime::UNIX_EPOCH + Duration::from_secs(*at);
            let settled = time.read(start + Duration::from_secs(*at), right + Duration::from_secs(*ahead))?;
            Some(settled.duration_since(right).unwrap().as_secs())
        };
        readings.iter().map(read).collect()
    }

    #[test]
    fn short_jumps_of_the_wall_clock_are_ignored() {
        let readings = [(0, 0), (3_600, YEAR), (3_604, YEAR), (7_200, 0)];
        assert_eq!(errors(&readings), [None, Some(0), Some(0), Some(0)]);
        assert_eq!(errors(&[(0, YEAR), (4, YEAR), (600, 0)]), [None, None, Some(0)], "at the start");
    }

    #[test]
    fn lasting_corrections_are_followed() {
        assert_eq!(errors(&[(0, 0), (600, YEAR), (1_200, YEAR)]), [None, Some(0), Some(YEAR)]);
    }
}

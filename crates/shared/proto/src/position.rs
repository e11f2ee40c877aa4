//! The position of a reader in the logs of several replicas, with which a broken stream resumes without losing or
//! repeating lines.

use std::collections::BTreeMap;

use crate::v1;

/// The maximum time between the writing of a line and its arrival at the reader.
const MAX_DELAY_MS: u64 = 5_000;
/// The maximum difference between the clocks of two nodes. When a stream resumes, containers that have been silent for
/// longer do not set its start.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// The time of the last line that was read from each container of each replica, and the number of lines with that time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPosition(BTreeMap<(u64, String), (u64, u32)>);

impl LogPosition {
    /// Records that a line was read.
    pub fn note(&mut self, line: &v1::LogLine) {
        match self.0.get_mut(&key(line)) {
            Some((unix_ns, lines)) if *unix_ns == line.unix_ns => *lines += 1,
            Some(last) => *last = (line.unix_ns, 1),
            None => drop(self.0.insert(key(line), (line.unix_ns, 1))),
        }
    }

    /// Whether a line was read before. Call it on a copy of the position, for all repeated lines in their order.
    pub fn skips(&mut self, line: &v1::LogLine) -> bool {
        match self.0.get_mut(&key(line)) {
            Some((unix_ns, lines)) if *unix_ns == line.unix_ns && *lines > 0 => {
                *lines -= 1;
                true
            }
            Some((unix_ns, _)) => line.unix_ns < *unix_ns,
            None => false,
        }
    }

    /// The time from which lines must be read again; `None` if no line was read.
    pub fn resume_unix_ms(&self) -> Option<u64> {
        let times = || self.0.values().map(|(unix_ns, _)| unix_ns / 1_000_000);
        let (oldest, newest) = (times().min()?, times().max()?);
        Some(oldest.max(newest.saturating_sub(MAX_CLOCK_SKEW_MS)).saturating_sub(MAX_DELAY_MS))
    }

    /// Returns the position as text that is safe in a URL.
    pub fn to_text(&self) -> String {
        let one = |((replica, container), (unix_ns, lines)): ((u64, String), (u64, u32))| {
            format!("{replica:x}.{container}.{unix_ns:x}.{lines:x}")
        };
        self.0.clone().into_iter().map(one).collect::<Vec<_>>().join("_")
    }

    /// Reads the result of [`LogPosition::to_text`].
    pub fn parse(text: &str) -> Option<LogPosition> {
        let one = |part: &str| {
            let [replica, container, unix_ns, lines] = part.split('.').collect::<Vec<_>>()[..] else {
                return None;
            };
            let number = |text| u64::from_str_radix(text, 16).ok();
            Some((
                (number(replica)?, container.to_owned()),
                (number(unix_ns)?, number(lines)?.try_into().ok()?),
            ))
        };
        text.split_terminator('_').map(one).collect::<Option<_>>().map(LogPosition)
    }
}

fn key(line: &v1::LogLine) -> (u64, String) {
    (line.replica, line.container.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(replica: u64, container: &str, unix_ns: u64, text: &'static str) -> v1::LogLine {
        let (container, text) = (container.to_owned(), text.into());
        v1::LogLine { replica, container, unix_ns, text, ..v1::LogLine::default() }
    }

    #[test]
    fn lines_read_before_a_reconnect_are_skipped() {
        let all = [
            line(1, "main", 1, "a"),
            line(1, "side", 1, "b"),
            line(2, "main", 1, "c"),
            line(1, "main", 2, "d"),
            line(1, "main", 2, "e"),
        ];
        for read in 0..=all.len() {
            let mut position = LogPosition::default();
            all[..read].iter().for_each(|line| position.note(line));
            let mut again = position.clone();
            let new: Vec<_> = all.iter().filter(|line| !again.skips(line)).cloned().collect();
            assert_eq!(new, all[read..], "after {read} lines");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_position_survives_its_text(
            lines in proptest::collection::vec((0..=u64::MAX, "[a-z0-9-]{1,8}", 0..=u64::MAX), 0..5),
            other in "[0-9a-f._é]{0,30}",
        ) {
            let mut position = LogPosition::default();
            lines.iter().for_each(|(replica, container, unix_ns)| position.note(&line(*replica, container, *unix_ns, "")));
            for position in [Some(position), LogPosition::parse(&other)].into_iter().flatten() {
                assert_eq!(LogPosition::parse(&position.to_text()), Some(position));
            }
        }
    }

    #[test]
    fn silent_container_does_not_cause_rereading_of_other_logs() {
        let at = |seconds: &[u64]| {
            let mut position = LogPosition::default();
            for (replica, second) in (1..).zip(seconds) {
                position.note(&line(replica, "main", second * 1_000_000_000, ""));
            }
            position.resume_unix_ms()
        };
        assert_eq!(at(&[]), None);
        assert_eq!(at(&[100]), Some(95_000));
        assert_eq!(at(&[100, 130]), Some(95_000));
        assert_eq!(at(&[100, 1_000]), Some(935_000));
    }
}

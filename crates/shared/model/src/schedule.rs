//! Schedules of jobs: cron expressions in a time zone.
//!
//! All times here are times of day, not the cluster's time. Only the leader evaluates schedules, and commands contain
//! the results, so servers with different time zone rules still reach the same state.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use jiff::tz::{TimeZone, TimeZoneDatabase};

use crate::{Millis, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Five fields as in crontab(5), optionally after a field for seconds, or a name such as `@daily`.
    pub cron: String,
    /// A name of the IANA database, such as `Europe/Berlin`.
    pub time_zone: String,
    /// How late a run may start after an outage.
    pub deadline: Millis,
    /// Times that pass while this is set start no run, also not later.
    pub is_suspended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error("it is not a cron expression: {0}")]
    Syntax(String),
    #[error("no date matches it")]
    Never,
    #[error("there is no such time zone")]
    TimeZone,
}

impl Schedule {
    pub const DEFAULT_TIME_ZONE: &str = "UTC";
    pub const DEFAULT_DEADLINE: Millis = Millis::from_secs(3_600);
    pub const MAX_DEADLINE: Millis = Millis::from_secs(86_400);
    pub const MAX_CRON_BYTES: usize = 256;

    pub fn new(cron: impl Into<String>) -> Schedule {
        let time_zone = Schedule::DEFAULT_TIME_ZONE.to_owned();
        Schedule { cron: cron.into(), time_zone, deadline: Schedule::DEFAULT_DEADLINE, is_suspended: false }
    }

    pub fn check_cron(cron: &str) -> Result<(), ScheduleError> {
        // The calendar repeats, so any start gives the same answer.
        Schedule::new(cron).timetable()?.after(Timestamp(0)).next().map(|_| ()).ok_or(ScheduleError::Never)
    }

    pub fn check_time_zone(name: &str) -> Result<(), ScheduleError> {
        time_zone(name).map(|_| ())
    }

    /// Returns `None` while the schedule is suspended.
    pub fn active_timetable(&self) -> Option<Timetable> {
        (!self.is_suspended).then(|| self.timetable().ok())?
    }

    pub fn timetable(&self) -> Result<Timetable, ScheduleError> {
        if self.cron.len() > Schedule::MAX_CRON_BYTES {
            return Err(ScheduleError::Syntax(format!(
                "it has more than {} bytes",
                Schedule::MAX_CRON_BYTES
            )));
        }
        // As in Vixie cron: a fixed time that summer time repeats runs once, and one that it skips runs after the gap.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.seconds(Seconds::Optional).year(Year::Disallowed).sloppy_ranges(true);
        // A date must match one of the two fields for days, or both if one starts with `*`. Source: crontab(5).
        let mut days = self.cron.split_whitespace().rev().step_by(2).take(2);
        let parser = parser.dom_and_dow(days.any(|field| field.starts_with('*'))).build();
        let text = if self.cron == "@midnight" { "@daily" } else { &self.cron };
        let cron = parser.parse(text).map_err(|error| ScheduleError::Syntax(error.to_string()))?;
        Ok(Timetable { cron, zone: time_zone(&self.time_zone)? })
    }

    /// Whether both schedules start runs at the same times.
    pub fn has_same_times(&self, other: &Schedule) -> bool {
        *self == Schedule { deadline: self.deadline, ..other.clone() }
    }
}

fn time_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    TimeZoneDatabase::bundled()
        .get(name)
        .ok()
        .filter(|zone| !zone.is_unknown())
        .ok_or(ScheduleError::TimeZone)
}

/// A parsed schedule.
#[derive(Debug)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// Iterates over the scheduled times that are later than `start`.
    pub fn after(&self, start: Timestamp) -> impl Iterator<Item = Timestamp> {
        let next = |last: Timestamp| {
            let found = self.cron.find_next_occurrence(&self.zoned(last)?, false).ok()?;
            u64::try_from(found.timestamp().as_millisecond()).ok().map(Timestamp).filter(|next| *next > last)
        };
        let mut last = start;
        std::iter::from_fn(move || next(last).inspect(|found| last = *found))
    }

    /// Formats a time according to RFC 3339, with the offset of the schedule's time zone.
    pub fn format(&self, at: Timestamp) -> String {
        self.zoned(at).map(|zoned| zoned.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()).unwrap_or_default()
    }

    fn zoned(&self, at: Timestamp) -> Option<jiff::ZonedDateTime> {
        Some(whole_seconds(at)?.to_zoned_datetime(self.zone.clone()))
    }
}

/// Formats a time of day according to RFC 3339, in UTC: `2026-03-29T01:00:00Z`.
pub fn utc(at: Timestamp) -> String {
    whole_seconds(at).map(|moment| moment.to_string()).unwrap_or_default()
}

fn whole_seconds(at: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(i64::try_from(at.0 / 1_000).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cron: &str, zone: &str, start: &str, expected: &[&str]) {
        let timetable = Schedule { time_zone: zone.to_owned(), ..Schedule::new(cron) }.timetable().unwrap();
        let start = Timestamp(start.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64);
        let times: Vec<_> =
            timetable.after(start).take(expected.len()).map(|at| timetable.format(at)).collect();
        assert_eq!(times, expected, "{cron}");
    }

    #[test]
    fn a_time_that_summer_time_skips_runs_once_after_the_gap() {
        let times = ["2026-03-29T03:00:00+02:00", "2026-03-30T02:15:00+02:00"];
        check("15,45 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", &times);
    }

    #[test]
    fn a_time_that_summer_time_repeats_runs_once() {
        let times = ["2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"];
        check("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", &times);
        // A leader that takes over between both.
        check("30 2 * * *", "Europe/Berlin", "2026-10-25T01:10:00Z", &times[1..]);
    }

    #[test]
    fn an_interval_keeps_its_length_when_summer_time_ends() {
        let times = ["2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00", "2026-10-25T03:00:00+01:00"];
        check("@hourly", "Europe/Berlin", "2026-10-24T23:30:00Z", &times);
    }

    #[test]
    fn reads_the_forms_of_crontab() {
        let start = "2026-01-01T00:00:00.500Z";
        check("@daily", "UTC", start, &["2026-01-02T00:00:00+00:00"]);
        check("5/20 * * * *", "UTC", start, &["2026-01-01T00:05:00+00:00", "2026-01-01T00:25:00+00:00"]);
        check("0 4 * * sun", "UTC", start, &["2026-01-04T04:00:00+00:00"]);
        check("0 4 3 * 7", "UTC", start, &["2026-01-03T04:00:00+00:00", "2026-01-04T04:00:00+00:00"]);
        check("0 0 */2 * 1", "UTC", start, &["2026-01-05T00:00:00+00:00", "2026-01-19T00:00:00+00:00"]);
        check("@midnight", "UTC", start, &["2026-01-02T00:00:00+00:00"]);
        check("*/2 * * * * *", "UTC", start, &["2026-01-01T00:00:02+00:00"]);
    }

    #[test]
    fn refuses_schedules_that_cannot_run() {
        for wrong in ["", "* * * *", "61 * * * *", "@reboot", "*/0 * * * *", "0 0 30 2 *", "0 0 0 * * * 2020"]
        {
            assert!(Schedule::check_cron(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "Berlin", "Etc/Unknown", "../UTC"] {
            assert_eq!(Schedule::check_time_zone(wrong), Err(ScheduleError::TimeZone), "{wrong}");
        }
    }
}

//! Cron expressions and time zones, with fixes for the notations of other schedulers.

use model::{Schedule, ScheduleError};
use serde_json::json;

use super::{Invalid, Leaf, text};
use crate::path::short;
use crate::shape::record::uncapitalised;
use crate::suggest;

const NICKNAMES: [&str; 5] = ["@hourly", "@daily", "@weekly", "@monthly", "@yearly"];

const FIVE_FIELDS: &str =
    "write minute, hour, day of the month, month and day of the week: `\"30 3 * * *\"` is every day at 03:30";

pub(crate) const CRON: Leaf<String> = Leaf {
    expected: "a cron expression such as `\"0 3 * * *\"` or `\"@daily\"`",
    read: |scalar| {
        let cron = text(scalar).map_err(|_| Invalid::Fix(FIVE_FIELDS.to_owned()))?;
        // Tables and events show the schedule on one line.
        if !cron.chars().all(|c| c == ' ' || c.is_ascii_graphic()) {
            return Err(Invalid::Fix(
                "write it on one line, in ASCII, with spaces between its fields".to_owned(),
            ));
        }
        if let Some(fix) = other_notation(cron) {
            return Err(Invalid::Fix(fix));
        }
        let (message, fix) = match Schedule::check_cron(cron) {
            Ok(()) => return Ok(cron.to_owned()),
            Err(ScheduleError::Never) => (
                "matches no date".to_owned(),
                "check the third and fourth field: day of the month, and month",
            ),
            Err(ScheduleError::Syntax(reason)) => {
                (format!("is not a cron expression: {}", syntax_reason(cron, &reason)), FIVE_FIELDS)
            }
            Err(ScheduleError::TimeZone) => return Err(Invalid::Value),
        };
        Err(Invalid::Message(message, Some(fix.to_owned())))
    },
    write: |cron| json!(cron),
    schema: || json!({ "type": "string", "maxLength": Schedule::MAX_CRON_BYTES, "examples": ["0 3 * * *", "@daily"] }),
};

/// Rewords an error of the cron library, which begins with the name of one of its parts.
fn syntax_reason(cron: &str, reason: &str) -> String {
    match cron.split_whitespace().count() {
        count @ ..5 => format!("it has {count} of the 5 fields"),
        _ => uncapitalised(reason.split_once(": ").map_or(reason, |(_, rest)| rest).trim_end_matches('.')),
    }
}

/// Returns the fix for a schedule that is not in the notation of wharf, if its intention is clear.
fn other_notation(cron: &str) -> Option<String> {
    let fields: Vec<&str> = cron.split_whitespace().collect();
    let first = *fields.first()?;
    if let Some(zone) = first.strip_prefix("CRON_TZ=").or(first.strip_prefix("TZ=")) {
        return Some(format!("remove the prefix, and write `timeZone: {}` beside `schedule`", short(zone)));
    }
    let fix = match (first, fields.len()) {
        ("@every", _) => "schedules follow the clock: `\"*/15 * * * *\"` is every 15 minutes",
        ("@reboot", _) => {
            "jobs do not run when a node starts; without `schedule`, a job runs once for each change"
        }
        ("@midnight", _) => "write `\"@daily\"`",
        (_, 1) if !NICKNAMES.contains(&first) => {
            return suggest::nearest(first, &NICKNAMES).map(|near| format!("did you mean `\"{near}\"`?"));
        }
        (_, 7..) => {
            "write only the five fields of the time; there is none for the year, and the program goes into `command`"
        }
        _ => return None,
    };
    Some(fix.to_owned())
}

pub(crate) const TIME_ZONE: Leaf<String> = Leaf {
    expected: "a time zone such as `Europe/Berlin`",
    read: |scalar| match Schedule::check_time_zone(&scalar.text) {
        Ok(()) => Ok(scalar.text.clone()),
        Err(_) => {
            let fix = "write `UTC` or a name of the IANA database, which `timedatectl list-timezones` lists";
            Err(Invalid::Fix(fix.to_owned()))
        }
    },
    write: |name| json!(name),
    schema: || json!({ "type": "string", "examples": ["UTC", "Europe/Berlin"] }),
};

//! The format of log lines of daemons: a message with fields as `key=value`, or a JSON object.
//!
//! An event is always one line, whatever its values contain. For the systemd journal, the line starts with its priority
//! (sd-daemon(3)) and has no time, because the journal adds one.

use std::{error::Error, fmt};

use cli::LogFormat;
use client::text::one_line;
use owo_colors::{AnsiColors, OwoColorize};
use serde_json::{Map, Value};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::Writer,
        time::{FormatTime, SystemTime},
    },
    registry::LookupSpan,
};

#[derive(Clone, Copy, Debug)]
pub struct OneLine {
    pub format: LogFormat,
    pub to_journal: bool,
}

impl<S, N> FormatEvent<S, N> for OneLine
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let mut fields = Fields::default();
        event.record(&mut fields);
        if self.to_journal {
            write!(writer, "<{}>", priority(level))?;
        }
        let time = if self.to_journal { None } else { Some(now()?) };
        let line = match self.format {
            LogFormat::Text => {
                let colour = writer.has_ansi_escapes().then(|| colour(level));
                text(time.map(|time| (time, level, colour)), target, &fields)
            }
            LogFormat::Json => json(time, level, target, fields),
        };
        writeln!(writer, "{line}")
    }
}

/// The syslog priority. Source: syslog(3).
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

fn colour(level: Level) -> AnsiColors {
    match level {
        Level::ERROR => AnsiColors::Red,
        Level::WARN => AnsiColors::Yellow,
        Level::INFO => AnsiColors::Green,
        Level::DEBUG | Level::TRACE => AnsiColors::Blue,
    }
}

/// The current time in UTC (RFC 3339).
fn now() -> Result<String, fmt::Error> {
    let mut text = String::new();
    SystemTime.format_time(&mut Writer::new(&mut text))?;
    Ok(text)
}

fn text(head: Option<(String, Level, Option<AnsiColors>)>, target: &str, fields: &Fields) -> String {
    let mut line = match head {
        None => String::new(),
        Some((time, level, None)) => format!("{time} {level:>5} "),
        Some((time, level, Some(colour))) => {
            format!("{} {} ", time.dimmed(), format_args!("{level:>5}").color(colour))
        }
    };
    line.push_str(&format!("{target}: {}", one_line(&fields.message)));
    for (name, value) in &fields.others {
        let value = match value {
            Value::String(text) if is_word(text) => text.clone(),
            // JSON escapes quotes and line breaks.
            other => other.to_string(),
        };
        line.push_str(&format!(" {name}={}", one_line(&value)));
    }
    line
}

fn json(time: Option<String>, level: Level, target: &str, fields: Fields) -> String {
    let head = [
        ("time", time.map(Value::from)),
        ("level", Some(level.as_str().to_lowercase().into())),
        ("target", Some(target.into())),
        ("message", Some(fields.message.into())),
    ];
    let mut line: Map<String, Value> =
        head.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    // Event fields do not replace the standard ones.
    for (name, value) in fields.others {
        line.entry(name).or_insert(value);
    }
    one_line(&Value::Object(line).to_string())
}

fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|char| !char.is_whitespace() && !char.is_control() && !"\"=".contains(char))
}

/// The message and the fields of an event.
#[derive(Debug, Default)]
struct Fields {
    message: String,
    others: Vec<(String, Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            (name, value) => self.others.push((name.to_owned(), value)),
        }
    }
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        let causes = std::iter::successors(Some(value), |error: &&(dyn Error + 'static)| (*error).source());
        self.add(field, causes.map(ToString::to_string).collect::<Vec<_>>().join(": ").into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields() -> Fields {
        let others = [
            ("replicas", Value::from(3)),
            ("node", "host-1".into()),
            ("error", "no \"route\"\nto host".into()),
            ("level", "of another".into()),
        ];
        let others = others.map(|(name, value)| (name.to_owned(), value)).to_vec();
        Fields { message: "two\nlines".to_owned(), others }
    }

    #[test]
    fn formats_text_as_one_line_with_quoted_values() {
        let head = Some(("2026-12-21T10:00:00Z".to_owned(), Level::INFO, None));
        let expected = r#"2026-12-21T10:00:00Z  INFO agent: two\nlines replicas=3 node=host-1 error="no \"route\"\nto host" level="of another""#;
        assert_eq!(text(head, "agent", &fields()), expected);
        assert!(text(None, "agent", &fields()).starts_with("agent: two"));
    }

    #[test]
    fn escapes_control_characters_that_json_allows() {
        let odd = "\x1b\x7f\u{9b}\u{202e}";
        let fields = || Fields { message: odd.to_owned(), others: vec![("user".to_owned(), odd.into())] };
        let json = json(None, Level::WARN, "agent", fields());
        assert_eq!(serde_json::from_str::<Value>(&json).expect("JSON")["user"], odd);
        for line in [text(None, "agent", &fields()), json] {
            assert_eq!(line.matches(r"\u001b\u007f\u009b\u202e").count(), 2, "{line}");
        }
    }

    #[test]
    fn formats_json_with_typed_values_and_protected_standard_keys() {
        let expected = r#"{"level":"warn","target":"agent","message":"two\nlines","replicas":3,"node":"host-1","error":"no \"route\"\nto host"}"#;
        assert_eq!(json(None, Level::WARN, "agent", fields()), expected);
    }
}

//! The planned changes of configs and secrets.

use client::{
    text::printable,
    views::{Metadata, to_json},
};
use model::{ValueSetKey, ValueSetKind};
use owo_colors::OwoColorize;
use proto::v1::{self, apply_result::Outcome};
use serde::Serialize;
use serde_json::Value as Json;
use similar::{ChangeTag, TextDiff};

use super::{PlannedObject, outcome};
use crate::output::masks;

/// Limit of the listed keys of a new config or secret, which can be a folder with thousands of files.
const SHOWN_KEYS: usize = 20;

/// Describes the planned change of a config or secret. The values of secrets are not known here.
pub(super) fn value_set(key: &ValueSetKey, result: &v1::ValueSetResult) -> String {
    let mut text = match result.outcome() {
        Outcome::Created => format!("{key} {}\n", "will be created".green()),
        Outcome::Unchanged => return format!("{key} is unchanged\n"),
        Outcome::Changed | Outcome::Unspecified => format!("{key} {}\n", "will be changed".yellow()),
    };
    let shown = if result.outcome() == Outcome::Created { SHOWN_KEYS } else { usize::MAX };
    for change in result.changes.iter().take(shown) {
        let name = printable(if change.key.is_empty() { "value" } else { &change.key });
        let line = match (change.was_present, change.is_present) {
            (false, _) => format!("+ {name}").green().to_string(),
            (true, true) => format!("~ {name}").yellow().to_string(),
            (true, false) => format!("- {name}").red().to_string(),
        };
        text.push_str(&format!("  {line}\n"));
        if let (Some(old), Some(new)) = (&change.old, &change.new) {
            text.push_str(&text_diff(old, new));
        }
    }
    if result.changes.len() > shown {
        text.push_str(&format!("  and {} more\n", result.changes.len() - shown));
    }
    text
}

/// Returns the lines that differ, with one line around them. Nothing for values that are not text.
fn text_diff(old: &[u8], new: &[u8]) -> String {
    let (Ok(old), Ok(new)) = (std::str::from_utf8(old), std::str::from_utf8(new)) else {
        return String::new();
    };
    let mut text = String::new();
    let diff = TextDiff::from_lines(old, new);
    for group in diff.grouped_ops(1) {
        let changes = || group.iter().flat_map(|operation| diff.iter_changes(operation));
        // The deleted lines then have the previous password.
        let has_password =
            changes().any(|it| it.tag() == ChangeTag::Insert && masks::hides_part_of(it.value()));
        for change in changes() {
            let is_hidden = has_password && change.tag() == ChangeTag::Delete;
            let value = if is_hidden { compose::MASK } else { change.value().trim_end_matches(['\r', '\n']) };
            let line = format!("{}{}", change.tag(), printable(value));
            let line = match change.tag() {
                ChangeTag::Equal => line,
                ChangeTag::Delete => line.red().to_string(),
                ChangeTag::Insert => line.green().to_string(),
            };
            text.push_str(&format!("      {line}\n"));
        }
    }
    text
}

/// A change that names the key and omits the values.
#[derive(Serialize)]
struct ChangedKey {
    path: String,
}

/// The planned change of a config or secret, without its values.
pub(super) fn value_set_json(key: &ValueSetKey, result: &v1::ValueSetResult) -> Json {
    let changed = result.changes.iter().map(|change| ChangedKey { path: format!("data.{}", change.key) });
    to_json(PlannedObject {
        kind: if key.kind == ValueSetKind::Config { "Config" } else { "Secret" },
        metadata: Metadata::new(&key.name, &key.namespace),
        outcome: outcome(result.outcome()),
        changes: changed.collect(),
    })
}

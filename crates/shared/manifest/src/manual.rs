//! The reference of all fields in Markdown, for `manifests/README.md`.
//!
//! It comes from the same description as the parser and the JSON schema, so it cannot name a field that does not exist
//! or omit one that does. Each record has a section; fields that hold a record link to it.

use model::Kind;
use serde_json::Value as Json;

use crate::describe;

/// Frequent values: their description in error messages, and their short name in the tables. The text above the tables
/// in `manifests/README.md` explains these names.
const SHORT_NAMES: &[(&str, &str)] = &[
    ("`true` or `false`", "boolean"),
    ("a name of lower-case letters, digits and `-`", "name"),
    ("an absolute path such as `/srv/data`", "path"),
    ("an amount of cpu: cores (`2`, `0.5`) or thousandths of one (`250m`)", "cores"),
    ("the name of a port, or a number from 1 to 65535", "port"),
    ("a user: `name`, `uid`, `name:group` or `uid:gid`", "user"),
];

/// Returns the short name of a frequent value, and any other description unchanged.
pub(crate) fn shortened(description: &str) -> &str {
    SHORT_NAMES.iter().find(|(long, _)| *long == description).map_or(description, |(_, short)| short)
}

/// The sections written so far, in the order in which a reader meets them.
#[derive(Debug, Default)]
pub(crate) struct Manual {
    sections: Vec<Section>,
}

#[derive(Debug)]
struct Section {
    title: &'static str,
    about: String,
    rows: Vec<Row>,
}

/// One line of a record's table.
#[derive(Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) values: String,
    pub(crate) about: &'static str,
    pub(crate) is_required: bool,
    pub(crate) default: Option<Json>,
}

impl Manual {
    /// Adds the section of a record unless it exists. Returns a link to it.
    pub(crate) fn section(
        &mut self,
        title: &'static str,
        about: &str,
        rows: impl FnOnce(&mut Manual) -> Vec<Row>,
    ) -> String {
        if !self.sections.iter().any(|section| section.title == title) {
            // The sections of the fields come after this one.
            let index = self.sections.len();
            self.sections.push(Section { title, about: wrap(about), rows: Vec::new() });
            self.sections[index].rows = rows(self);
        }
        link(title)
    }
}

fn link(title: &str) -> String {
    format!("[{title}](#{})", title.to_lowercase())
}

impl Section {
    /// Fields that an earlier section has in the same form are only named.
    fn to_markdown(&self, earlier: &[Section]) -> String {
        let (mut text, mut own) =
            (format!("### {}\n\n{}\n", self.title, self.about), Vec::from_iter(&self.rows));
        for section in earlier {
            let shared = own.extract_if(.., |row| section.rows.contains(row));
            let names = Vec::from_iter(shared.map(|row| format!("`{}`", row.name))).join(", ");
            if !names.is_empty() {
                text += &format!("\n{}\n", wrap(&format!("As in {}: {names}.", link(section.title))));
            }
        }
        if !own.is_empty() {
            text += "\n| field | value | meaning |\n|---|---|---|\n";
            text.extend(own.into_iter().map(Row::to_markdown));
        }
        text
    }
}

/// Wraps a paragraph at 100 characters, as the rest of the documentation.
fn wrap(text: &str) -> String {
    let mut wrapped = String::new();
    let mut column = 0;
    for word in text.split_whitespace() {
        let width = word.chars().count();
        let separator = match column {
            0 => "",
            _ if column + 1 + width > 100 => "\n",
            _ => " ",
        };
        column = if separator == " " { column + 1 + width } else { width };
        wrapped.push_str(separator);
        wrapped.push_str(word);
    }
    wrapped
}

impl Row {
    fn to_markdown(&self) -> String {
        let Row { name, values, about, is_required, default } = self;
        let required = if *is_required { "**Required.** " } else { "" };
        let default = match default {
            Some(Json::String(text)) => format!(" Default: `{text}`."),
            Some(value @ (Json::Bool(_) | Json::Number(_))) => format!(" Default: `{value}`."),
            // The defaults of a record are in its own section.
            Some(Json::Null | Json::Array(_) | Json::Object(_)) | None => String::new(),
        };
        let about = about.replace('|', "\\|");
        format!("| `{name}` | {values} | {required}{about}{default} |\n")
    }
}

/// The sections of all records of a manifest, each under a heading of the third level.
pub fn manual() -> String {
    let mut manual = Manual::default();
    Kind::ALL.iter().for_each(|kind| describe::of_kind(*kind).add_sections(&mut manual));
    let sections = manual.sections.iter().enumerate().map(|(at, it)| it.to_markdown(&manual.sections[..at]));
    sections.collect::<Vec<_>>().join("\n")
}

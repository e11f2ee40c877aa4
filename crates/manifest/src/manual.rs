//! The reference of all fields in Markdown, for `manifests/README.md`.
//!
//! It comes from the same description as the parser and the JSON schema, so it cannot name a field that does not exist
//! or omit one that does. Each record has a section; fields that hold a record link to it.

use model::Kind;
use serde_json::Value as Json;

use crate::describe;

/// The sections written so far, in the order in which a reader meets them.
#[derive(Debug, Default)]
pub(crate) struct Manual {
    sections: Vec<Section>,
}

#[derive(Debug)]
struct Section {
    title: &'static str,
    text: String,
}

/// One line of a record's table.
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
            self.sections.push(Section { title, text: String::new() });
            let rows = rows(self);
            let table: String = rows.iter().map(Row::to_markdown).collect();
            self.sections[index].text =
                format!("{}\n\n| field | value | |\n|---|---|---|\n{table}", wrap(about));
        }
        format!("[{title}](#{})", title.to_lowercase())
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
        format!("| `{name}` | {values} | {required}{about}{default} |\n")
    }
}

/// The sections of all records of a manifest, each under a heading of the third level.
pub fn manual() -> String {
    let mut manual = Manual::default();
    Kind::ALL.iter().for_each(|kind| describe::of_kind(*kind).add_sections(&mut manual));
    let sections = manual.sections.iter().map(|Section { title, text }| format!("### {title}\n\n{text}"));
    sections.collect::<Vec<_>>().join("\n")
}

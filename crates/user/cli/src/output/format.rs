//! Renders lists and single values in the format that `-o` selects.
//!
//! Every command with `-o` prints through [`ListOptions::render`] or [`Output::render`], so that all of them support the
//! same formats.

use std::{cmp::Ordering, io::IsTerminal as _};

use client::{
    text::{by_name, lines, nearest},
    views::to_json,
};
use rustix::termios::tcgetwinsize;
use serde::Serialize;
use serde_json::Value as Json;

use super::{
    is_quiet,
    json_path::Path,
    print,
    table::{Layout, Table},
    tables::Width,
};
use crate::{
    exit::{Failure, OrFail as _},
    output::options::{ListOptions, Output},
};

/// The same objects in all output formats.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// Names that other commands accept.
    pub names: Vec<String>,
    /// For `json` and the formats that select parts of it.
    pub json: Json,
    pub table: Table,
}

/// Formats a value as indented JSON.
pub fn json(value: &Json) -> Result<String, Failure> {
    let text = serde_json::to_string_pretty(value);
    text.map(|text| text + "\n").or_fail("the output cannot be encoded")
}

impl Output {
    /// Formats the value of commands that do not list objects. `text` is for people.
    pub fn render(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<String, Failure> {
        match self.data(&to_json(value), Layout::default()) {
            Some(data) => data,
            None => Ok(text()),
        }
    }

    /// Formats one item of a stream as a line, or a few. `None` for output for people.
    pub fn stream_item(&self, value: &impl Serialize) -> Option<String> {
        let value = &to_json(value);
        match self {
            Output::Json => Some(format!("{value}\n")),
            Output::Yaml => Some(format!("---\n{}", manifest::yaml(value))),
            Output::JsonPath(_) | Output::CustomColumns(_) => {
                self.data(value, Layout { without_headings: true, width: None }).and_then(Result::ok)
            }
            Output::Table | Output::Wide | Output::Name => None,
        }
    }

    /// Whether the output is for programs, and not a table or a list of names.
    pub fn is_data(&self) -> bool {
        match self {
            Output::Json | Output::Yaml | Output::JsonPath(_) | Output::CustomColumns(_) => true,
            Output::Table | Output::Wide | Output::Name => false,
        }
    }

    pub fn width(&self) -> Width {
        if *self == Output::Wide { Width::Wide } else { Width::Normal }
    }

    /// Returns `None` for tables and names.
    fn data(&self, value: &Json, layout: Layout) -> Option<Result<String, Failure>> {
        match self {
            Output::Json => Some(json(value)),
            Output::Yaml => Some(Ok(manifest::yaml(value))),
            Output::JsonPath(template) => Some(Ok(template.render(value))),
            Output::CustomColumns(columns) => Some(Ok(columns.table(value).text(layout))),
            Output::Table | Output::Wide | Output::Name => None,
        }
    }
}

impl ListOptions {
    pub fn output(&self) -> &Output {
        &self.format.output
    }

    /// Whether the output consists of tables, and not of data or names.
    pub fn prints_tables(&self) -> bool {
        *self.output() == Output::Wide || *self.output() == Output::Table && !is_quiet()
    }

    /// Formats a list. Empty tables have no headings either.
    pub fn render(&self, list: List) -> Result<String, Failure> {
        let is_default = *self.output() == Output::Table;
        if !self.prints_tables() && !self.output().is_data() {
            return Ok(lines(list.names));
        }
        let layout =
            Layout { without_headings: self.no_headers, width: terminal_width().filter(|_| is_default) };
        if let Some(data) = self.output().data(&list.json, layout) {
            return data;
        }
        Ok(if list.table.is_empty() { String::new() } else { list.table.text(layout) })
    }

    pub fn print(&self, list: List) -> Result<(), Failure> {
        print(&self.render(list)?)
    }

    /// Sorts views and returns them in all formats. The first cell of a row is the name of its object.
    pub fn list<V: Serialize>(
        &self,
        mut views: Vec<V>,
        headings: &[&str],
        row: impl Fn(&V) -> Vec<String>,
    ) -> Result<List, Failure> {
        self.sort(&mut views, |view| to_json(view))?;
        let rows: Vec<Vec<String>> = views.iter().map(row).collect();
        let names = rows.iter().map(|row| row[0].clone()).collect();
        Ok(List { names, json: to_json(views), table: Table::new(headings, rows) })
    }

    /// Sorts objects by the field that `--sort-by` names, if any. Objects without it come last.
    pub fn sort<T, V: Serialize>(&self, objects: &mut Vec<T>, view: impl Fn(&T) -> V) -> Result<(), Failure> {
        let Some(path) = &self.sort_by else { return Ok(()) };
        let mut keyed: Vec<(Option<Json>, T)> = Vec::with_capacity(objects.len());
        let mut first = None;
        for object in objects.drain(..) {
            let value = to_json(view(&object));
            let key = path.find(&value).first().map(|&key| key.clone()).filter(|key| !key.is_null());
            first.get_or_insert(value);
            keyed.push((key, object));
        }
        let is_known = keyed.is_empty() || keyed.iter().any(|(key, _)| key.is_some());
        if let (false, Some(first)) = (is_known, first) {
            check_field(path, &first)?;
        }
        keyed.sort_by(|(a, _), (b, _)| compare(a.as_ref(), b.as_ref()));
        objects.extend(keyed.into_iter().map(|(_, object)| object));
        Ok(())
    }
}

/// Returns an error with a suggestion if the object has no field of this name.
fn check_field(path: &Path, object: &Json) -> Result<(), Failure> {
    let paths = paths(object);
    let names = || paths.iter().map(|path| path.rsplit('.').next().unwrap_or_default());
    if names().any(|name| name == path.last_name()) {
        return Ok(());
    }
    let failure = Failure::new(format!("no object has the field {path}"));
    // Such as `createdAt` for `creationTimestamp`.
    let starts_alike = |name: &&str| name.get(..5).is_some_and(|start| path.last_name().starts_with(start));
    let near = nearest(path.last_name(), names()).or_else(|| names().find(starts_alike));
    let near = near.and_then(|near| paths.iter().find(|path| path.ends_with(&format!(".{near}"))));
    Err(match near {
        Some(near) => failure.help(format!("did you mean {near}?")),
        None => failure.help("`-o json` shows all fields"),
    })
}

fn terminal_width() -> Option<u16> {
    let stdout = std::io::stdout();
    let size = stdout.is_terminal().then(|| tcgetwinsize(&stdout).ok()).flatten()?;
    Some(size.ws_col).filter(|columns| *columns > 0)
}

/// Compares numbers by value and everything else as text. Missing values are last.
fn compare(a: Option<&Json>, b: Option<&Json>) -> Ordering {
    match (a, b) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
        (Some(a), Some(b)) => match (a.as_f64(), b.as_f64(), a.as_str(), b.as_str()) {
            (Some(a), Some(b), _, _) => a.total_cmp(&b),
            (_, _, Some(a), Some(b)) => by_name(a, b),
            _ => a.to_string().cmp(&b.to_string()),
        },
    }
}

/// The paths of all fields outside of lists.
fn paths(value: &Json) -> Vec<String> {
    let Json::Object(fields) = value else { return Vec::new() };
    let inner = |(name, value): (&String, &Json)| {
        let inner = paths(value).into_iter().map(move |path| format!(".{name}{path}"));
        [format!(".{name}")].into_iter().chain(inner).collect::<Vec<_>>()
    };
    fields.iter().flat_map(inner).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sorted(path: &str, mut objects: Vec<Json>) -> Result<Vec<Json>, String> {
        let options = ListOptions { sort_by: Path::read(path).ok(), ..ListOptions::default() };
        let done = options.sort(&mut objects, Json::clone);
        done.map(|()| objects).map_err(|failure| anstream::adapter::strip_str(&failure.render()).to_string())
    }

    #[test]
    fn sorts_numbers_by_value_names_naturally_and_missing_fields_last() {
        let by = |path, values: [Json; 4]| {
            let objects = values.into_iter().map(|value| json!({ "a": value })).collect();
            sorted(path, objects)
                .map(|sorted| sorted.into_iter().map(|mut one| one["a"].take()).collect::<Vec<_>>())
        };
        assert_eq!(
            by(".a", [json!(10), json!(9), json!(null), json!(-1)]),
            Ok(vec![json!(-1), json!(9), json!(10), json!(null)])
        );
        let names = by("{.a}", [json!("web.10"), json!("web.9"), json!("api"), json!("web")]);
        assert_eq!(names, Ok(vec![json!("api"), json!("web"), json!("web.9"), json!("web.10")]));
    }

    #[test]
    fn suggests_a_similar_field_for_an_unknown_one() {
        let web = json!({ "metadata": { "name": "web" }, "status": { "createdAt": "2026" } });
        let told = sorted(".metadata.creationTimestamp", vec![web]).expect_err("an unknown field");
        assert!(told.contains("did you mean .status.createdAt?"), "{told}");
        assert_eq!(sorted(".a", Vec::new()), Ok(Vec::new()));
    }
}

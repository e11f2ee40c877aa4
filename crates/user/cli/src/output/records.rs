//! Lists in the formats of Docker's `--format`: a table, JSON, or a template.
//!
//! Templates have the part of Go's syntax that scripts use: `{{.Field}}`, `{{json .Field}}` and `{{json .}}`.

use client::text::lines;
use serde_json::Value as Json;

use super::table::Table;
use crate::exit::Failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// The usual columns.
    Table,
    /// An object in each line.
    Json,
    Columns(Vec<Template>),
    Lines(Template),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Field(String),
    /// An empty name stands for the whole record.
    JsonOf(String),
}

impl Format {
    pub fn read(text: &str) -> Result<Format, String> {
        let text = text.replace("\\t", "\t").replace("\\n", "\n");
        Ok(match (text.as_str(), text.strip_prefix("table ")) {
            ("table" | "pretty" | "", _) => Format::Table,
            ("json", _) => Format::Json,
            (_, Some(columns)) => {
                Format::Columns(columns.split('\t').map(Template::read).collect::<Result<_, _>>()?)
            }
            (_, None) => Format::Lines(Template::read(&text)?),
        })
    }

    /// Formats JSON objects. `usual` are the fields of a table without a template.
    pub fn render(&self, records: &[Json], usual: &[&str]) -> Result<String, Failure> {
        let usual = Vec::from_iter(usual.iter().map(|name| Template(vec![Part::Field((*name).to_owned())])));
        let columns = match self {
            Format::Json => return Ok(lines(records.iter().map(Json::to_string))),
            Format::Lines(template) => {
                return records.iter().map(|record| Ok(template.fill(record)? + "\n")).collect();
            }
            Format::Table => &usual,
            Format::Columns(columns) => columns,
        };
        let headings: Vec<String> = columns.iter().map(Template::heading).collect();
        let row = |record| columns.iter().map(|column| column.fill(record)).collect();
        let rows = records.iter().map(row).collect::<Result<_, _>>()?;
        Ok(Table::new(&Vec::from_iter(headings.iter().map(String::as_str)), rows).to_string())
    }
}

impl Template {
    fn read(mut text: &str) -> Result<Template, String> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("{{") {
            let (action, rest) = rest.split_once("}}").ok_or("`{{` is never closed")?;
            let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric());
            let field = |word: &str| word.strip_prefix('.').filter(is_name).map(str::to_owned);
            let part = match action.split_whitespace().collect::<Vec<_>>()[..] {
                [word] => field(word).map(Part::Field),
                ["json", word] => field(word).map(Part::JsonOf),
                _ => None,
            };
            let unknown =
                || format!("`{action}` is neither `.Field` nor `json .Field`; use `--format json` for more");
            parts.extend([Part::Text(before.to_owned()), part.ok_or_else(unknown)?]);
            text = rest;
        }
        parts.push(Part::Text(text.to_owned()));
        Ok(Template(parts))
    }

    fn heading(&self) -> String {
        let words = self.0.iter().map(|part| match part {
            Part::Text(text) => text.clone(),
            Part::Field(name) | Part::JsonOf(name) => name.to_uppercase(),
        });
        words.collect()
    }

    fn fill(&self, record: &Json) -> Result<String, Failure> {
        let field = |name: &str| {
            let known = Vec::from_iter(record.as_object().into_iter().flat_map(|all| all.keys().cloned()));
            let unknown = || {
                Failure::new(format!("there is no field .{name}")).help(format!("use {}", known.join(", ")))
            };
            if name.is_empty() { Ok(record) } else { record.get(name).ok_or_else(unknown) }
        };
        let text = |part: &Part| match part {
            Part::Text(text) => Ok(text.clone()),
            Part::Field(name) => {
                field(name).map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            }
            Part::JsonOf(name) => field(name).map(Json::to_string),
        };
        self.0.iter().map(text).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn shown(format: &str) -> Result<String, String> {
        let records = [
            json!({"Name": "web-1", "Health": "", "ExitCode": 0}),
            json!({"Name": "db-1", "Health": "healthy", "ExitCode": 3}),
        ];
        Format::read(format)?.render(&records, &["Name"]).map_err(|failure| failure.render())
    }

    #[test]
    fn fills_templates_and_names_what_it_cannot() {
        for (format, expected) in [
            ("table", "NAME\nweb-1\ndb-1\n"),
            ("{{.Name}}={{ .Health }}", "web-1=\ndb-1=healthy\n"),
            (r"{{json .Name}}\t{{.ExitCode}}", "\"web-1\"\t0\n\"db-1\"\t3\n"),
            (r"table {{.Name}}\t{{.ExitCode}}", "NAME   EXITCODE\nweb-1  0\ndb-1   3\n"),
        ] {
            assert_eq!(shown(format).as_deref(), Ok(expected), "{format}");
        }
        assert_eq!(shown("json"), shown("{{json .}}"));
        for (format, expected) in
            [("{{.Size}}", "no field .Size"), ("{{if .Name}}", "is neither"), ("{{.Name", "never closed")]
        {
            assert!(shown(format).is_err_and(|error| error.contains(expected)), "{format}");
        }
    }

    proptest! {
        #[test]
        fn text_around_a_field_stays_as_it_is(before in "[^{\\\\t][^{\\\\]{0,8}", after in "[^{\\\\]{0,8}", noise in "[{}. a-zN\\\\]{0,12}") {
            let expected = format!("{before}web-1{after}\n{before}db-1{after}\n");
            prop_assert_eq!(shown(&format!("{before}{{{{.Name}}}}{after}")), Ok(expected));
            // Any other text is a template or an error.
            let _ = shown(&noise);
        }
    }
}

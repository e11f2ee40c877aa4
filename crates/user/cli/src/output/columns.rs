//! The tables of `-o custom-columns`, as in kubectl.

use client::display::text_or_dash;
use serde_json::Value as Json;

use super::{json_path::Path, table::Table};

/// The headings, each with the path of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Columns(Vec<(String, Path)>);

impl Columns {
    /// Parses columns such as `NAME:.metadata.name,IMAGE:.spec.image`.
    pub fn read(text: &str) -> Result<Columns, String> {
        let column = |text: &str| {
            let (heading, path) =
                text.split_once(':').filter(|(heading, _)| !heading.is_empty()).ok_or_else(|| {
                    format!("{text:?} is not a column; expected HEADING:PATH, such as NAME:.metadata.name")
                })?;
            Ok((heading.to_owned(), Path::read(path)?))
        };
        split(text).into_iter().map(|text| column(text.trim())).collect::<Result<_, String>>().map(Columns)
    }

    /// Returns a table with a row for each item of a list, or for a single object.
    pub fn table(&self, value: &Json) -> Table {
        let items = match value {
            Json::Array(items) => items.iter().collect(),
            // The lists of several kinds.
            Json::Object(lists) if !lists.is_empty() && lists.values().all(Json::is_array) => {
                lists.values().filter_map(Json::as_array).flatten().collect()
            }
            one => vec![one],
        };
        let cell = |path: &Path, item: &Json| text_or_dash(&path.text(item));
        let row = |item: &Json| self.0.iter().map(|(_, path)| cell(path, item)).collect();
        let headings: Vec<&str> = self.0.iter().map(|(heading, _)| heading.as_str()).collect();
        Table::new(&headings, items.into_iter().map(row).collect())
    }
}

/// Splits at commas outside of brackets.
fn split(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let is_separator = |c: char| {
        match c {
            '[' => depth += 1,
            ']' => depth -= 1,
            _ => {}
        }
        c == ',' && depth == 0
    };
    text.split(is_separator).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_the_selected_values_of_each_item() {
        let columns = Columns::read("NAME:.metadata.name, PORTS:.ports[0,1],NODE:.node").expect("columns");
        let web = json!({ "metadata": { "name": "web" }, "ports": [80, 443], "node": null });
        assert_eq!(columns.table(&web).to_string(), "NAME  PORTS   NODE\nweb   80 443  -\n");
        assert_eq!(columns.table(&json!([web, web])).to_string().lines().count(), 3);
        assert_eq!(columns.table(&json!({ "a": [web], "b": [web, web] })).to_string().lines().count(), 4);
        for wrong in ["NAME", ":.a", "A:.a,", "A:.a["] {
            assert!(Columns::read(wrong).is_err(), "{wrong}");
        }
    }
}

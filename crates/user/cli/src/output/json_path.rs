//! Paths in JSON, for `-o jsonpath`, `-o custom-columns` and `--sort-by`.
//!
//! The syntax is that of kubectl: the leading `$` is optional, and names can contain hyphens. [`standard`] converts it to
//! RFC 9535, which `serde_json_path` evaluates. Lists are arrays here, so `.items` at the start of a path is the list.

use std::str::Chars;

use serde_json::Value as Json;
use serde_json_path::JsonPath;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// As the user wrote it.
    text: String,
    path: JsonPath,
    /// The rest of a path that starts with `.items`.
    of_list: Option<JsonPath>,
}

impl Path {
    /// Parses a path such as `.metadata.name`, `{.spec.replicas}` or `.containers[?(@.state=="running")].pid`.
    pub fn read(text: &str) -> Result<Path, String> {
        let bare = text.trim();
        let bare = bare.strip_prefix('{').and_then(|bare| bare.strip_suffix('}')).unwrap_or(bare);
        let parse = |path: &str| {
            JsonPath::parse(path).map_err(|error| format!("{text:?} is not a path: {}", error.message()))
        };
        let standard = standard(bare);
        let standard = standard.ok_or_else(|| format!("{text:?} is not a path such as .metadata.name"))?;
        let of_list =
            standard.strip_prefix("$['items']").map(|rest| parse(&format!("${rest}"))).transpose()?;
        Ok(Path { text: text.to_owned(), path: parse(&standard)?, of_list })
    }

    pub fn find<'a>(&self, value: &'a Json) -> Vec<&'a Json> {
        match &self.of_list {
            Some(of_list) if value.is_array() => of_list.query(value).all(),
            Some(_) | None => self.path.query(value).all(),
        }
    }

    /// Returns what the path selects as text: several values are separated by spaces.
    pub fn text(&self, value: &Json) -> String {
        self.find(value).into_iter().map(plain).collect::<Vec<_>>().join(" ")
    }

    /// The last name in the path.
    pub fn last_name(&self) -> &str {
        let name = |c: char| !(c.is_alphanumeric() || "-_".contains(c));
        self.text.split(name).rfind(|part| !part.is_empty()).unwrap_or_default()
    }
}

impl std::fmt::Display for Path {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

/// Formats a value without quotes. Lists and objects remain JSON.
fn plain(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        Json::Bool(_) | Json::Number(_) | Json::Array(_) | Json::Object(_) => value.to_string(),
    }
}

/// Converts a path of kubectl to RFC 9535. Returns `None` if a bracket is not closed, or if a name follows one without a
/// dot.
fn standard(text: &str) -> Option<String> {
    let mut path = "$".to_owned();
    let bare = text.strip_prefix(['$', '@']).unwrap_or(text);
    let mut rest = bare.chars();
    if !bare.is_empty() && !bare.starts_with(['.', '[']) {
        push_name(&mut path, &mut rest);
    }
    while let Some(next) = rest.next() {
        match next {
            '[' => {
                path.push('[');
                copy_brackets(&mut path, &mut rest)?;
            }
            '.' if rest.as_str().starts_with('.') => path.push_str(".."),
            '.' if rest.as_str().starts_with('[') || rest.as_str().is_empty() => {}
            '.' => push_name(&mut path, &mut rest),
            _ => return None,
        }
    }
    Some(path)
}

/// Copies a name up to the next dot or bracket, as a selector in brackets. A backslash escapes a dot.
fn push_name(path: &mut String, rest: &mut Chars<'_>) {
    let mut name = String::new();
    while let Some(next) = rest.clone().next().filter(|next| !['.', '['].contains(next)) {
        rest.next();
        name.push(if next == '\\' { rest.next().unwrap_or(next) } else { next });
    }
    match name.as_str() {
        "*" => path.push_str("[*]"),
        _ => path.push_str(&format!("['{}']", name.replace('\'', "\\'"))),
    }
}

/// Copies everything up to the bracket that closes the current one.
fn copy_brackets(path: &mut String, rest: &mut Chars<'_>) -> Option<()> {
    let (mut depth, mut quote) = (1, None);
    while depth > 0 {
        let next = rest.next()?;
        path.push(next);
        match (quote, next) {
            (Some(_), '\\') => path.push(rest.next()?),
            (Some(open), next) if open == next => quote = None,
            (None, '\'' | '"') => quote = Some(next),
            (None, '[') => depth += 1,
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selects_values_with_the_syntax_of_kubectl() {
        let list = json!([
            { "metadata": { "name": "web", "labels": { "app.example/tier": "front" } }, "ready": 2 },
            { "metadata": { "name": "api" }, "ready": 1, "node": null },
        ]);
        let check = |path: &str, expected: &str| {
            assert_eq!(Path::read(path).map(|path| path.text(&list)), Ok(expected.to_owned()), "{path}");
        };
        check(".items[*].metadata.name", "web api");
        check("{.items[*].metadata.name}", "web api");
        check("$[*].metadata.name", "web api");
        check("[0].metadata['name']", "web");
        check("[-1:].ready", "1");
        check("items[?(@.ready > 1)].metadata.name", "web");
        check(r#"[?(@.metadata.name=="api")].ready"#, "1");
        check(r"[0].metadata.labels.app\.example/tier", "front");
        check("..name", "web api");
        check("[1].node", "");
        check("[0].metadata.labels", r#"{"app.example/tier":"front"}"#);
        check("[*].missing", "");
    }

    #[test]
    fn refuses_invalid_paths() {
        for wrong in ["[0", "[0]name", "[?(@.x ==)]", ".a[b]"] {
            assert!(Path::read(wrong).is_err_and(|error| error.contains("is not a path")), "{wrong}");
        }
    }

    #[test]
    fn names_the_last_field() {
        let last = |text| Path::read(text).expect("a path").last_name().to_owned();
        assert_eq!(
            [".metadata.creationTimestamp", "{.a.b}", "name"].map(last),
            ["creationTimestamp", "b", "name"]
        );
    }
}

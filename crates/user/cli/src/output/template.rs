//! The templates of `-o jsonpath`: text with expressions in braces, as in kubectl.
//!
//! | expression | prints |
//! |---|---|
//! | `{.metadata.name}` | the selected values, separated by spaces |
//! | `{"\n"}` | a text with escapes |
//! | `{range .items[*]}…{end}` | the template between them, for each selected value |

use serde_json::Value as Json;

use super::json_path::Path;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Values(Path),
    Range(Path, Vec<Part>),
}

impl Template {
    /// Parses a template. Without braces, it is a path.
    pub fn read(text: &str) -> Result<Template, String> {
        if !text.contains('{') {
            return Ok(Template(vec![Part::Values(Path::read(text)?)]));
        }
        let mut rest = text;
        let parts = read_parts(&mut rest, false)?;
        Ok(Template(parts))
    }

    /// Returns the text, which ends with a line break unless it is empty.
    pub fn render(&self, value: &Json) -> String {
        let mut text = String::new();
        render(&self.0, value, &mut text);
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text
    }
}

fn render(parts: &[Part], value: &Json, text: &mut String) {
    for part in parts {
        match part {
            Part::Text(literal) => text.push_str(literal),
            Part::Values(path) => text.push_str(&path.text(value)),
            Part::Range(path, inner) => path.find(value).into_iter().for_each(|one| render(inner, one, text)),
        }
    }
}

/// Parses up to the end, or up to `{end}` inside a range.
fn read_parts(rest: &mut &str, is_range: bool) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let Some(open) = rest.find('{') else {
            parts.push(Part::Text(std::mem::take(rest).to_owned()));
            break;
        };
        if open > 0 {
            parts.push(Part::Text(rest[..open].to_owned()));
        }
        let inner = &rest[open + 1..];
        let close = end_of_expression(inner).ok_or("the template has a { without its }")?;
        *rest = &inner[close + 1..];
        let expression = inner[..close].trim();
        match (expression, expression.strip_prefix("range ")) {
            ("end", _) if is_range => return Ok(parts),
            ("end", _) => return Err("the template has {end} without {range}".to_owned()),
            (_, Some(path)) => parts.push(Part::Range(Path::read(path)?, read_parts(rest, true)?)),
            (quoted, None) if quoted.starts_with(['"', '\'']) => parts.push(Part::Text(unquote(quoted)?)),
            (path, None) => parts.push(Part::Values(Path::read(path)?)),
        }
    }
    if is_range { Err("the template has {range} without {end}".to_owned()) } else { Ok(parts) }
}

/// Returns the position of the closing brace, which is not part of a quoted text.
fn end_of_expression(text: &str) -> Option<usize> {
    let (mut quote, mut is_escaped) = (None, false);
    text.char_indices().find_map(|(at, c)| {
        match (quote, c) {
            _ if is_escaped => is_escaped = false,
            (Some(_), '\\') => is_escaped = true,
            (Some(open), c) if open == c => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '}') => return Some(at),
            _ => {}
        }
        None
    })
}

/// Returns the text between quotes, with its escapes replaced as in JSON.
fn unquote(quoted: &str) -> Result<String, String> {
    let inner = quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default();
    let json = if quoted.starts_with('\'') { inner.replace('"', "\\\"") } else { inner.to_owned() };
    serde_json::from_str(&format!("\"{json}\"")).map_err(|error| format!("{quoted} is not a text: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renders_text_values_and_ranges() {
        let list = json!([{ "name": "web", "ports": [80, 443] }, { "name": "api", "ports": [] }]);
        let check = |template: &str, expected: &str| {
            assert_eq!(
                Template::read(template).map(|it| it.render(&list)),
                Ok(expected.to_owned()),
                "{template}"
            );
        };
        check("{.items[*].name}", "web api\n");
        check("[*].name", "web api\n");
        check(r#"{range .items[*]}{.name}{"\t"}{.ports[0]}{"\n"}{end}"#, "web\t80\napi\t\n");
        check("{range [*]}{.name}={range .ports[*]}<{@}>{end};{end}", "web=<80><443>;api=;\n");
        check(r#"{range [?(@.name=="web")]}{.name}{'}'}{end}"#, "web}\n");
        check("{.nothing}", "");
    }

    #[test]
    fn refuses_incomplete_templates() {
        for (wrong, reason) in [
            ("{.name", "{ without its }"),
            ("{range [*]}{.name}", "{range} without {end}"),
            ("{.name}{end}", "{end} without {range}"),
            ("{[0}", "is not a path"),
        ] {
            assert!(Template::read(wrong).is_err_and(|error| error.contains(reason)), "{wrong}");
        }
    }
}

//! The YAML writer.
//!
//! It writes maps and lists of maps in block style, short lists of scalars in one line, and texts with several lines as
//! blocks. Texts are only quoted if YAML 1.2 or 1.1 would read them as something else.

use std::fmt::Write as _;

use serde_json::Value as Json;

/// Formats a value as a YAML document, with a final newline.
pub fn yaml(value: &Json) -> String {
    let mut out = String::new();
    write_node(&mut out, value, 0);
    out
}

/// Writes a value that begins on a new line.
fn write_node(out: &mut String, value: &Json, indent: usize) {
    match value {
        Json::Object(entries) if !entries.is_empty() => {
            for (key, value) in entries {
                let _ = write!(out, "{:indent$}{}:", "", scalar(key));
                write_value(out, value, indent);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for item in items {
                write_item(out, item, indent);
            }
        }
        other => {
            let _ = writeln!(out, "{:indent$}{}", "", inline(other));
        }
    }
}

/// Writes a value after its key, on the same line if possible.
fn write_value(out: &mut String, value: &Json, indent: usize) {
    match value {
        Json::Object(entries) if !entries.is_empty() => {
            out.push('\n');
            write_node(out, value, indent + 2);
        }
        Json::Array(items) if !items.is_empty() && !fits_in_line(items) => {
            out.push('\n');
            write_node(out, value, indent + 2);
        }
        Json::String(text) if is_block(text) => write_block(out, text, indent + 2),
        other => {
            let _ = writeln!(out, " {}", inline(other));
        }
    }
}

/// Writes a list item. The first entry of a map is on the line of the dash.
fn write_item(out: &mut String, item: &Json, indent: usize) {
    match item {
        Json::Object(entries) if !entries.is_empty() => {
            let start = out.len();
            write_node(out, item, indent + 2);
            out.replace_range(start + indent..start + indent + 1, "-");
        }
        Json::String(text) if is_block(text) => {
            let _ = write!(out, "{:indent$}-", "");
            write_block(out, text, indent + 2);
        }
        other => {
            let _ = writeln!(out, "{:indent$}- {}", "", inline(other));
        }
    }
}

/// Returns whether a text with several lines can be written as a block: only printable characters, no spaces at the
/// start of the text or at the end of a line, and at most one newline at the end.
fn is_block(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let printable = |line: &str| !line.contains(needs_escape);
    let plain = |line: &str| printable(line) && !line.ends_with(' ');
    body.contains('\n')
        && !body.ends_with('\n')
        && !body.starts_with([' ', '\n'])
        && body.split('\n').all(plain)
}

fn write_block(out: &mut String, text: &str, indent: usize) {
    let (header, body) = match text.strip_suffix('\n') {
        Some(body) => ("|", body),
        None => ("|-", text),
    };
    let _ = writeln!(out, " {header}");
    for line in body.split('\n') {
        let indent = if line.is_empty() { 0 } else { indent };
        let _ = writeln!(out, "{:indent$}{line}", "");
    }
}

fn fits_in_line(items: &[Json]) -> bool {
    let is_word = |item: &Json| !item.is_array() && !item.is_object();
    items.iter().all(is_word) && inline_list(items).len() <= 80
}

/// Formats a value in one line.
pub(crate) fn inline(value: &Json) -> String {
    match value {
        Json::String(text) => scalar(text),
        Json::Array(items) => inline_list(items),
        Json::Object(entries) => {
            let entries: Vec<_> =
                entries.iter().map(|(k, v)| format!("{}: {}", scalar(k), inline(v))).collect();
            if entries.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", entries.join(", ")) }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => value.to_string(),
    }
}

fn inline_list(items: &[Json]) -> String {
    format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", "))
}

/// Formats a text, in double quotes if a YAML parser could read it as something else.
pub(crate) fn scalar(text: &str) -> String {
    if is_plain(text) { text.to_owned() } else { quoted(text) }
}

fn is_plain(text: &str) -> bool {
    // The parser refuses such a key, because it looks like a comment in JSON.
    if text.starts_with("//") {
        return false;
    }
    let first = |c: char| c.is_ascii_alphabetic() || matches!(c, '/' | '_');
    let inside = |c: char| {
        c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.' | '-' | ':' | '@' | '=' | '+' | '%')
    };
    let number_and_unit = || {
        let digits = text.trim_start_matches(|c: char| c.is_ascii_digit());
        digits.len() < text.len()
            && matches!(digits, "ms" | "s" | "m" | "h" | "d" | "Ki" | "Mi" | "Gi" | "Ti" | "%")
    };
    let option = text.strip_prefix("--").or_else(|| text.strip_prefix('-')).unwrap_or(text);
    let is_word = option.starts_with(first) && text.chars().all(inside) && !text.ends_with(':');
    // Booleans and null in YAML 1.1.
    let lower = text.to_ascii_lowercase();
    let special = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&lower.as_str());
    (is_word || number_and_unit()) && !special && text.len() <= 200
}

/// Whether a character is not printable in YAML, or changes the lines or the writing direction on a terminal.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Formats a text in double quotes, with the escape sequences of YAML 1.2, section 5.7.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            c if needs_escape(c) => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

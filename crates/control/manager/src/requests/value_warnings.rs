//! Warnings about values of configs and secrets that a service most likely cannot use as they are.
//!
//! Editors add line ends and byte-order marks to files, and values are stored unchanged. Only the use of a value shows
//! whether they do harm, and only servers know both. The warnings contain nothing of a value.

use std::{collections::BTreeSet, fmt};

use model::{
    EnvValue, Mount, MountedValues, Service, ServiceKey, TextPart, TextTemplate, ValueRef, ValueSetKey,
    ValueSetKind, value_set::UNNAMED,
};
use store::State;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A value that is probably wrong for one of its uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueWarning {
    pub set: ValueSetKey,
    key: String,
    service: ServiceKey,
    /// Such as `the variable URL`.
    place: String,
    flaw: Flaw,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    ByteOrderMark,
    /// A single line with its line end.
    LineEnd,
    /// White space or an invisible character at one end of a secret.
    Padding,
    /// The user or password of a URL has characters with a meaning there.
    BreaksUrl,
    /// A script with the line ends of Windows.
    CrLf,
}

impl fmt::Display for ValueWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ValueWarning { set, key, service, place, flaw } = self;
        let keyed = |before: &str| if key == UNNAMED { String::new() } else { format!("{before}{key}") };
        let kind = set.kind.as_str();
        write!(f, "service {service}: {place} uses {set}{}, which ", keyed(", key "))?;
        match flaw {
            Flaw::ByteOrderMark => {
                f.write_str("begins with a byte-order mark; save its file as UTF-8 without BOM")
            }
            Flaw::LineEnd => write!(
                f,
                "ends with a line break; remove that from its file, or use `wharf {kind} set {}{} < FILE`, which \
                 removes it",
                set.qualified_name(),
                keyed(" --key ")
            ),
            Flaw::Padding => f.write_str(
                "begins or ends with a space or an invisible character; programs read that as part of the value",
            ),
            Flaw::BreaksUrl => write!(
                f,
                "has characters with a meaning in URLs; write `${{{kind}.{}{} | url}}` to escape them",
                set.name,
                keyed(".")
            ),
            Flaw::CrLf => f.write_str(
                "has the line ends of Windows (CRLF), with which scripts fail; save its file with LF",
            ),
        }
    }
}

/// Returns the warnings about the values that the spec of a service uses.
pub(crate) fn of(state: &State, service: &Service) -> Vec<ValueWarning> {
    let mut check = Check { state, service: &service.key, warnings: Vec::new() };
    for container in service.spec.template.containers() {
        for (noun, texts) in [("variable", &container.env), ("command value", &container.command_values)] {
            for (name, value) in texts {
                if let EnvValue::Template(template) = value {
                    check.text(template, &format!("the {noun} {name}"));
                }
            }
        }
        for mount in &container.mounts {
            let Mount::Values { target, source, mode, executable, .. } = mount else { continue };
            match source {
                MountedValues::Set(used) => check.files(used, target, mode.unwrap_or_default(), executable),
                MountedValues::Template(template) if template.0.len() > 1 => {
                    check.text(template, &format!("the file {target}"));
                }
                MountedValues::Template(_) => {}
            }
        }
    }
    check.warnings
}

struct Check<'a> {
    state: &'a State,
    service: &'a ServiceKey,
    warnings: Vec<ValueWarning>,
}

impl<'a> Check<'a> {
    fn text(&mut self, template: &TextTemplate, place: &str) {
        for (index, part) in template.0.iter().enumerate() {
            let (used, is_in_url) = match part {
                TextPart::Text(_) => continue,
                TextPart::Value(used) => (used, is_user_info(&template.0, index)),
                TextPart::UrlEncoded(used) => (used, false),
            };
            for (key, value) in self.values(used) {
                self.add(used, key, place, text_flaws(value, used.kind, is_in_url));
            }
        }
    }

    fn files(&mut self, used: &ValueRef, target: &str, mode: u16, executable: &BTreeSet<String>) {
        for (key, value) in self.values(used) {
            let is_folder = used.key.is_none() && key != UNNAMED;
            let path = if is_folder { format!("{target}/{key}") } else { target.to_owned() };
            if mode & 0o111 != 0 || executable.contains(key) || path.ends_with(".sh") {
                self.add(used, key, &format!("the file {path}"), script_flaws(value));
            }
        }
    }

    /// Returns the used values with their keys.
    fn values(&self, used: &ValueRef) -> Vec<(&'a str, &'a [u8])> {
        let content = used.content.and_then(|content| self.state.value_sets().content(content));
        let all = content.into_iter().flat_map(|content| &content.values);
        let is_used = |key: &String| used.key.as_ref().is_none_or(|wanted| wanted == key);
        all.filter(|(key, _)| is_used(key)).map(|(key, value)| (key.as_str(), &*value.0)).collect()
    }

    fn add(&mut self, used: &ValueRef, key: &str, place: &str, flaws: Vec<Flaw>) {
        for flaw in flaws {
            let (set, service) = (used.set(&self.service.namespace), self.service.clone());
            let warning = ValueWarning { set, key: key.to_owned(), service, place: place.to_owned(), flaw };
            if self.warnings.len() < MAX_WARNINGS && !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}

/// Limit of the warnings about one service.
const MAX_WARNINGS: usize = 20;

/// Returns the flaws of a value inside a variable or another text. A value with several lines, such as a certificate,
/// may end with a line break.
fn text_flaws(value: &[u8], kind: ValueSetKind, is_in_url: bool) -> Vec<Flaw> {
    let Ok(text) = std::str::from_utf8(value) else { return Vec::new() };
    let line = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    let is_line = !line.contains('\n');
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}');
    let is_padded = line.starts_with(is_padding) || line.ends_with(is_padding);
    present([
        (value.starts_with(BYTE_ORDER_MARK), Flaw::ByteOrderMark),
        (is_line && text.ends_with(['\r', '\n']), Flaw::LineEnd),
        (is_line && is_padded && kind == ValueSetKind::Secret, Flaw::Padding),
        (is_in_url && breaks_url(line), Flaw::BreaksUrl),
    ])
}

fn script_flaws(value: &[u8]) -> Vec<Flaw> {
    let first_line = value.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
    present([
        (value.starts_with(BYTE_ORDER_MARK), Flaw::ByteOrderMark),
        (first_line.ends_with(b"\r\n") && !first_line.contains(&0), Flaw::CrLf),
    ])
}

fn present<const N: usize>(flaws: [(bool, Flaw); N]) -> Vec<Flaw> {
    flaws.into_iter().filter_map(|(is_present, flaw)| is_present.then_some(flaw)).collect()
}

/// Whether the part at an index is between the `://` and the `@` of a URL.
fn is_user_info(parts: &[TextPart], index: usize) -> bool {
    fn literal(part: &TextPart) -> Option<&str> {
        if let TextPart::Text(text) = part { Some(text) } else { None }
    }
    let is_delimiter = |c: char| matches!(c, '/' | '@') || c.is_whitespace();
    // A user and a password with the texts around them. The limit keeps long templates cheap.
    const NEAR: usize = 3;
    let mut before = parts[..index].iter().rev().take(NEAR).filter_map(literal);
    let mut after = parts[index + 1..].iter().take(NEAR).filter_map(literal);
    let start = before.find_map(|text| Some(&text[..text.rfind(is_delimiter)?]));
    let end = after.find_map(|text| Some(&text[text.find(is_delimiter)?..]));
    start.is_some_and(|text| text.ends_with(":/")) && end.is_some_and(|text| text.starts_with('@'))
}

/// Whether a text cannot be the user or password of a URL (RFC 3986, section 3.2.1). An escaped one can.
fn breaks_url(text: &str) -> bool {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.contains(['@', '/', '?', '#', '[', ']', ' ']) || !text.split('%').skip(1).all(is_escape)
}

#[cfg(test)]
mod tests {
    use model::Name;

    use super::*;

    #[test]
    fn finds_what_editors_add_to_passwords_and_scripts() {
        for (value, expected) in [
            ("pw", &[][..]),
            ("", &[]),
            ("p%40w:x", &[]),
            ("-----\nkey\n", &[]),
            ("pw\n", &[Flaw::LineEnd]),
            ("pw\r\n\r\n", &[Flaw::LineEnd]),
            ("\u{feff}pw\r\n", &[Flaw::ByteOrderMark, Flaw::LineEnd]),
            ("pw\u{a0}", &[Flaw::Padding]),
            ("p@w", &[Flaw::BreaksUrl]),
            ("100%", &[Flaw::BreaksUrl]),
        ] {
            assert_eq!(text_flaws(value.as_bytes(), ValueSetKind::Secret, true), expected, "{value:?}");
        }
        assert_eq!(text_flaws(b"a@b ", ValueSetKind::Config, false), []);
        assert_eq!(script_flaws(b"#!/bin/sh\r\nls\r\n"), [Flaw::CrLf]);
        assert_eq!(script_flaws("\u{feff}#!/bin/sh\n".as_bytes()), [Flaw::ByteOrderMark]);
        assert_eq!(script_flaws(b"#!/bin/sh\nprintf 'a\r\n'\n"), []);
        assert_eq!(script_flaws(b"\x7fELF\0\r\n"), []);
    }

    #[test]
    fn only_the_user_and_the_password_of_a_url_need_escapes() {
        let name = Name::new("db").unwrap();
        let used = ValueRef { kind: ValueSetKind::Secret, name, key: None, content: None };
        let check = |text: &str, expected: &[bool]| {
            let pair = |text: &str| [TextPart::Text(text.to_owned()), TextPart::Value(used.clone())];
            let parts: Vec<TextPart> = text.split('*').flat_map(pair).collect();
            let found: Vec<bool> = (0..expected.len()).map(|at| is_user_info(&parts, 2 * at + 1)).collect();
            assert_eq!(found, expected, "{text}");
        };
        check("postgres://*:*@*/*", &[true, true, false, false]);
        check("redis://:*@cache", &[true]);
        check("https://*/a@b", &[false]);
        check("user:*@tcp(db)/shop", &[false]);
    }
}

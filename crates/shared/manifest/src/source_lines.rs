//! Quotes the lines of a manifest in error messages, except lines that contain secrets.

use std::{borrow::Cow, ops::Range};

use crate::document::Source;
use crate::errors::{Place, Problem};
use crate::reader::Fault;
use crate::tree::{self, MANY_LINES, Span};

/// The text of a manifest, split into the lines that error messages quote.
pub(crate) struct Lines<'a> {
    pub(crate) source_name: &'a str,
    /// The text without the byte-order marks of its documents.
    pub(crate) text: Cow<'a, str>,
    lines: Vec<&'a str>,
    /// The ranges of lines that messages do not show, because they are secrets.
    hidden: Vec<Range<usize>>,
}

impl<'a> Lines<'a> {
    pub(crate) fn of(source: &Source<'a>) -> Lines<'a> {
        let mut lines: Vec<&str> = tree::lines(source.text).collect();
        let text = match remove_marks(&mut lines) {
            true => Cow::Owned(lines.join("\n")),
            false => Cow::Borrowed(source.text),
        };
        Lines { source_name: source.name, text, hidden: secrets(&lines), lines }
    }

    pub(crate) fn place(&self, span: Span) -> Place {
        let span = self.at_content(span);
        let index = span.line.saturating_sub(1);
        let text = self.lines.get(index).copied().unwrap_or_default();
        let rest = text.trim_end().chars().count().saturating_sub(span.column);
        let length = if span.length == MANY_LINES { rest } else { span.length.min(rest) }.max(1);
        let source_name = self.source_name.to_owned();
        let is_hidden = self.hidden.iter().any(|range| range.contains(&index));
        let text = (!is_hidden).then(|| text.to_owned());
        Place { source_name, line: span.line, column: span.column + 1, length, text }
    }

    /// Moves a position on an empty line to the end of the text before it: the parser finds an unfinished value only
    /// where the next one begins.
    fn at_content(&self, span: Span) -> Span {
        let before = self.lines.iter().take(span.line).rposition(|line| !line.trim().is_empty());
        match before {
            Some(index) if index + 1 < span.line => {
                let end = self.lines[index].trim_end().chars().count();
                Span { line: index + 1, column: end - 1, length: 1 }
            }
            _ => span,
        }
    }

    pub(crate) fn problem(&self, fault: Fault) -> Problem {
        let Fault { message, at, related, help } = fault;
        let related = related.map(|(span, label)| (self.place(span), label));
        Problem { message, at: Some(self.place(at)), related, help, source_name: self.source_name.to_owned() }
    }

    /// Returns a problem that concerns the whole text.
    pub(crate) fn whole(&self, message: String, help: &str) -> Problem {
        let (help, source_name) = (Some(help.to_owned()), self.source_name.to_owned());
        Problem { message, at: None, related: None, help, source_name }
    }
}

/// Removes the byte-order mark at the beginning of each document, which files that were joined have. Returns whether there
/// was one. Source: YAML 1.2.2, section 5.2.
fn remove_marks(lines: &mut [&str]) -> bool {
    let (mut is_between, mut has_any) = (true, false);
    for line in lines {
        let unmarked = line.trim_start_matches('\u{feff}');
        let has_no_content = |line: &str| line.trim().is_empty() || line.starts_with('#');
        if unmarked.len() < line.len()
            && (is_between || unmarked.starts_with("---") || has_no_content(unmarked))
        {
            (*line, has_any) = (unmarked, true);
        }
        is_between = matches!(line.trim_end(), "---" | "...") || (is_between && has_no_content(line));
    }
    has_any
}

/// Returns the documents that may be secrets: those whose kind says so, and those with values but without a kind. Decided
/// by the text, because it may not be valid YAML.
fn secrets(lines: &[&str]) -> Vec<Range<usize>> {
    let mut begin = 0;
    let documents = lines.split(|line| line.starts_with("---") && line[3..].trim().is_empty());
    let ranges = documents.map(|document| {
        let range = begin..begin + document.len();
        begin = range.end + 1;
        (range, document)
    });
    let is_secret = |document: &[&str]| {
        let is_kind = |kind| {
            let mut kinds = document.iter().filter(|line| line.contains("kind"));
            kinds.any(|line| line.to_ascii_lowercase().contains(kind))
        };
        // A document in flow style has its fields in one line.
        let has_field = |line: &str, field| {
            line.starts_with(field) || (line.starts_with('{') && line.contains(&format!(" {field}")))
        };
        let has_values = document.iter().any(|line| has_field(line, "value:") || has_field(line, "data:"));
        is_kind("secret") || (has_values && !is_kind("config"))
    };
    ranges.filter(|(_, document)| is_secret(document)).map(|(range, _)| range).collect()
}

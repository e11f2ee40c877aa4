//! Finds invisible characters that break the structure of a manifest, such as a no-break space after a colon.
//!
//! YAML reads them as letters, and the resulting error is often in another line. They also occur in correct texts and
//! comments. So a character counts as the cause only if the text parses better with an ordinary one.

use super::{Dialect, Span, lines, parse};
use crate::characters::{describe, is_hidden, look_alike};
use crate::document::MAX_BYTES;
use crate::reader::Fault;

/// Replaces the faults of a text that an invisible character has caused by one that names it.
pub(crate) fn explain(text: &str, dialect: Dialect, faults: &mut Vec<Fault>) {
    // A text that is too large or has a NUL character was not parsed.
    if faults.is_empty() || text.len() > MAX_BYTES || text.contains('\0') || !text.contains(is_hidden) {
        return;
    }
    let in_line = |(index, line): (usize, &str)| {
        let hidden = line.chars().enumerate().filter(|(_, c)| is_hidden(*c));
        hidden.map(|(column, c)| (Span { line: index + 1, column, length: 1 }, c)).collect::<Vec<_>>()
    };
    let hidden: Vec<(Span, char)> = lines(text).enumerate().flat_map(in_line).collect();
    let (written, repaired) = (Structure::of(text, dialect, 0), Structure::of(text, dialect, hidden.len()));
    if repaired.progress() <= written.progress() {
        return;
    }
    let counts: Vec<usize> = (1..hidden.len()).collect();
    let (at, found) = hidden[counts.partition_point(|count| Structure::of(text, dialect, *count) == written)];
    let name = describe(found);
    let is_explained = |fault: &Fault| {
        let mut texts = [Some(&fault.message), fault.help.as_ref()].into_iter().flatten();
        // A byte-order mark has its own message about joined files.
        fault.at.line == at.line && texts.any(|text| text.contains(&name) || text.contains("two files"))
    };
    let is_affected = |fault: &Fault| written.error.is_some() || fault.at.line == at.line;
    if faults.iter().any(is_explained) || !faults.iter().any(is_affected) {
        return;
    }
    let fix = match replacement(found) {
        Some(_) => "replace it with an ordinary space",
        None => "delete it",
    };
    let help = match hidden.len() {
        1 => format!("{fix}; it often comes from a web page or a chat"),
        count => format!("{fix}; the file has {count} such characters, as text from web pages often does"),
    };
    faults.retain(|fault| fault.at.line < at.line || !is_affected(fault));
    let message = format!("this line has {name}, which YAML reads as a letter");
    faults.push(Fault { message, at, related: None, help: Some(help) });
}

fn replacement(hidden: char) -> Option<char> {
    look_alike(hidden)?.ascii
}

/// The result of parsing a text, without its values.
#[derive(PartialEq, Eq)]
struct Structure {
    /// The line and the message of the first error.
    error: Option<(usize, String)>,
    values: usize,
}

impl Structure {
    /// Parses a text after its first `repairs` invisible characters were replaced.
    fn of(text: &str, dialect: Dialect, mut repairs: usize) -> Structure {
        let repair = |c: char| {
            if repairs == 0 || !is_hidden(c) {
                return Some(c);
            }
            repairs -= 1;
            replacement(c)
        };
        let (documents, faults) = parse(&text.chars().filter_map(repair).collect::<String>(), dialect);
        let error = faults.into_iter().map(|fault| (fault.at.line, fault.message)).min();
        Structure { error, values: documents.iter().map(|document| document.size().values).sum() }
    }

    /// Higher for a text with a later error, or with more entries.
    fn progress(&self) -> (usize, usize) {
        (self.error.as_ref().map_or(usize::MAX, |(line, _)| *line), self.values)
    }
}

//! Understandable messages for YAML syntax errors.
//!
//! The scanner reports tokens and contexts. Users need to know which quote, colon or indentation is wrong, which
//! usually follows from the message and the line.

use saphyr_parser::ScanError;

use super::{Span, anchor_of_other_document, lines, pasted, plain_fault};
use crate::characters;
use crate::reader::Fault;

/// Explains an error of the scanner. Its position is in `text`, of which the scanner may have read a part.
pub(super) fn explain(error: &ScanError, text: &str, at: Span) -> Fault {
    let line_number = at.line.max(1);
    let line = |number: usize| lines(text).nth(number.saturating_sub(1)).unwrap_or_default();
    let column = at.column;
    let here = line(line_number);
    let before = line_number.saturating_sub(1).max(1);
    if let Some(fault) = pasted::find(text, line_number)
        .or_else(|| tab_in_indentation(here, line_number))
        .or_else(|| hidden_indentation(here, line_number))
        .or_else(|| hidden_indentation(line(before), before))
        .or_else(|| foreign_start(here, line_number))
        // Inside a block of text, such lines are part of the text.
        .or_else(|| foreign_start(line(before), before).filter(|fault| fault.at.column == 0))
        .or_else(|| joined_files(here, line_number))
        .or_else(|| indented_entry(error.info(), line(before), here, line_number))
        .or_else(|| value_with_colon(error.info(), here, line_number))
        .or_else(|| anchor_before(error.info(), text, at))
        .or_else(|| unquoted_schedule(here, at))
    {
        return fault;
    }
    let (message, help) = meaning(error.info(), here, column);
    plain_fault(Span { line: line_number, column, length: 1 }, message, Some(help))
}

fn tab_in_indentation(line: &str, number: usize) -> Option<Fault> {
    let column = line.chars().take_while(|c| c.is_whitespace()).position(|c| c == '\t')?;
    let at = Span { line: number, column, length: 1 };
    let help = "indent with spaces; most editors can replace tabs with spaces";
    Some(plain_fault(at, "a tab is not allowed in the indentation", Some(help)))
}

/// Returns a fault if a line is indented with characters that only look like spaces.
fn hidden_indentation(line: &str, number: usize) -> Option<Fault> {
    let indentation = line.chars().take_while(|c| c.is_whitespace() || characters::is_hidden(*c));
    let (column, found) = indentation.enumerate().find(|(_, c)| characters::is_hidden(*c))?;
    Some(indented_with(found, Span { line: number, column, length: 1 }))
}

/// Returns a fault if a line begins with the comment or the list item of another format.
fn foreign_start(line: &str, number: usize) -> Option<Fault> {
    let content = line.trim_start();
    let at = Span { line: number, column: line.chars().count() - content.chars().count(), length: 1 };
    if content.starts_with("//") || content.starts_with("/*") {
        return Some(plain_fault(at, "this is not a comment in YAML", Some("begin a comment with `#`")));
    }
    let mut start = content.chars();
    let is_bullet =
        matches!(start.next()?, '•' | '·' | '▪' | '‣' | '◦' | '–' | '—') && start.next() == Some(' ');
    let help = "begin the items of a list with a `-` and a space";
    is_bullet.then(|| plain_fault(at, "this is not the beginning of a list item", Some(help)))
}

/// Explains an entry that is indented further than the entry before it, which has a value already.
fn indented_entry(info: &str, before: &str, line: &str, number: usize) -> Option<Fault> {
    let indentation = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let (column, column_before) = (indentation(line), indentation(before));
    let is_entry = |line: &str| {
        let name = line.trim_start_matches([' ', '-']).split(": ").next().unwrap_or_default();
        line.contains(": ") && name.chars().all(|c| c.is_alphanumeric() || "_.-/".contains(c))
    };
    let is_cause = info.contains("mapping values are not allowed") && is_entry(before) && is_entry(line);
    let at = Span { line: number, column, length: 1 };
    let help = "entries of one map begin in the same column; a map inside an entry has nothing after the colon before it";
    (is_cause && column > column_before)
        .then(|| plain_fault(at, "this line is indented further than the entry before it", Some(help)))
}

/// The fault for a line that begins with a character that only looks like a space.
pub(super) fn indented_with(found: char, at: Span) -> Fault {
    if found == '\u{feff}' {
        let help = "put `---` on a line between the two manifests";
        return plain_fault(at, "two files were joined here without `---` between them", Some(help));
    }
    let message = format!("{} indents this line", characters::describe(found));
    plain_fault(
        at,
        &message,
        Some("replace it with ordinary spaces; it often comes from a web page or a chat"),
    )
}

/// Finds the beginning of a second file on the last line of the first one, which had no newline at its end.
fn joined_files(line: &str, number: usize) -> Option<Fault> {
    let column = line.chars().position(|c| c == '\u{feff}')?;
    let help = "begin a new line here, with `---` on a line of its own before it";
    let at = Span { line: number, column, length: 1 };
    Some(plain_fault(at, "two files were joined on this line", Some(help)))
}

/// Explains a value with a colon at its end, such as an image with an empty tag.
fn value_with_colon(info: &str, line: &str, number: usize) -> Option<Fault> {
    let content = line.split(" #").next().unwrap_or_default().trim_end();
    let (before, value) = content.split_once(": ")?;
    if !info.contains("mapping values are not allowed") || !content.ends_with(':') {
        return None;
    }
    let at = Span { line: number, column: before.chars().count() + 2, length: value.chars().count() };
    Some(if before.trim_start_matches([' ', '-']) == "image" {
        plain_fault(at, EMPTY_TAG, Some(EMPTY_TAG_FIX))
    } else {
        plain_fault(at, "this value ends with a colon", Some("put it in quotes if the colon is part of it"))
    })
}

const EMPTY_TAG: &str = "the tag of this image is empty, as from a variable that is not set";
const EMPTY_TAG_FIX: &str = "write the tag after the colon, or remove the colon to use `latest`";

/// Explains an alias whose anchor is in an earlier document.
fn anchor_before(info: &str, text: &str, at: Span) -> Option<Fault> {
    let alias: String = lines(text).nth(at.line.checked_sub(1)?)?.chars().skip(at.column).collect();
    let name = alias.strip_prefix('*')?.split([' ', ',', ']', '}', '\t']).next()?;
    let anchor = format!("&{name}");
    let is_defined = lines(text).take(at.line).any(|line| line.split([' ', '\t']).any(|word| word == anchor));
    (info.contains("unknown anchor") && is_defined)
        .then(|| anchor_of_other_document(Span { length: 1 + name.chars().count(), ..at }))
}

/// Explains a schedule that begins with a character that has a meaning in YAML.
fn unquoted_schedule(line: &str, at: Span) -> Option<Fault> {
    let (index, first) = line.char_indices().nth(at.column)?;
    let example = match first {
        '*' => "*/5 * * * *",
        '@' => "@daily",
        _ => return None,
    };
    let message = format!("a schedule that begins with `{first}` needs quotes");
    let help = format!("write it like `schedule: \"{example}\"`");
    let is_schedule = line[..index].trim_end().ends_with("schedule:");
    is_schedule.then(|| plain_fault(Span { length: 1, ..at }, &message, Some(&help)))
}

/// Parts of the scanner's messages, each with our message and the fix. The first match is used.
const MEANINGS: [(&str, &str, &str); 27] = [
    (
        "mapping values are not allowed",
        "a second `:` in one line",
        "quote the value when the colon is part of it; if this is a new entry, check its indentation",
    ),
    ("simple key expect", "the line before this has no `:`", "write `name: value` on each line of a map"),
    ("found unexpected end of stream", "a quote that is never closed", "add the closing quote"),
    ("found unexpected document indicator", "a quote that is never closed", "add the closing quote"),
    (
        "invalid indentation in quoted scalar",
        "a quote that is not closed on its line",
        "add the closing quote",
    ),
    (
        "invalid trailing content after double-quoted",
        "text after the closing quote",
        "put the whole value inside the quotes; a `\"` inside them is written `\\\"`",
    ),
    (
        "unknown escape character",
        "an unknown escape sequence in double quotes",
        "write `\\\\` for a backslash, or use single quotes",
    ),
    ("unknown anchor", "this alias has no anchor before it", "quote a text that begins with `*`"),
    (
        "anchor or alias",
        "`&` and `*` begin an anchor or alias, and no name follows",
        "quote a text that begins with `&` or `*`",
    ),
    ("unexpected character", "a value cannot begin with this character", "put the value in quotes"),
    (
        "did not find expected ',' or '}'",
        "a `{` that is not closed, or a comma missing",
        "close it with `}`, with commas between the entries",
    ),
    (
        "expected ',' or ']'",
        "a `[` that is not closed, or a comma missing",
        "close it with `]`, with commas between the items",
    ),
    (
        "invalid indentation in flow",
        "a `[` or `{` before this line is not closed",
        "close it with `]` or `}`; lines inside must be indented further than its key",
    ),
    ("illegal placement of ':'", "a `[` or `{` that is not closed", "close it before the next entry begins"),
    (
        "expected '-' indicator",
        "an entry among the items of a list",
        "begin the item with `- `, or indent the line as the list's owner is",
    ),
    (
        "block sequence entries are not allowed",
        "a list item where no list can begin",
        "put the items on lines of their own below the key, or write `[a, b]`",
    ),
    (
        "did not find expected key",
        "this line does not fit the lines above it",
        "entries of one map begin in the same column, without anything left over",
    ),
    (
        "block scalar",
        "`|` or `>` begins a block of text, and something else follows it",
        "put the text on the next lines, indented; quote a value that begins with `|` or `>`",
    ),
    (
        "Unicode character escape",
        "an escape that is not a whole character",
        "write the character itself instead of its `\\u` escapes",
    ),
    (
        "hexadecimal number",
        "an escape with too few digits",
        "write `\\\\` for a backslash, or use single quotes",
    ),
    (
        "comments must be separated",
        "a `#` directly after a value",
        "put a space before a comment; put a value that contains `#` in quotes",
    ),
    (
        "expected <document",
        "the document has ended before this line",
        "put `---` on a line before a new manifest; otherwise check the indentation",
    ),
    ("after document end marker", "text after `...`", "remove it, or put it on the next line"),
    ("directive", "a line that begins with `%`", "put a value that begins with `%` in quotes"),
    (
        "a tag",
        "`!` begins a tag of YAML, which has no meaning here",
        "put a value that begins with `!` in quotes",
    ),
    ("recursion limit", "too many lists or maps inside each other", "check the brackets in this line"),
    (
        "expected node content",
        "a value is missing, or begins with a character that has a meaning in YAML",
        "write the value, or put it in quotes",
    ),
];

pub(super) const TEMPLATE: &str = "this is a template, which another tool has to fill in first";
pub(super) const TEMPLATE_FIX: &str = "apply the output of that tool, such as `helm template`; wharf itself replaces `${NAME}` in documents with \
                                       `variables`";

fn meaning<'a>(info: &'a str, line: &str, column: usize) -> (&'a str, &'a str) {
    if line.contains("{{") || line.contains("{%") {
        return (TEMPLATE, TEMPLATE_FIX);
    }
    if info.contains("tab") {
        return ("a tab in a place where YAML wants spaces", "replace the tab with spaces");
    }
    if line.contains("${") && info.contains("expected ',' or") {
        return ("a `${` inside `{ }` or `[ ]`", "put the value in quotes: `{ name: '${TAG}' }`");
    }
    let starts_here = line.chars().nth(column);
    if info.contains("expected node content") && matches!(starts_here, Some(']' | '}' | ',')) {
        return ("a closing bracket or comma without its opening", "remove it, or quote the value");
    }
    match MEANINGS.iter().find(|(part, _, _)| info.contains(part)) {
        Some((_, message, help)) => (message, help),
        None => (info, "this is not valid YAML; `https://yaml.org/spec/1.2.2/` has the rules"),
    }
}

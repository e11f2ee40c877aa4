//! The text as the YAML scanner reads it.
//!
//! The scanner differs from YAML 1.2 and from JSON in some cases that occur in ordinary files. They are corrected here,
//! so that all positions remain those of the file:
//!
//! - A block of text at the end of a file gets a newline that it does not have.
//! - A tab alone is refused between a colon and a value.
//! - JSON writes characters such as emoji as two escapes, which YAML does not have.

use std::{borrow::Cow, ops::Range};

use saphyr_parser::{Input, StrInput, input::SkipTabs};

/// A part of a text that the scanner reads on its own.
pub(super) struct Part {
    pub(super) text: String,
    /// The lines of the whole text before this part.
    pub(super) lines_before: usize,
}

/// Splits a text into parts that the scanner reads correctly. Each value keeps its position.
pub(super) fn parts(text: &str) -> Vec<Part> {
    let values = json_values(text);
    if values.is_empty() {
        return vec![Part { text: with_end(text), lines_before: 0 }];
    }
    let part = |range: Range<usize>| {
        let (before, value) = (&text[..range.start], &text[range]);
        let column = before.chars().rev().take_while(|c| *c != '\n').count();
        let text = " ".repeat(column) + &join_surrogates(value);
        Part { text, lines_before: before.matches('\n').count() }
    };
    values.into_iter().map(part).collect()
}

/// Returns the positions of JSON values that follow each other, as `jq` prints them. Empty if the text is not JSON.
fn json_values(text: &str) -> Vec<Range<usize>> {
    if !text.trim_start().starts_with(['{', '[']) {
        return Vec::new();
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>();
    let (mut ranges, mut end) = (Vec::new(), 0);
    while let Some(value) = values.next() {
        if value.is_err() {
            return Vec::new();
        }
        let start = end + text[end..].len() - text[end..].trim_start().len();
        end = values.byte_offset();
        ranges.push(start..end);
    }
    ranges
}

/// Adds an end to a text at which the scanner ends a block of text correctly.
fn with_end(text: &str) -> String {
    // Spaces on the last line are not a line of a block.
    let content = text.trim_end_matches(' ');
    let is_complete = content.is_empty() || content.ends_with(['\n', '\r']);
    let (text, newline) = if is_complete { (content, "") } else { (text, "\n") };
    // A comment after a block ends it. At the end of the file, the scanner counts the last line break twice.
    format!("{text}{newline}#")
}

/// Replaces the surrogate pairs in a JSON value, such as `\ud83d\ude80`, by their characters. The text keeps its length:
/// spaces are added after the closing quote.
fn join_surrogates(text: &str) -> Cow<'_, str> {
    if !text.contains("\\ud") && !text.contains("\\uD") {
        return Cow::Borrowed(text);
    }
    let (mut joined, mut rest, mut removed) = (String::with_capacity(text.len()), text, 0);
    while let Some(at) = rest.find(['"', '\\']) {
        joined.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(character) = surrogate_pair(rest) {
            joined.push(character);
            removed += PAIR_LEN - 1;
            rest = &rest[PAIR_LEN..];
            continue;
        }
        // In JSON, an escape begins with a backslash and an ASCII character.
        let is_quote = rest.starts_with('"');
        let (token, behind) = rest.split_at(if is_quote { 1 } else { 2 });
        joined.push_str(token);
        rest = behind;
        if is_quote {
            // Nothing was removed since the last quote if this one opens a text.
            joined.push_str(&" ".repeat(std::mem::take(&mut removed)));
        }
    }
    joined.push_str(rest);
    Cow::Owned(joined)
}

/// The length of `\ud83d\ude80`.
const PAIR_LEN: usize = 12;

/// Returns the character of two escapes at the beginning of a text.
fn surrogate_pair(text: &str) -> Option<char> {
    let unit = |escape: &str| u16::from_str_radix(escape.strip_prefix("\\u")?, 16).ok();
    let pair = [unit(text.get(..6)?)?, unit(text.get(6..PAIR_LEN)?)?];
    let mut decoded = char::decode_utf16(pair);
    match (decoded.next(), decoded.next()) {
        (Some(Ok(character)), None) => Some(character),
        _ => None,
    }
}

/// An input that allows a tab wherever YAML allows white space within a line.
pub(super) struct TabInput<'a>(StrInput<'a>);

impl<'a> TabInput<'a> {
    pub(super) fn new(text: &'a str) -> TabInput<'a> {
        TabInput(StrInput::new(text))
    }
}

impl Input for TabInput<'_> {
    fn lookahead(&mut self, count: usize) {
        self.0.lookahead(count);
    }

    fn buflen(&self) -> usize {
        self.0.buflen()
    }

    fn bufmaxlen(&self) -> usize {
        self.0.bufmaxlen()
    }

    fn raw_read_ch(&mut self) -> char {
        self.0.raw_read_ch()
    }

    fn raw_read_non_breakz_ch(&mut self) -> Option<char> {
        self.0.raw_read_non_breakz_ch()
    }

    fn skip(&mut self) {
        self.0.skip();
    }

    fn skip_n(&mut self, count: usize) {
        self.0.skip_n(count);
    }

    fn peek(&self) -> char {
        self.0.peek()
    }

    fn peek_nth(&self, n: usize) -> char {
        self.0.peek_nth(n)
    }

    fn skip_ws_to_eol(&mut self, tabs: SkipTabs) -> (usize, Result<SkipTabs, &'static str>) {
        let (skipped, result) = self.0.skip_ws_to_eol(tabs);
        let found = |found: SkipTabs| {
            SkipTabs::Result(found.found_tabs(), found.has_valid_yaml_ws() || found.found_tabs())
        };
        (skipped, result.map(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_the_text_without_adding_a_line_to_its_last_block() {
        for (text, expected) in [
            ("", "#"),
            ("a: 1", "a: 1\n#"),
            ("a: 1\n", "a: 1\n#"),
            ("a: |\n  x\n  ", "a: |\n  x\n#"),
            ("a: 1\r\n", "a: 1\r\n#"),
            ("a: x ", "a: x \n#"),
        ] {
            assert_eq!(with_end(text), expected, "{text:?}");
        }
    }

    #[test]
    fn joins_surrogates_and_keeps_the_length() {
        let json = r#"{"a\ud83d\ude80": "\\ud83d \uD83D\uDE80\u00e9", "b": 1}"#;
        let text = join_surrogates(json);
        assert_eq!(text.chars().count(), json.chars().count());
        let column = |text: &str| text.find("\"b\"").map(|at| text[..at].chars().count());
        assert_eq!(column(&text), column(json));
        assert!(text.contains(r#""a🚀" "#) && text.contains(r#""\\ud83d 🚀\u00e9" "#), "{text}");
    }

    #[test]
    fn splits_json_values_that_follow_each_other() {
        let read = |text: &str| {
            let parts = parts(text).into_iter();
            parts.map(|part| (part.lines_before, part.text)).collect::<Vec<_>>()
        };
        assert_eq!(
            read("{} {}\n\n [1]\n"),
            [(0, "{}".to_owned()), (0, "   {}".to_owned()), (2, " [1]".to_owned())]
        );
        assert_eq!(read("{a: 1}"), [(0, "{a: 1}\n#".to_owned())]);
        assert_eq!(read("{} x"), [(0, "{} x\n#".to_owned())]);
    }
}

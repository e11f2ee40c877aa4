//! Accepts texts that are not YAML 1.2, but that the parser of Compose reads:
//!
//! - Lines inside brackets or quotes that are not indented further than their key.
//! - A comment directly after a quote or a bracket.
//! - A `-` as an item inside brackets, and `\'` inside double quotes.
//!
//! The scanner finds these places, and they are changed one by one until it accepts the text.

use std::{collections::BTreeSet, ops::Range};

use saphyr_parser::{Event, Parser, ScanError};

use super::{Span, input::TabInput, lines};

/// The indentation that a line gets, which is more than that of any key.
const PADDING: usize = 128;
/// Limit of the bytes that all attempts scan together.
const MAX_SCANNED: usize = 8 << 20;
/// Replacements for a dash, and for the backslash before a single quote. Unicode reserves them for such internal uses.
const DASH: &str = "\u{fdd0}";
const BACKSLASH: &str = "\u{fdd1}";

/// A text that the scanner accepts, if possible.
#[derive(Clone)]
pub(super) struct Tolerated {
    pub(super) text: String,
    /// The numbers of the lines that were indented.
    padded: BTreeSet<usize>,
    has_replacements: bool,
}

impl Tolerated {
    pub(super) fn unchanged(text: String) -> Tolerated {
        Tolerated { text, padded: BTreeSet::new(), has_replacements: false }
    }

    pub(super) fn repaired(text: String) -> Tolerated {
        let mut current = Tolerated::unchanged(text);
        let mut previous: Option<(Tolerated, Range<usize>)> = None;
        let mut scanned = 0;
        while let Some(error) = Parser::new(TabInput::new(&current.text)).find_map(Result::err) {
            scanned += current.text.len();
            match current.repair(&error).filter(|(next, _)| scanned + next.text.len() < MAX_SCANNED) {
                Some((next, changed)) => previous = Some((std::mem::replace(&mut current, next), changed)),
                // An error next to the last change means that a bracket or a quote was never closed there.
                None => {
                    let cause = previous.filter(|(_, changed)| error.marker().line() <= changed.end);
                    return cause.map_or(current, |(before, _)| before);
                }
            }
        }
        current
    }

    /// Converts a position in the changed text to one in the original.
    pub(super) fn original(&self, span: Span) -> Span {
        let padding = if self.padded.contains(&span.line) { PADDING } else { 0 };
        Span { column: span.column.saturating_sub(padding), ..span }
    }

    /// Converts a scalar of the changed text to that of the original.
    pub(super) fn restore<'a>(&self, event: Event<'a>) -> Event<'a> {
        match event {
            Event::Scalar(text, style, anchor, tag) if self.has_replacements => {
                Event::Scalar(text.replace(DASH, "-").replace(BACKSLASH, "").into(), style, anchor, tag)
            }
            other => other,
        }
    }

    /// Returns the text without the cause of an error, and the numbers of the lines that were indented for it.
    fn repair(&self, error: &ScanError) -> Option<(Tolerated, Range<usize>)> {
        let (number, column) = (error.marker().line(), error.marker().col());
        let line = lines(&self.text).nth(number.checked_sub(1)?)?;
        let (offset, first) = line.char_indices().nth(column)?;
        let (before, rest) = self.text.split_at(line.as_ptr().addr() - self.text.as_ptr().addr() + offset);
        let quoted = || Some(&rest[..quoted_length(rest)?]);
        let rest = match error.info() {
            "invalid indentation" | "invalid indentation in flow construct" => {
                return self.pad(number..number + 1);
            }
            "invalid indentation in quoted scalar" => {
                return self.pad(number + 1..number + lines(quoted()?).count());
            }
            info if info.starts_with("comments must be separated") && first == '#' => format!(" {rest}"),
            info if info.starts_with("plain scalar cannot start with '-'") => rest.replacen('-', DASH, 1),
            info if info.ends_with("unknown escape character") && quoted()?.contains("\\'") => {
                let parts = quoted()?.split("\\\\").map(|part| part.replace("\\'", &format!("{BACKSLASH}'")));
                parts.collect::<Vec<_>>().join("\\\\") + &rest[quoted()?.len()..]
            }
            _ => return None,
        };
        let text = format!("{before}{rest}");
        (text != self.text)
            .then(|| (Tolerated { text, padded: self.padded.clone(), has_replacements: true }, 0..0))
    }

    fn pad(&self, numbers: Range<usize>) -> Option<(Tolerated, Range<usize>)> {
        let mut padded = self.padded.clone();
        let pad = |(number, line): (usize, &str)| match numbers.contains(&number) && padded.insert(number) {
            true => " ".repeat(PADDING) + line,
            false => line.to_owned(),
        };
        let text = (1..).zip(lines(&self.text)).map(pad).collect::<Vec<_>>().join("\n");
        (padded.len() > self.padded.len()).then_some((Tolerated { text, padded, ..*self }, numbers))
    }
}

/// Returns the bytes before the closing quote of a text that begins with a quote. `None` if it is never closed.
fn quoted_length(text: &str) -> Option<usize> {
    let mut characters = text.char_indices().peekable();
    let (_, quote) = characters.next()?;
    loop {
        match characters.next()? {
            (_, '\\') if quote == '"' => _ = characters.next(),
            (_, '\'') if quote == '\'' && characters.next_if(|(_, next)| *next == '\'').is_some() => {}
            (length, found) if found == quote => return Some(length),
            _ => {}
        }
    }
}

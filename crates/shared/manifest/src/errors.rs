//! Errors in manifests, and their formatting.
//!
//! An error consists of a message, the line with a caret below it, and a fix. [`Errors`] owns copies of the lines, so
//! that it does not borrow the text of the manifest.

use std::fmt;

use unicode_width::UnicodeWidthChar as _;

use crate::characters::is_stray;

/// All errors in the parsed manifests, in the order of the text. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Errors {
    problems: Vec<Problem>,
    /// The number of further errors beyond [`Errors::SHOWN`].
    left_out: usize,
}

/// An error in a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub message: String,
    /// `None` if the error concerns the whole file, such as a missing document.
    pub at: Option<Place>,
    /// A related position with its label.
    pub related: Option<(Place, String)>,
    /// A suggestion for fixing the error.
    pub help: Option<String>,
    pub source_name: String,
}

/// A range of characters in one line of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub source_name: String,
    /// The line number, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The length in characters, at least 1.
    pub length: usize,
    /// The whole line. `None` in a secret, whose values messages do not show.
    pub text: Option<String>,
}

/// The text before and after each part of a formatted error: nothing, or escape sequences for colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    pub error: &'static str,
    pub warning: &'static str,
    pub strong: &'static str,
    pub frame: &'static str,
    pub help: &'static str,
    pub reset: &'static str,
}

impl Style {
    pub const PLAIN: Style = Style { error: "", warning: "", strong: "", frame: "", help: "", reset: "" };
    pub const COLOURS: Style = Style {
        error: "\x1b[1;31m",
        warning: "\x1b[1;33m",
        strong: "\x1b[1m",
        frame: "\x1b[1;34m",
        help: "\x1b[1;36m",
        reset: "\x1b[0m",
    };
}

impl Errors {
    /// Limit of the errors that are shown. Further ones are only counted.
    pub const SHOWN: usize = 50;

    /// `problems` must not be empty. `left_out` is the number of further errors that it does not contain.
    pub fn new(mut problems: Vec<Problem>, left_out: usize) -> Errors {
        assert!(!problems.is_empty(), "an error without a problem");
        let left_out = left_out + problems.len().saturating_sub(Errors::SHOWN);
        problems.truncate(Errors::SHOWN);
        Errors { problems, left_out }
    }

    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Formats all errors, with a final newline.
    pub fn render(&self, style: &Style) -> String {
        let shown: Vec<String> =
            self.problems.iter().map(|problem| problem.render("error", style.error, style)).collect();
        let mut text = shown.join("\n");
        if self.left_out > 0 {
            text.push_str(&format!(
                "\n{}error{}: {} more not shown\n",
                style.error, style.reset, self.left_out
            ));
        }
        text
    }
}

impl fmt::Display for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(&Style::PLAIN))
    }
}

/// Formats warnings, with a final newline. Empty if there are none.
pub fn render_warnings(warnings: &[Problem], style: &Style) -> String {
    let shown: Vec<String> =
        warnings.iter().map(|problem| problem.render("warning", style.warning, style)).collect();
    shown.join("\n")
}

impl Problem {
    /// `label` says how serious the problem is, and `colour` is that of the label and the marks.
    fn render(&self, label: &str, colour: &str, style: &Style) -> String {
        let Style { strong, frame, help, reset, .. } = style;
        let mut out = format!("{colour}{label}{reset}: {strong}{}{reset}\n", printable(&self.message));
        let widest = [self.at.as_ref(), self.related.as_ref().map(|(place, _)| place)];
        let gutter =
            widest.into_iter().flatten().map(|place| place.line.to_string().len()).max().unwrap_or(1);
        match &self.at {
            Some(place) => place.render(&mut out, gutter, ("^", colour), "", style),
            None => out.push_str(&format!(" {frame}-->{reset} {}\n", self.source_name)),
        }
        if let Some((place, label)) = &self.related {
            place.render(&mut out, gutter, ("-", frame), label, style);
        }
        if let Some(text) = self.help.as_deref().map(printable) {
            out.push_str(&format!("{:gutter$} {frame}={reset} {help}help{reset}: {text}\n", ""));
        }
        out
    }
}

impl Place {
    /// Limit of the terminal columns that are shown of a line, so that it does not wrap and separate the caret from its
    /// target.
    const WIDTH: usize = 110;
    /// How much of the line before the marks is shown if they would otherwise be beyond the limit.
    const BEFORE: usize = 20;

    fn render(&self, out: &mut String, gutter: usize, mark: (&str, &str), label: &str, style: &Style) {
        let Style { frame, reset, .. } = style;
        let (mark, colour) = mark;
        let Place { source_name, line, column, .. } = self;
        out.push_str(&format!("{:gutter$}{frame}-->{reset} {source_name}:{line}:{column}\n", ""));
        let Some((text, column_shown, length)) = self.text.as_ref().map(|text| self.window(text)) else {
            return;
        };
        let marks = format!("{}{label}", mark.repeat(length) + if label.is_empty() { "" } else { " " });
        out.push_str(&format!("{:gutter$} {frame}|{reset}\n", ""));
        out.push_str(&format!("{frame}{line:>gutter$} |{reset} {text}\n"));
        out.push_str(&format!("{:gutter$} {frame}|{reset} {:column_shown$}{colour}{marks}{reset}\n", "", ""));
    }

    /// Returns the shown part of the line, and the column and length of the marks below it on a terminal, where some
    /// characters take two columns.
    fn window(&self, text: &str) -> (String, usize, usize) {
        let line: Vec<char> = text.chars().map(shown).collect();
        let start = self.column.saturating_sub(1).min(line.len());
        let marked = &line[start..(start + self.length).min(line.len())];
        let is_shown = width(&line[..start]) + width(marked).min(40) <= Place::WIDTH;
        let skipped = if is_shown { 0 } else { start.saturating_sub(Place::BEFORE) };
        let rest = &line[skipped..];
        let fitting = fitting(rest, Place::WIDTH);
        let before = if skipped > 0 { "…" } else { "" };
        let after = if fitting < rest.len() { "…" } else { "" };
        let text: String = rest[..fitting].iter().collect();
        let indent = width(&line[skipped..start]);
        // The mark of an error at the end of a line is behind its last character.
        let length = width(marked).clamp(1, (Place::WIDTH + 1).saturating_sub(indent).max(1));
        (format!("{before}{text}{after}"), indent + before.chars().count(), length)
    }
}

/// Returns the number of terminal columns that characters take.
fn width(characters: &[char]) -> usize {
    characters.iter().map(|c| c.width().unwrap_or(0)).sum()
}

/// Returns how many of the characters fit into this many terminal columns.
fn fitting(characters: &[char], columns: usize) -> usize {
    let mut left = columns;
    let fits = |c: &&char| {
        let fitting = left.checked_sub(c.width().unwrap_or(0));
        left = fitting.unwrap_or(0);
        fitting.is_some()
    };
    characters.iter().take_while(fits).count()
}

/// Makes the names and values in a message safe for a terminal.
fn printable(text: &str) -> String {
    text.chars().map(shown).collect()
}

/// Replaces tabs, control characters and invisible ones, which would misplace the caret or move the cursor.
fn shown(c: char) -> char {
    match c {
        '\t' => '→',
        c if c.is_control() || is_stray(c) => '·',
        c => c,
    }
}

//! The YAML parser: converts a text to trees of nodes with their positions.
//!
//! It supports the parts of YAML 1.2 (core schema) that manifests need: no tags, no merge keys, only scalar keys.
//! Anchors and aliases are supported. Valid YAML that is most likely a mistake is an error: duplicate keys, and
//! unquoted values over several lines. [`Dialect::Extended`] has what Compose files need beyond that.
//!
//! Invariants: the depth is limited to [`MAX_DEPTH`], so that recursion over a tree is safe. A manifest has at most
//! [`MAX_NODES`] nodes after the expansion of aliases, and all aliases of a text add at most [`crate::MAX_BYTES`] of text.
//! Start reading at [`parse`].

mod builder;
pub(crate) mod hidden;
mod input;
mod node;
pub(crate) mod pasted;
mod scalar;
mod syntax;
mod tolerance;

use saphyr_parser::Parser;

pub(crate) use node::{Node, Span, Value};
pub(crate) use scalar::{Kind, Scalar};

use crate::reader::Fault;
use builder::Builder;
use input::TabInput;
use tolerance::Tolerated;

/// Limit of nested lists and maps, which no real manifest reaches.
const MAX_DEPTH: usize = 32;
pub(crate) const MAX_NODES: usize = 10_000;
/// Limit of the nodes that all aliases of a text add. A text can have many documents.
const MAX_ALIASED_NODES: usize = 10 * MAX_NODES;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    Manifest,
    /// Also merge keys, tags, unquoted values over several lines, larger documents, and the texts of [`tolerance`].
    Extended,
}

/// Splits a text into lines like YAML, where a single carriage return also ends a line.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
}

/// Parses a text and returns its non-empty documents and all errors. Parsing ends at a syntax error; the documents
/// before it are still returned.
pub(crate) fn parse(text: &str, dialect: Dialect) -> (Vec<Node>, Vec<Fault>) {
    let mut builder = Builder::new(dialect);
    for part in input::parts(text) {
        let input = match dialect {
            Dialect::Manifest => Tolerated::unchanged(part.text),
            Dialect::Extended => Tolerated::repaired(part.text),
        };
        for result in Parser::new(TabInput::new(&input.text)) {
            let outcome = match result {
                Ok((event, span)) => {
                    builder.event(input.restore(event), input.original(from_parser(&span, part.lines_before)))
                }
                Err(error) => {
                    let line = error.marker().line() + part.lines_before;
                    let at = input.original(Span { line, column: error.marker().col(), length: 1 });
                    Err(syntax::explain(&error, text, at))
                }
            };
            if let Err(fault) = outcome {
                // A value that seemed to go on in the next line was probably followed by the cause of this fault.
                builder.faults.pop_if(|earlier| {
                    earlier.at.length == MANY_LINES && earlier.at.line + 1 >= fault.at.line
                });
                builder.faults.push(fault);
                return (builder.documents, builder.faults);
            }
        }
    }
    (builder.documents, builder.faults)
}

fn plain_fault(at: Span, message: &str, help: Option<&str>) -> Fault {
    Fault { message: message.to_owned(), at, related: None, help: help.map(str::to_owned) }
}

pub(super) fn anchor_of_other_document(at: Span) -> Fault {
    let help =
        "an anchor ends with its document, at `---`; repeat the value here, or mark it in this document too";
    plain_fault(at, "the anchor of this alias belongs to another document", Some(help))
}

/// The length of a span over several lines. Error messages mark it up to the end of the first line.
pub(crate) const MANY_LINES: usize = usize::MAX;

fn from_parser(span: &saphyr_parser::Span, lines_before: usize) -> Span {
    let (start, end) = (span.start, span.end);
    let length = if start.line() == end.line() { end.col().saturating_sub(start.col()) } else { MANY_LINES };
    Span { line: start.line() + lines_before, column: start.col(), length }
}

//! The YAML parser: converts a text to trees of nodes with their positions.
//!
//! It supports the parts of YAML 1.2 (core schema) that manifests need: no tags, no merge keys, only scalar keys.
//! Anchors and aliases are supported. Valid YAML that is most likely a mistake is an error: duplicate keys, and
//! unquoted values over several lines.
//!
//! Invariants: the depth is limited to [`MAX_DEPTH`], so that recursion over a tree is safe. A tree has at most
//! [`MAX_NODES`] nodes after the expansion of aliases, and all aliases of a text add at most [`MAX_BYTES`] of text.
//! Start reading at [`Builder::event`].

pub(crate) mod hidden;
mod input;
mod node;
pub(crate) mod pasted;
mod scalar;
mod syntax;

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle};

pub(crate) use node::{Node, Span, Value};
pub(crate) use scalar::{Kind, Scalar};

use crate::characters;
use crate::document::MAX_BYTES;
use crate::path::short;
use crate::reader::Fault;
use input::TabInput;
use node::Size;

/// Limit of nested lists and maps, which no real manifest reaches.
const MAX_DEPTH: usize = 32;
pub(crate) const MAX_NODES: usize = 10_000;
/// Limit of the nodes that all aliases of a text add. A text can have many documents.
const MAX_ALIASED_NODES: usize = 10 * MAX_NODES;

/// Splits a text into lines like YAML, where a single carriage return also ends a line.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
}

/// Parses a text and returns its non-empty documents and all errors. Parsing ends at a syntax error; the documents
/// before it are still returned.
pub(crate) fn parse(text: &str) -> (Vec<Node>, Vec<Fault>) {
    let mut builder = Builder::default();
    for part in input::parts(text) {
        for result in Parser::new(TabInput::new(&part.text)) {
            let outcome = match result {
                Ok((event, span)) => builder.event(event, from_parser(&span, part.lines_before)),
                Err(error) => {
                    let line = error.marker().line() + part.lines_before;
                    Err(syntax::explain(&error, text, Span { line, column: error.marker().col(), length: 1 }))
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

#[derive(Default)]
struct Builder {
    documents: Vec<Node>,
    faults: Vec<Fault>,
    /// The unfinished lists and maps, outermost first.
    open: Vec<Open>,
    anchors: HashMap<usize, Node>,
    /// The number of nodes in the current document.
    nodes: usize,
    /// The size that expanded aliases have added to all documents.
    aliased: Size,
}

/// An unfinished list or map.
struct Open {
    span: Span,
    anchor: usize,
    parts: Parts,
}

enum Parts {
    List(Vec<Node>),
    Map {
        entries: Vec<(String, Node)>,
        /// The key whose value comes next.
        key: Option<(String, Span)>,
    },
}

impl Builder {
    /// Processes the next event. Returns a fault if parsing has to end.
    fn event(&mut self, event: Event<'_>, span: Span) -> Result<(), Fault> {
        if let Event::Scalar(_, _, _, Some(_))
        | Event::SequenceStart(_, Some(_))
        | Event::MappingStart(_, Some(_)) = event
        {
            let help = "write the value without it; quotes make a text of anything: \"5\"";
            self.fault(span, "YAML tags (`!...`) have no meaning in a manifest".to_owned(), Some(help));
        }
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => Ok(()),
            Event::DocumentStart(_) => {
                self.anchors.clear();
                self.nodes = 0;
                Ok(())
            }
            Event::Scalar(text, style, anchor, _) => self.scalar(text.into_owned(), style, anchor, span),
            Event::Alias(anchor) => self.alias(anchor, span),
            Event::SequenceStart(anchor, _) => self.open(span, anchor, Parts::List(Vec::new())),
            Event::MappingStart(anchor, _) => {
                self.open(span, anchor, Parts::Map { entries: Vec::new(), key: None })
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(),
        }
    }

    fn scalar(&mut self, text: String, style: ScalarStyle, anchor: usize, span: Span) -> Result<(), Fault> {
        let plain = style == ScalarStyle::Plain;
        let is_key = matches!(self.open.last(), Some(Open { parts: Parts::Map { key: None, .. }, .. }));
        if is_key && plain && text.starts_with("//") {
            let help = "a comment begins with `#`; remove it from a JSON file, which cannot have any";
            return Err(plain_fault(span, "`//` does not begin a comment here", Some(help)));
        }
        if let Some(hidden) = text.chars().next().filter(|c| plain && characters::is_hidden(*c))
            && self.begins_an_entry(span)
        {
            return Err(syntax::indented_with(hidden, Span { length: 1, ..span }));
        }
        if let Some(Open { parts: Parts::Map { key: key @ None, .. }, .. }) = self.open.last_mut() {
            *key = Some((text, span));
            return Ok(());
        }
        if span.length == MANY_LINES && plain {
            let help = "quote it to join the lines, or write `|` and the lines below; is the next line indented too far?";
            self.fault(span, "this value runs on over more than one line".to_owned(), Some(help));
        }
        self.node(Node { value: Value::Scalar(Scalar::new(text, plain)), span, key: None }, anchor)
    }

    /// Whether a scalar is the key of an entry on a line of its own.
    fn begins_an_entry(&self, span: Span) -> bool {
        matches!(self.open.last(), Some(Open { parts: Parts::Map { key: None, .. }, span: map, .. }) if map.column == span.column)
    }

    fn alias(&mut self, anchor: usize, span: Span) -> Result<(), Fault> {
        let Some(node) = self.anchors.get(&anchor) else {
            let is_inside = self.open.iter().any(|open| open.anchor == anchor);
            return Err(if is_inside {
                plain_fault(span, "this alias lies inside what its own anchor marks", None)
            } else {
                anchor_of_other_document(span)
            });
        };
        let size = node.size();
        if self.open.len() + size.depth > MAX_DEPTH {
            return Err(too_deep(span));
        }
        if let Some(Open { parts: Parts::Map { key: None, .. }, .. }) = self.open.last() {
            return Err(plain_fault(span, "an alias cannot be a key", Some("write the key itself")));
        }
        self.nodes += size.values;
        self.aliased.values += size.values;
        self.aliased.text += size.text;
        if self.aliased.text > MAX_BYTES || self.aliased.values > MAX_ALIASED_NODES {
            let message = format!(
                "the aliases up to here add more than {MAX_BYTES} bytes or {MAX_ALIASED_NODES} values to this file"
            );
            let help =
                "each alias is a copy: put a long text into a config, and use it with `{ config: NAME }`";
            return Err(plain_fault(span, &message, Some(help)));
        }
        // The node gets the key before the alias. Nodes inside it keep the positions at the anchor.
        let node = Node { key: None, ..node.clone() };
        self.node(node, 0)
    }

    fn open(&mut self, span: Span, anchor: usize, parts: Parts) -> Result<(), Fault> {
        if let Some(Open { parts: Parts::Map { key: None, .. }, .. }) = self.open.last() {
            let help = "a key is a word; a text that begins with `{` or `[` has to be quoted";
            let is_template = self
                .open
                .last()
                .is_some_and(|outer| (outer.span.line, outer.span.column + 1) == (span.line, span.column));
            return Err(match is_template {
                true => plain_fault(span, syntax::TEMPLATE, Some(syntax::TEMPLATE_FIX)),
                false => plain_fault(span, "a list or map cannot be a key", Some(help)),
            });
        }
        if self.open.len() + 1 >= MAX_DEPTH {
            return Err(too_deep(span));
        }
        self.open.push(Open { span, anchor, parts });
        Ok(())
    }

    fn close(&mut self) -> Result<(), Fault> {
        let Some(Open { span, anchor, parts }) = self.open.pop() else {
            return Ok(());
        };
        let value = match parts {
            Parts::List(items) => Value::List(items),
            Parts::Map { entries, .. } => Value::Map(entries),
        };
        self.node(Node { value, span, key: None }, anchor)
    }

    /// Adds a complete node to the innermost unfinished list or map, or to the documents.
    fn node(&mut self, mut node: Node, anchor: usize) -> Result<(), Fault> {
        self.nodes += 1;
        if self.nodes > MAX_NODES {
            let message = format!("this document has more than {MAX_NODES} values");
            return Err(plain_fault(node.place(), &message, Some("aliases count as often as they are used")));
        }
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut().map(|open| &mut open.parts) {
            Some(Parts::List(items)) => items.push(node),
            Some(Parts::Map { entries, key }) => {
                let Some((key, span)) = key.take() else { return Ok(()) };
                node.key = Some(span);
                match entries.iter().find(|(known, _)| *known == key) {
                    _ if key == "<<" => self.faults.push(merge_key(span)),
                    Some((_, first)) => {
                        let fault = duplicate_key(&key, span, first.key_place());
                        if key == "apiVersion" {
                            // Another manifest begins here, so all its fields would be duplicates.
                            return Err(fault);
                        }
                        self.faults.push(fault);
                    }
                    None => entries.push((key, node)),
                }
            }
            None => {
                if !node.is_null() {
                    self.documents.push(node);
                }
            }
        }
        Ok(())
    }

    fn fault(&mut self, at: Span, message: String, help: Option<&str>) {
        self.faults.push(plain_fault(at, &message, help));
    }
}

fn plain_fault(at: Span, message: &str, help: Option<&str>) -> Fault {
    Fault { message: message.to_owned(), at, related: None, help: help.map(str::to_owned) }
}

fn too_deep(at: Span) -> Fault {
    plain_fault(at, &format!("this is nested more than {MAX_DEPTH} levels deep"), None)
}

pub(super) fn anchor_of_other_document(at: Span) -> Fault {
    let help =
        "an anchor ends with its document, at `---`; repeat the value here, or mark it in this document too";
    plain_fault(at, "the anchor of this alias belongs to another document", Some(help))
}

fn merge_key(at: Span) -> Fault {
    let help = "write the entries out; an alias (`env: *common`) takes over a whole value";
    plain_fault(at, "merge keys (`<<`) are not part of YAML 1.2", Some(help))
}

fn duplicate_key(key: &str, at: Span, first: Span) -> Fault {
    Fault {
        message: format!("`{}` is given twice", short(key)),
        at,
        related: Some((first, "first given here".to_owned())),
        help: Some(if key == "apiVersion" {
            "put `---` on a line before it if another manifest begins here".to_owned()
        } else {
            "keep one of the two".to_owned()
        }),
    }
}

/// The length of a span over several lines. Error messages mark it up to the end of the first line.
pub(crate) const MANY_LINES: usize = usize::MAX;

fn from_parser(span: &saphyr_parser::Span, lines_before: usize) -> Span {
    let (start, end) = (span.start, span.end);
    let length = if start.line() == end.line() { end.col().saturating_sub(start.col()) } else { MANY_LINES };
    Span { line: start.line() + lines_before, column: start.col(), length }
}

//! The nodes of a document, with their positions.

use super::{Kind, MANY_LINES, Scalar};
use crate::path::{Path, Step};

/// A range of characters in one line. Lines count from 1, columns from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) line: usize,
    pub(crate) column: usize,
    pub(crate) length: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) value: Value,
    /// The position of the value: a whole scalar, or the first character of a list or map.
    pub(super) span: Span,
    /// The position of the key that belongs to the value.
    pub(super) key: Option<Span>,
    pub(crate) tag: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Scalar(Scalar),
    List(Vec<Node>),
    /// Entries in the order of the text, with unique keys.
    Map(Vec<(String, Node)>),
}

/// The size of a node with everything inside it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) values: usize,
    /// The bytes of all keys and scalars.
    pub(super) text: usize,
    pub(super) depth: usize,
}

impl Node {
    /// Returns the position for error messages: that of a scalar itself, or that of the key for lists and maps.
    pub(crate) fn place(&self) -> Span {
        match &self.value {
            Value::Scalar(_) if self.span.length > 0 => self.span,
            Value::Scalar(_) | Value::List(_) => self.key.unwrap_or(self.span),
            Value::Map(entries) => {
                let first_key = entries.first().and_then(|(_, node)| node.key);
                self.key.or(first_key).unwrap_or(self.span)
            }
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(&self.value, Value::Scalar(scalar) if scalar.kind() == Kind::Null)
    }

    /// Whether it is neither a list nor a map.
    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.value, Value::Scalar(_))
    }

    pub(crate) fn has_many_lines(&self) -> bool {
        self.span.length == MANY_LINES
    }

    /// Returns the position of the key, or that of the value if it has no key.
    pub(crate) fn key_place(&self) -> Span {
        self.key.unwrap_or_else(|| self.place())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|(k, _)| k == key).map(|(_, node)| node),
            Value::Scalar(_) | Value::List(_) => None,
        }
    }

    /// Returns the node at a path of keys.
    pub(crate) fn at(&self, keys: &[&str]) -> Option<&Node> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Returns the node at the path, or its closest parent that exists.
    pub(crate) fn nearest(&self, path: &Path) -> &Node {
        let mut node = self;
        for step in path.steps() {
            let next = match (step, &node.value) {
                (Step::Key(key), Value::Map(_)) => node.get(key),
                (Step::Index(index), Value::List(items)) => items.get(*index),
                (Step::Key(_) | Step::Index(_), _) => None,
            };
            match next {
                Some(next) => node = next,
                None => break,
            }
        }
        node
    }

    pub(super) fn size(&self) -> Size {
        let add = |sum: Size, key: usize, node: &Node| {
            let Size { values, text, depth } = node.size();
            Size { values: sum.values + values, text: sum.text + key + text, depth: sum.depth.max(depth) }
        };
        let inside = match &self.value {
            Value::Scalar(scalar) => Size { text: scalar.text.len(), ..Size::default() },
            Value::List(items) => items.iter().fold(Size::default(), |sum, node| add(sum, 0, node)),
            Value::Map(entries) => {
                entries.iter().fold(Size::default(), |sum, (key, node)| add(sum, key.len(), node))
            }
        };
        Size { values: inside.values + 1, depth: inside.depth + 1, ..inside }
    }
}

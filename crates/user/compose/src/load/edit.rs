//! Changes of a tree. New nodes get the position of the node that they are made from.

use std::collections::{BTreeMap, btree_map::Entry};

use manifest::extended_yaml::Position;

use crate::tree::{Merge, Node, Scalar, Value};

/// The amount that each node counts against the limit of a project, in addition to its text.
const NODE_BYTES: usize = 64;

impl Scalar {
    pub(super) fn size(&self) -> usize {
        let variables = self.variables.iter().map(|variable| variable.name.len() + variable.value.len());
        NODE_BYTES + self.text.len() + variables.sum::<usize>()
    }
}

impl Node {
    pub(super) fn new(value: Value, at: Position) -> Node {
        Node { value, key_at: at.clone(), at, merge: Merge::Combine, is_integer: false }
    }

    /// Returns another value at the same position.
    pub(super) fn with(&self, value: Value) -> Node {
        Node::new(value, self.at.clone())
    }

    /// Returns a text without variables at the same position.
    pub(super) fn literal(&self, text: impl Into<String>) -> Node {
        self.with(Value::Scalar(Scalar { text: text.into(), variables: Vec::new() }))
    }

    /// Returns a part of a short form, with the variables whose values occur in it.
    pub(super) fn part(&self, text: impl Into<String>) -> Node {
        let text = text.into();
        let variables = self.variables().iter().filter(|it| !it.value.is_empty() && text.contains(&it.value));
        self.with(Value::Scalar(Scalar { variables: variables.cloned().collect(), text }))
    }

    /// Returns a map at the same position. The keys must be unique.
    pub(super) fn map<'a>(&self, entries: impl IntoIterator<Item = (&'a str, Node)>) -> Node {
        self.with(Value::Map(entries.into_iter().map(|(key, node)| (key.to_owned(), node)).collect()))
    }

    pub(super) fn set_text(&mut self, text: String) {
        self.value = self.part(text).value;
    }

    pub(super) fn items_mut(&mut self) -> &mut [Node] {
        match &mut self.value {
            Value::List(items) => items,
            Value::Null | Value::Scalar(_) | Value::Map(_) => &mut [],
        }
    }

    pub(super) fn entries_mut(&mut self) -> &mut [(String, Node)] {
        match &mut self.value {
            Value::Map(entries) => entries,
            Value::Null | Value::Scalar(_) | Value::List(_) => &mut [],
        }
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        self.entries_mut().iter_mut().find(|(known, _)| known == key).map(|(_, node)| node)
    }

    /// Returns the entries of the map with this key, and none if there is no such map.
    pub(super) fn section_mut(&mut self, key: &str) -> &mut [(String, Node)] {
        self.get_mut(key).map_or(&mut [], Node::entries_mut)
    }

    pub(super) fn text_at(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Node> {
        let Value::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|(known, _)| known == key)?;
        Some(entries.remove(index).1)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&str, &Node) -> bool) {
        if let Value::Map(entries) = &mut self.value {
            entries.retain(|(key, node)| keep(key, node));
        }
    }

    /// Adds or replaces an entry of a map.
    pub(super) fn set(&mut self, key: &str, node: Node) {
        if let Some(old) = self.get_mut(key) {
            *old = node;
        } else if let Value::Map(entries) = &mut self.value {
            entries.push((key.to_owned(), node));
        }
    }

    /// Adds an entry to a map unless it has a value.
    pub(super) fn set_default(&mut self, key: &str, text: &str) {
        if self.get(key).is_none_or(Node::is_null) {
            self.set(key, self.literal(text));
        }
    }

    /// Returns the amount that the node and everything in it count against the limit of a project.
    pub(super) fn size(&self) -> usize {
        match &self.value {
            Value::Null => NODE_BYTES,
            Value::Scalar(scalar) => scalar.size(),
            Value::List(items) => NODE_BYTES + items.iter().map(Node::size).sum::<usize>(),
            Value::Map(entries) => {
                NODE_BYTES + entries.iter().map(|(key, node)| key.len() + node.size()).sum::<usize>()
            }
        }
    }
}

/// Returns the items without duplicates: an item takes the place of an earlier one with its key. Items without a key
/// stay.
pub(super) fn unique<T>(items: impl IntoIterator<Item = T>, key: impl Fn(&T) -> Option<String>) -> Vec<T> {
    let (mut kept, mut indexes) = (Vec::new(), BTreeMap::new());
    for item in items {
        match key(&item).map(|key| indexes.entry(key)) {
            Some(Entry::Occupied(index)) => kept[*index.get()] = item,
            Some(Entry::Vacant(index)) => {
                index.insert(kept.len());
                kept.push(item);
            }
            None => kept.push(item),
        }
    }
    kept
}

/// Returns a map, in which a later entry replaces an earlier one.
pub(super) fn unique_map(entries: impl IntoIterator<Item = (String, Node)>) -> Value {
    Value::Map(unique(entries, |(key, _)| Some(key.clone())))
}

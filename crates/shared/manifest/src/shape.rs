//! Shapes: the types of values in a manifest.
//!
//! A [`Shape`] parses a node into a value, writes the value back, and provides its JSON schema and documentation, so
//! these cannot disagree. Scalars are in [`crate::leaf`]. This module has the shapes that contain others: lists, maps
//! and [`record::Record`]. [`crate::describe`] combines them to the fields of a service.

pub(crate) mod checked;
pub(crate) mod or_text;
pub(crate) mod or_word;
pub(crate) mod record;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value as Json, json};

use crate::document::MAX_BYTES;
use crate::hints;
use crate::leaf::SHOWN;
use crate::manual::Manual;
use crate::path::Path;
use crate::path::short;
use crate::reader::Reader;
use crate::tree::{Kind, MAX_NODES, Node, Scalar, Value};
use crate::{characters, compose};

/// Which fields are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Fields that differ from their defaults, as a user would write them.
    Short,
    /// All fields that have a value, including defaults.
    Full,
}

/// The named schemas in `$defs`.
#[derive(Debug, Default)]
pub(crate) struct Defs(pub(crate) Map<String, Json>);

pub(crate) trait Shape {
    type Value;

    /// Parses a node. Returns `None` if it is invalid, after recording a fault in the reader.
    fn read(&self, node: &Node, reader: &mut Reader) -> Option<Self::Value>;

    fn write(&self, value: &Self::Value, form: Form) -> Json;

    /// Returns the value that parsing its full form would give, without creating the text. Returns `None` if the value
    /// is invalid, or if the text would be too long.
    fn revalidate(&self, value: &Self::Value, budget: &mut SizeBudget) -> Option<Self::Value>;

    fn schema(&self, defs: &mut Defs) -> Json;

    /// Returns a description of the possible values. Adds a section to the manual for each record among them.
    fn describe(&self, manual: &mut Manual) -> String;
}

/// The remaining size of a text in bytes. Sizes of values are overestimated, so a text within the budget can always be
/// parsed.
#[derive(Debug)]
pub(crate) struct SizeBudget(usize);

impl SizeBudget {
    /// Limit of the bytes that a value takes in addition to its characters.
    const PER_VALUE: usize = 128;
    /// Limit of the bytes that an escaped character takes.
    const PER_BYTE: usize = 10;

    pub(crate) fn of_a_text() -> SizeBudget {
        SizeBudget(MAX_BYTES)
    }

    /// Subtracts the size of a value with this number of characters, including its key.
    pub(crate) fn take(&mut self, characters: usize) -> Option<()> {
        self.0 = self.0.checked_sub(SizeBudget::PER_VALUE + SizeBudget::PER_BYTE * characters)?;
        Some(())
    }
}

// A text within the budget never exceeds the limit of values in a tree.
const _: () = assert!(MAX_BYTES / SizeBudget::PER_VALUE < MAX_NODES);

/// Records that a node has the wrong kind. `wanted` completes the message "must be ...".
pub(crate) fn wrong_kind(node: &Node, wanted: &str, fix: Option<String>, reader: &mut Reader) {
    let path = shown_path(reader);
    let found = match &node.value {
        Value::List(_) => "a list",
        Value::Map(_) => "a map",
        Value::Scalar(scalar) => match scalar.kind() {
            Kind::Null => {
                let write = format!("write {wanted}");
                let help = fix.unwrap_or(if reader.is_required() {
                    write
                } else {
                    hints::or_remove(reader.path(), &write)
                });
                return reader.fault(node.place(), format!("{path} has no value"), Some(help));
            }
            Kind::Bool(_) => "a boolean",
            Kind::Int | Kind::Float => "a number",
            Kind::Text => "text",
        },
    };
    let help = fix.or_else(|| missing_space(node));
    reader.fault(node.place(), format!("{path} must be {wanted}, but is {found}"), help);
}

fn shown_path(reader: &Reader) -> String {
    match reader.path().to_string().as_str() {
        "" => "a manifest".to_owned(),
        path => format!("`{path}`"),
    }
}

/// Returns a fix for `name:value`, which is a single text in YAML.
fn missing_space(node: &Node) -> Option<String> {
    let Value::Scalar(Scalar { text, plain: true, .. }) = &node.value else { return None };
    let (key, value) = text.split_once(':')?;
    let is_word =
        key.starts_with(|c: char| c.is_ascii_alphabetic()) && key.chars().all(|c| c.is_ascii_alphanumeric());
    (is_word && !value.starts_with("//"))
        .then(|| format!("an entry has a space after its colon: `{key}: {value}`"))
}

/// Returns a fix for a value that should be a list.
fn as_a_list(node: &Node, path: &Path) -> Option<String> {
    match &node.value {
Value::Scalar(scalar) if scalar.text == "none" && *path == Path::of("spec.allowFrom") => Some("write `[]` to allow nobody".to_owned()),
        Value::Scalar(scalar) if scalar.kind() == Kind::Null => None,
        Value::Scalar(Scalar { text, .. }) if text.chars().count() <= SHOWN && !node.has_many_lines() => {
            Some(format!("write `{}`", compose::command_line(text)))
        }
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => Some(
            "a list is written `[a, b]`, or each item on a line of its own that begins with a `-` and a space".to_owned(),
        ),
    }
}

/// An ordered list. If one item is invalid, there is no value at all, because the positions of the others would be
/// wrong.
#[derive(Debug)]
pub(crate) struct List<S> {
    pub(crate) item: S,
    pub(crate) min: usize,
    pub(crate) max: usize,
}

impl<S: Shape> List<S> {
    fn items(&self, node: &Node, reader: &mut Reader) -> Option<Vec<S::Value>> {
        let Value::List(items) = &node.value else {
            wrong_kind(node, "a list", as_a_list(node, reader.path()), reader);
            return None;
        };
        let List { min, max, .. } = self;
        let says = match items.len() {
            0 if *min > 0 => {
                Some(("is empty".to_owned(), hints::or_remove(reader.path(), "write at least one item")))
            }
            len if len > *max => Some((format!("has {len} items"), format!("at most {max} are possible"))),
            _ => None,
        };
        if let Some((says, help)) = says {
            reader.fault(node.key_place(), format!("`{}` {says}", reader.path()), Some(help));
            return None;
        }
        let read: Vec<_> =
            items.iter().enumerate().map(|(i, item)| reader.inside(i, |r| self.item.read(item, r))).collect();
        read.into_iter().collect()
    }

    fn revalidate_items<'a>(
        &self,
        items: impl ExactSizeIterator<Item = &'a S::Value>,
        budget: &mut SizeBudget,
    ) -> Option<Vec<S::Value>>
    where
        S::Value: 'a,
    {
        budget.take(0)?;
        let fits = (self.min..=self.max).contains(&items.len());
        fits.then(|| items.map(|item| self.item.revalidate(item, budget)).collect())?
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        let mut schema = json!({ "type": "array", "items": self.item.schema(defs), "maxItems": self.max });
        if self.min > 0 {
            schema["minItems"] = json!(self.min);
        }
        schema
    }
}

impl<S: Shape> Shape for List<S> {
    type Value = Vec<S::Value>;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<Self::Value> {
        self.items(node, reader)
    }

    fn write(&self, value: &Self::Value, form: Form) -> Json {
        value.iter().map(|item| self.item.write(item, form)).collect()
    }

    fn revalidate(&self, value: &Self::Value, budget: &mut SizeBudget) -> Option<Self::Value> {
        self.revalidate_items(value.iter(), budget)
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        self.schema(defs)
    }

    fn describe(&self, manual: &mut Manual) -> String {
        format!("list: {}", self.item.describe(manual))
    }
}

/// A list of unique items in any order.
#[derive(Debug)]
pub(crate) struct Set<S>(pub(crate) List<S>);

impl<S: Shape> Shape for Set<S>
where
    S::Value: Ord + std::fmt::Display,
{
    type Value = BTreeSet<S::Value>;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<Self::Value> {
        let mut set = BTreeSet::new();
        for (i, item) in self.0.items(node, reader)?.into_iter().enumerate() {
            if let Some(known) = set.replace(item) {
                reader.inside(i, |reader| {
                    let at = match &node.value {
                        Value::List(nodes) => nodes[i].place(),
                        Value::Scalar(_) | Value::Map(_) => node.place(),
                    };
                    reader.fault(
                        at,
                        format!("`{known}` is in the list twice"),
                        Some("keep one of the two".into()),
                    );
                });
            }
        }
        Some(set)
    }

    fn write(&self, value: &Self::Value, form: Form) -> Json {
        value.iter().map(|item| self.0.item.write(item, form)).collect()
    }

    fn revalidate(&self, value: &Self::Value, budget: &mut SizeBudget) -> Option<Self::Value> {
        self.0.revalidate_items(value.iter(), budget).map(BTreeSet::from_iter)
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        let mut schema = self.0.schema(defs);
        schema["uniqueItems"] = json!(true);
        schema
    }

    fn describe(&self, manual: &mut Manual) -> String {
        self.0.describe(manual)
    }
}

/// A map with arbitrary keys.
#[derive(Debug)]
pub(crate) struct Table<S> {
    /// Completes the message "must be ..." for invalid keys.
    pub(crate) key_what: &'static str,
    pub(crate) key_pattern: &'static str,
    pub(crate) key_is_good: fn(&str) -> bool,
    pub(crate) value: S,
}

impl<S: Shape> Shape for Table<S> {
    type Value = BTreeMap<String, S::Value>;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<Self::Value> {
        let Value::Map(entries) = &node.value else {
            let fix = (!node.is_null()).then(|| {
                let with_its_values = compose::list_of_variables(node);
                with_its_values.unwrap_or_else(|| "write `NAME: value` on each line, without `-`".to_owned())
            });
            wrong_kind(node, "a map", fix, reader);
            return None;
        };
        let mut table = BTreeMap::new();
        for (key, node) in entries {
            reader.inside(key.as_str(), |reader| {
                if !(self.key_is_good)(key) {
                    let message = format!("the name `{}` must be {}", short(key), self.key_what);
                    reader.fault(node.key_place(), message, characters::name_fix(key, self.key_is_good));
                    return;
                }
                if let Some(value) = self.value.read(node, reader) {
                    table.insert(key.clone(), value);
                }
            });
        }
        Some(table)
    }

    fn write(&self, value: &Self::Value, form: Form) -> Json {
        Json::Object(value.iter().map(|(key, value)| (key.clone(), self.value.write(value, form))).collect())
    }

    fn revalidate(&self, value: &Self::Value, budget: &mut SizeBudget) -> Option<Self::Value> {
        budget.take(0)?;
        let entry = |(key, value): (&String, &S::Value)| {
            budget.take(key.len())?;
            let is_good = (self.key_is_good)(key);
            Some((key.clone(), self.value.revalidate(value, budget).filter(|_| is_good)?))
        };
        value.iter().map(entry).collect()
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        json!({
            "type": "object",
            "propertyNames": { "pattern": self.key_pattern },
            "additionalProperties": self.value.schema(defs),
        })
    }

    fn describe(&self, manual: &mut Manual) -> String {
        format!("map: {}", self.value.describe(manual))
    }
}

/// A value that has another form in the model than in the manifest.
pub(crate) struct Via<S: Shape, V> {
    pub(crate) shape: S,
    /// Returns `None` only if `shape` has already recorded a fault.
    pub(crate) into: fn(S::Value) -> Option<V>,
    pub(crate) from: fn(&V, Form) -> S::Value,
}

impl<S: Shape, V> Shape for Via<S, V> {
    type Value = V;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<V> {
        self.shape.read(node, reader).and_then(self.into)
    }

    fn write(&self, value: &V, form: Form) -> Json {
        self.shape.write(&(self.from)(value, form), form)
    }

    fn revalidate(&self, value: &V, budget: &mut SizeBudget) -> Option<V> {
        self.shape.revalidate(&(self.from)(value, Form::Full), budget).and_then(self.into)
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        self.shape.schema(defs)
    }

    fn describe(&self, manual: &mut Manual) -> String {
        self.shape.describe(manual)
    }
}

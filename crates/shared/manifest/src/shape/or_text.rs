//! A value that is usually a scalar, and otherwise a map, such as a text or `{ secret: db-password }`.

use serde_json::{Value as Json, json};

use super::{Defs, Form, Shape, SizeBudget};
use crate::{
    leaf::Leaf,
    manual::Manual,
    reader::Reader,
    tree::{Node, Value},
};

pub(crate) struct OrText<T, S: Shape> {
    pub(crate) text: Leaf<T>,
    pub(crate) from_text: fn(T) -> S::Value,
    /// Returns `None` if the value is written as a map.
    pub(crate) to_text: fn(&S::Value) -> Option<T>,
    pub(crate) shape: S,
}

impl<T, S: Shape> Shape for OrText<T, S> {
    type Value = S::Value;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<S::Value> {
        match &node.value {
            Value::Map(_) => self.shape.read(node, reader),
            Value::Scalar(_) | Value::List(_) => self.text.read(node, reader).map(self.from_text),
        }
    }

    fn write(&self, value: &S::Value, form: Form) -> Json {
        match (self.to_text)(value) {
            Some(text) => self.text.write(&text, form),
            None => self.shape.write(value, form),
        }
    }

    fn revalidate(&self, value: &S::Value, budget: &mut SizeBudget) -> Option<S::Value> {
        match (self.to_text)(value) {
            Some(text) => self.text.revalidate(&text, budget).map(self.from_text),
            None => self.shape.revalidate(value, budget),
        }
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        json!({ "anyOf": [self.text.schema(defs), self.shape.schema(defs)] })
    }

    fn describe(&self, manual: &mut Manual) -> String {
        format!("{}, or {}", self.text.expected, self.shape.describe(manual))
    }
}

//! A value with an alternative form that is a single word, such as `health: none`.

use serde_json::{Value as Json, json};

use super::{Defs, Form, Shape, SizeBudget};
use crate::{
    manual::Manual,
    reader::Reader,
    tree::{Node, Value},
};

pub(crate) struct OrWord<S: Shape> {
    pub(crate) word: &'static str,
    /// The value of the word.
    pub(crate) means: S::Value,
    pub(crate) shape: S,
}

impl<S> Shape for OrWord<S>
where
    S: Shape,
    S::Value: Clone + PartialEq,
{
    type Value = S::Value;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<S::Value> {
        match &node.value {
            Value::Scalar(scalar) if scalar.text == self.word => Some(self.means.clone()),
            Value::Scalar(_) | Value::List(_) | Value::Map(_) => self.shape.read(node, reader),
        }
    }

    fn write(&self, value: &S::Value, form: Form) -> Json {
        if *value == self.means { json!(self.word) } else { self.shape.write(value, form) }
    }

    fn revalidate(&self, value: &S::Value, budget: &mut SizeBudget) -> Option<S::Value> {
        if *value != self.means {
            return self.shape.revalidate(value, budget);
        }
        budget.take(self.word.len())?;
        Some(self.means.clone())
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        json!({ "anyOf": [{ "enum": [self.word] }, self.shape.schema(defs)] })
    }

    fn describe(&self, manual: &mut Manual) -> String {
        format!("`{}`, or {}", self.word, self.shape.describe(manual))
    }
}

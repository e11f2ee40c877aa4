//! A value with a rule of its own, in addition to those of its shape.

use serde_json::Value as Json;

use super::{Defs, Form, Shape, SizeBudget};
use crate::{manual::Manual, reader::Reader, tree::Node};

pub(crate) struct Checked<S: Shape> {
    pub(crate) shape: S,
    /// Returns a message, which follows the name of the field, and a fix if the value is invalid.
    pub(crate) check: fn(&S::Value) -> Option<(String, &'static str)>,
}

impl<S: Shape> Shape for Checked<S> {
    type Value = S::Value;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<S::Value> {
        let value = self.shape.read(node, reader)?;
        let Some((message, fix)) = (self.check)(&value) else { return Some(value) };
        let message = format!("`{}` {message}", reader.path());
        reader.fault(node.key_place(), message, Some(fix.to_owned()));
        None
    }

    fn write(&self, value: &S::Value, form: Form) -> Json {
        self.shape.write(value, form)
    }

    fn revalidate(&self, value: &S::Value, budget: &mut SizeBudget) -> Option<S::Value> {
        self.shape.revalidate(value, budget).filter(|value| (self.check)(value).is_none())
    }

    fn schema(&self, defs: &mut Defs) -> Json {
        self.shape.schema(defs)
    }

    fn describe(&self, manual: &mut Manual) -> String {
        self.shape.describe(manual)
    }
}

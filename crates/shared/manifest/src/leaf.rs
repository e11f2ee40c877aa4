//! Scalar values: text, numbers, booleans and enumerated words.
//!
//! Each leaf completes the error message "`spec.x` must be ...", and suggests a fix if it can guess the intended value.
//! The submodules contain specific types: [`amount`] (durations, CPU, memory, percentages), [`word`] (names, images,
//! signals), [`path`], [`route`], [`schedule`], [`system`],
//! [`template`] (texts with values of configs and secrets), and [`meant`] (quantities
//! in other notations, for suggestions). [`fix`] has the suggestions for all types.

pub(crate) mod amount;
mod fix;
pub(crate) mod meant;
pub(crate) mod path;
pub(crate) mod route;
pub(crate) mod schedule;
pub(crate) mod system;
pub(crate) mod template;
pub(crate) mod word;

use std::fmt;

use serde_json::{Value as Json, json};

use crate::manual::{self, Manual};
use crate::reader::Reader;
use crate::shape::{Defs, Form, Shape, SizeBudget, wrong_kind};
use crate::tree::{Kind, Node, Scalar, Value};
use crate::{compose, hints, suggest};
use fix::{kind_fix, look_alike_fix};

/// Why a scalar is not a valid value of a leaf.
#[derive(Debug)]
pub(crate) enum Invalid {
    /// The scalar has another kind, such as a number instead of text.
    Kind,
    /// The message is "must be {expected}, not {the value}".
    Value,
    /// Like `Value`, with a fix.
    Fix(String),
    /// Another message, which follows the name of the field, and an optional fix.
    Message(String, Option<String>),
}

pub(crate) struct Leaf<V> {
    /// Completes the message "must be ...".
    pub(crate) expected: &'static str,
    pub(crate) read: fn(&Scalar) -> Result<V, Invalid>,
    pub(crate) write: fn(&V) -> Json,
    pub(crate) schema: fn() -> Json,
}

impl<V> Shape for Leaf<V> {
    type Value = V;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<V> {
        read_scalar(node, self.expected, reader, self.read)
    }

    fn write(&self, value: &V, _form: Form) -> Json {
        (self.write)(value)
    }

    fn revalidate(&self, value: &V, budget: &mut SizeBudget) -> Option<V> {
        let written = scalar((self.write)(value))?;
        budget.take(written.text.len())?;
        (self.read)(&written).ok()
    }

    fn schema(&self, _defs: &mut Defs) -> Json {
        (self.schema)()
    }

    fn describe(&self, _manual: &mut Manual) -> String {
        manual::shortened(self.expected).to_owned()
    }
}

/// Returns the scalar that parsing the written value would give.
fn scalar(written: Json) -> Option<Scalar> {
    match written {
        Json::String(text) => Some(Scalar::new(text, false)),
        Json::Bool(_) | Json::Number(_) => Some(Scalar::new(written.to_string(), true)),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}

fn read_scalar<V>(
    node: &Node,
    expected: &str,
    reader: &mut Reader,
    read: impl Fn(&Scalar) -> Result<V, Invalid>,
) -> Option<V> {
    let scalar = match &node.value {
        Value::Scalar(scalar) if scalar.kind() != Kind::Null => scalar,
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => {
            wrong_kind(node, expected, None, reader);
            return None;
        }
    };
    let wrong = match read(scalar) {
        Ok(value) => return Some(value),
        Err(wrong) => wrong,
    };
    let path = reader.path().to_string();
    let look_alike = look_alike_fix(scalar, &read);
    let (message, help) = match wrong {
        Invalid::Kind => {
            wrong_kind(node, expected, look_alike.or_else(|| kind_fix(scalar, &read)), reader);
            return None;
        }
        Invalid::Value => (format!("`{path}` must be {expected}, not {}", Quoted(scalar)), None),
        Invalid::Fix(help) => (format!("`{path}` must be {expected}, not {}", Quoted(scalar)), Some(help)),
        Invalid::Message(sentence, help) => (format!("`{path}` {sentence}"), help),
    };
    reader.fault(node.place(), message, look_alike.or(help));
    None
}

/// Limit of the characters of a value in a message.
pub(crate) const SHOWN: usize = 60;

/// Formats a value as in the manifest, truncated.
struct Quoted<'a>(&'a Scalar);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text: String = self.0.text.chars().take(SHOWN).collect();
        if text.len() < self.0.text.len() {
            text.push('…');
        }
        if self.0.kind() == Kind::Text { write!(f, "{text:?}") } else { write!(f, "{text}") }
    }
}

/// Returns the text of a scalar. Numbers and booleans are only text in quotes.
pub(crate) fn text(scalar: &Scalar) -> Result<&str, Invalid> {
    match scalar.kind() {
        Kind::Text => Ok(&scalar.text),
        Kind::Null | Kind::Bool(_) | Kind::Int | Kind::Float if scalar.is_substituted => Ok(&scalar.text),
        Kind::Null | Kind::Bool(_) | Kind::Int | Kind::Float => Err(Invalid::Kind),
    }
}

/// Returns the text of a scalar. NUL characters are rejected, because system calls cannot take them.
fn without_nul(scalar: &Scalar) -> Result<String, Invalid> {
    match text(scalar)? {
        text if text.contains('\0') => {
            Err(Invalid::Message("cannot contain a NUL character".to_owned(), None))
        }
        text => Ok(text.to_owned()),
    }
}

pub(crate) const TEXT: Leaf<String> = Leaf {
    expected: "text",
    read: without_nul,
    write: |text| json!(text),
    schema: || json!({ "type": "string", "pattern": r"^[^\x00]*$" }),
};

pub(crate) const BOOLEAN: Leaf<bool> = Leaf {
    expected: "`true` or `false`",
    read: |scalar| match (scalar.kind(), scalar.text.to_lowercase().as_str()) {
        (Kind::Bool(value), _) => Ok(value),
        (Kind::Text | Kind::Int, "yes" | "on" | "y" | "1" | "enabled") => {
            Err(Invalid::Fix("write `true`".to_owned()))
        }
        (Kind::Text | Kind::Int, "no" | "off" | "n" | "0" | "disabled") => {
            Err(Invalid::Fix("write `false`".to_owned()))
        }
        _ => Err(Invalid::Kind),
    },
    write: |value| json!(value),
    schema: || json!({ "type": "boolean" }),
};

/// A whole number in a range.
#[derive(Debug)]
pub(crate) struct Int<N> {
    pub(crate) min: N,
    pub(crate) max: N,
}

impl<N> Shape for Int<N>
where
    N: Copy + PartialOrd + fmt::Display + TryFrom<u64> + Into<u64>,
{
    type Value = N;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<N> {
        let path = reader.path().clone();
        read_scalar(node, &self.expected(), reader, |scalar| match scalar.kind() {
            Kind::Int => {
                let value = number(&scalar.text).and_then(|value| N::try_from(value).ok());
                value.filter(|value| (self.min..=self.max).contains(value)).ok_or(Invalid::Value)
            }
            Kind::Float => Err(match scalar.text.split_once('.') {
                Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => {
                    Invalid::Fix(format!("write `{whole}`"))
                }
                _ => Invalid::Value,
            }),
            Kind::Text => Err(compose::port_number(&path, &scalar.text).map_or(Invalid::Kind, Invalid::Fix)),
            Kind::Null | Kind::Bool(_) => Err(Invalid::Kind),
        })
    }

    fn write(&self, value: &N, _form: Form) -> Json {
        json!((*value).into())
    }

    fn revalidate(&self, value: &N, budget: &mut SizeBudget) -> Option<N> {
        budget.take(0)?;
        Some(*value).filter(|value| (self.min..=self.max).contains(value))
    }

    fn schema(&self, _defs: &mut Defs) -> Json {
        json!({ "type": "integer", "minimum": self.min.into(), "maximum": self.max.into() })
    }

    fn describe(&self, _manual: &mut Manual) -> String {
        format!("{} to {}", self.min, self.max)
    }
}

impl<N: fmt::Display> Int<N> {
    fn expected(&self) -> String {
        format!("a whole number from {} to {}", self.min, self.max)
    }
}

/// Parses a whole number in the syntax of YAML. Returns `None` if it is negative or exceeds 64 bits.
fn number(text: &str) -> Option<u64> {
    if let Some(hex) = text.strip_prefix("0x") {
        return u64::from_str_radix(hex, 16).ok();
    }
    if let Some(octal) = text.strip_prefix("0o") {
        return u64::from_str_radix(octal, 8).ok();
    }
    match text.strip_prefix('-') {
        Some(digits) => (digits.bytes().all(|b| b == b'0')).then_some(0),
        None => text.strip_prefix('+').unwrap_or(text).parse().ok(),
    }
}

/// One of several words.
#[derive(Debug)]
pub(crate) struct OneOf<V: 'static>(pub(crate) &'static [(&'static str, V)]);

impl<V: Copy + PartialEq> Shape for OneOf<V> {
    type Value = V;

    fn read(&self, node: &Node, reader: &mut Reader) -> Option<V> {
        let words = self.words();
        read_scalar(node, &self.expected(), reader, |scalar| {
            let known = self.0.iter().find(|(word, _)| *word == scalar.text);
            known.map(|(_, value)| *value).ok_or_else(|| {
                if words.contains(&"replicated") && hints::JOB_MODES.contains(&scalar.text.as_str()) {
                    return Invalid::Fix("remove the line, and write `kind: Job`".to_owned());
                }
                let foreign = hints::for_word(&scalar.text).filter(|word| words.contains(word));
                match (suggest::nearest(&scalar.text, &words), foreign) {
                    (Some(near), _) => Invalid::Fix(format!("did you mean `{near}`?")),
                    (None, Some(word)) => Invalid::Fix(format!("here it is called `{word}`")),
                    (None, None) => Invalid::Value,
                }
            })
        })
    }

    fn write(&self, value: &V, _form: Form) -> Json {
        let known = self.0.iter().find(|(_, known)| known == value);
        known.map(|(word, _)| json!(word)).unwrap_or_default()
    }

    fn revalidate(&self, value: &V, budget: &mut SizeBudget) -> Option<V> {
        budget.take(0)?;
        Some(*value).filter(|value| self.0.iter().any(|(_, known)| known == value))
    }

    fn schema(&self, _defs: &mut Defs) -> Json {
        json!({ "enum": self.0.iter().map(|(word, _)| *word).collect::<Vec<_>>() })
    }

    fn describe(&self, _manual: &mut Manual) -> String {
        self.expected()
    }
}

impl<V> OneOf<V> {
    fn words(&self) -> Vec<&'static str> {
        self.0.iter().map(|(word, _)| *word).collect()
    }

    fn expected(&self) -> String {
        match self.words().as_slice() {
            [only] => format!("`{only}`"),
            [most @ .., last] => format!("`{}` or `{last}`", most.join("`, `")),
            [] => "nothing".to_owned(),
        }
    }
}

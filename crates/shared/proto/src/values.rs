//! Conversions of configs and secrets, and of their uses in containers.

use std::collections::BTreeMap;

use model::{
    Content, ContentId, EnvValue, SecretBytes, TextPart, TextTemplate, Timestamp, ValueRef, ValueSet,
    ValueSetKey, Values, Version,
};
use prost::bytes::Bytes;

use crate::{
    error::DecodeError,
    field, table,
    v1::{self, text_template::part},
};

table::enums! {
    ValueSetKind { Config, Secret }
}

/// Converts the values of a set to their wire format.
pub fn values_to_wire(values: &Values) -> BTreeMap<String, Bytes> {
    values.iter().map(|(key, value)| (key.clone(), Bytes::copy_from_slice(&value.0))).collect()
}

pub fn values_from_wire(wire: BTreeMap<String, Bytes>) -> Values {
    wire.into_iter().map(|(key, value)| (key, SecretBytes(value.as_ref().into()))).collect()
}

table::conversions! {
    ValueSetKey as v1::ValueSetKey {
        kind: value(v1::ValueSetKind),
        namespace: parsed,
        name: parsed,
    }

    ValueSet as v1::ValueSet {
        key: required,
        labels: same,
        annotations: same,
        content: newtype(ContentId),
        version: newtype(Version),
        created_at as created_at_unix_ms: newtype(Timestamp),
        changed_at as changed_at_unix_ms: newtype(Timestamp),
    }

    Content as v1::ValueSetContent {
        id: newtype(ContentId),
        set: required,
        values: with(|values| values_to_wire(values), |wire| values_from_wire(wire)),
        created_at as created_at_unix_ms: newtype(Timestamp),
    }

    ValueRef as v1::ValueRef {
        kind: value(v1::ValueSetKind),
        name: parsed,
        key: same,
        content: optional_newtype(ContentId),
    }
}

impl From<&TextTemplate> for v1::TextTemplate {
    fn from(template: &TextTemplate) -> Self {
        let part = |part: &TextPart| match part {
            TextPart::Text(text) => part::Part::Text(text.clone()),
            TextPart::Value(value) | TextPart::UrlEncoded(value) => part::Part::Value(value.into()),
        };
        let parts = template.0.iter().map(|of| v1::text_template::Part {
            part: Some(part(of)),
            url_encoded: matches!(of, TextPart::UrlEncoded(_)),
        });
        v1::TextTemplate { parts: parts.collect() }
    }
}

impl TryFrom<v1::text_template::Part> for TextPart {
    type Error = DecodeError;
    fn try_from(wire: v1::text_template::Part) -> Result<Self, DecodeError> {
        Ok(match field::kind(wire.part, "part")? {
            part::Part::Text(text) => TextPart::Text(text),
            part::Part::Value(value) if wire.url_encoded => TextPart::UrlEncoded(value.try_into()?),
            part::Part::Value(value) => TextPart::Value(value.try_into()?),
        })
    }
}

impl TryFrom<v1::TextTemplate> for TextTemplate {
    type Error = DecodeError;
    fn try_from(wire: v1::TextTemplate) -> Result<Self, DecodeError> {
        field::list(wire.parts, "parts").map(TextTemplate)
    }
}

/// Variables with fixed texts, and variables with values of configs and secrets.
pub(crate) type WireEnv = (BTreeMap<String, String>, BTreeMap<String, v1::TextTemplate>);

pub(crate) fn env_to_wire(env: &BTreeMap<String, EnvValue>) -> WireEnv {
    let (mut texts, mut templates) = WireEnv::default();
    for (name, value) in env {
        match value {
            EnvValue::Text(text) => drop(texts.insert(name.clone(), text.clone())),
            EnvValue::Template(template) => drop(templates.insert(name.clone(), template.into())),
        }
    }
    (texts, templates)
}

pub(crate) fn env_from_wire((texts, templates): WireEnv) -> Result<BTreeMap<String, EnvValue>, DecodeError> {
    let mut env: BTreeMap<_, _> =
        texts.into_iter().map(|(name, text)| (name, EnvValue::Text(text))).collect();
    for (name, template) in templates {
        let template = field::required(Some(template), &format!("env_templates[{name}]"))?;
        env.insert(name, EnvValue::Template(template));
    }
    Ok(env)
}

//! The uses of configs and secrets in a service: as environment variables, and as files in mounts.

use model::{
    EnvValue, MountedValues, Name, TextPart, TextTemplate, ValueRef, ValueSetKind, value_set::is_key,
};
use serde_json::json;

use crate::leaf::TEXT;
use crate::leaf::system::valid;
use crate::leaf::template::TEMPLATE;
use crate::leaf::word::NAME;
use crate::leaf::{Invalid, Leaf};
use crate::shape::Via;
use crate::shape::checked::Checked;
use crate::shape::or_text::OrText;
use crate::shape::record::{Fields, Record, lens};
use crate::tree::Kind;

/// A value as written in a manifest, where each kind of source has its own field.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenValue {
    pub(crate) config: Option<Name>,
    pub(crate) secret: Option<Name>,
    pub(crate) key: Option<String>,
    pub(crate) template: Option<TextTemplate>,
}

/// The fields of which a value needs exactly one.
pub(crate) const SOURCES: [&str; 3] = ["config", "secret", "template"];

fn set_fields() -> Fields<WrittenValue> {
    Fields::<WrittenValue>::new()
        .optional("config", "The name of a config in the namespace of the service.", NAME, lens!(config))
        .optional("secret", "The name of a secret in the namespace of the service.", NAME, lens!(secret))
}

pub(crate) fn fields() -> Fields<WrittenValue> {
    set_fields()
        .optional(
            "key",
            "The key of the value, if the config or secret has keys. Without it, a mount has all values as files.",
            KEY,
            lens!(key),
        )
        .optional(
            "template",
            "A text with values: `${secret.NAME}`, `${config.NAME.KEY}`. `${secret.NAME | url}` escapes a value for a URL. `$$` is a dollar sign.",
            TEMPLATE,
            lens!(template),
        )
}

/// Returns an error if a key is given without a config or secret.
pub(crate) fn fault(written: &WrittenValue) -> Option<(String, &'static str)> {
    let is_misplaced = written.key.is_some() && written.config.is_none() && written.secret.is_none();
    is_misplaced.then(|| {
        ("has a `key` without `config` or `secret`".to_owned(), "write `${secret.NAME.KEY}` in a template")
    })
}

impl WrittenValue {
    pub(crate) fn of_set(used: &ValueRef) -> WrittenValue {
        let name = Some(used.name.clone());
        let (config, secret) = match used.kind {
            ValueSetKind::Config => (name, None),
            ValueSetKind::Secret => (None, name),
        };
        WrittenValue { config, secret, key: used.key.clone(), template: None }
    }

    /// Returns the shortest form of a template.
    pub(crate) fn of_template(template: &TextTemplate) -> WrittenValue {
        match template.0.as_slice() {
            [TextPart::Value(only)] => WrittenValue::of_set(only),
            _ => WrittenValue { template: Some(template.clone()), ..WrittenValue::default() },
        }
    }

    /// Returns `None` if nothing is named, which the reader has already reported.
    pub(crate) fn source(self) -> Option<MountedValues> {
        let WrittenValue { config, secret, key, template } = self;
        let set = |kind, name| MountedValues::Set(ValueRef { kind, name, key, content: None });
        match (config, secret, template) {
            (Some(name), ..) => Some(set(ValueSetKind::Config, name)),
            (None, Some(name), _) => Some(set(ValueSetKind::Secret, name)),
            (None, None, template) => template.map(MountedValues::Template),
        }
    }
}

pub(crate) fn env_value() -> impl crate::shape::Shape<Value = EnvValue> {
    let about = "A text that comes from a config or secret.";
    let record = Record::new("EnvSource", about, WrittenValue::default(), fields());
    OrText {
        text: TEXT,
        from_text: EnvValue::Text,
        to_text: |value| match value {
            EnvValue::Text(text) => Some(text.clone()),
            EnvValue::Template(_) => None,
        },
        shape: Via {
            shape: Checked { shape: record.exactly_one_of(&SOURCES), check: fault },
            into: |written: WrittenValue| {
                Some(EnvValue::Template(match written.source()? {
                    MountedValues::Set(used) => TextTemplate(vec![TextPart::Value(used)]),
                    MountedValues::Template(template) => template,
                }))
            },
            from: |value, _| match value {
                EnvValue::Template(template) => WrittenValue::of_template(template),
                EnvValue::Text(text) => {
                    WrittenValue::of_template(&TextTemplate(vec![TextPart::Text(text.clone())]))
                }
            },
        },
    }
}

pub(crate) fn whole_set() -> impl crate::shape::Shape<Value = ValueRef> {
    let record =
        Record::new("EnvFrom", "A config or secret with variables.", WrittenValue::default(), set_fields());
    Via {
        shape: record.exactly_one_of(&["config", "secret"]),
        into: |written: WrittenValue| written.source()?.value_refs().next().cloned(),
        from: |used, _| WrittenValue::of_set(used),
    }
}

pub(crate) const KEY_PATTERN: &str = r"^[^/\x00-\x1f]+(/[^/\x00-\x1f]+)*/?$";

pub(crate) const KEY: Leaf<String> = Leaf {
    expected: "a key such as `password` or `conf.d/site.conf`",
    read: |scalar| valid(scalar, is_key),
    write: |key| json!(key),
    schema: || json!({ "type": "string", "pattern": KEY_PATTERN }),
};

/// Permission bits in octal digits, as for chmod(1). YAML reads `0440` as a number, with or without quotes the digits
/// mean the same here.
pub(crate) const MODE: Leaf<u16> = Leaf {
    expected: "permissions in octal digits, such as `0440`",
    read: |scalar| {
        let digits = match scalar.kind() {
            Kind::Int | Kind::Text => scalar.text.strip_prefix("0o").unwrap_or(&scalar.text),
            Kind::Null | Kind::Bool(_) | Kind::Float => return Err(Invalid::Value),
        };
        let is_octal = (1..=4).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit());
        let mode = if is_octal { u16::from_str_radix(digits, 8).ok() } else { None };
        mode.filter(|mode| *mode <= 0o777).ok_or_else(|| match decimal_mode(&scalar.text) {
            Some(meant) => Invalid::Fix(decimal_mode_fix(meant)),
            None => Invalid::Value,
        })
    },
    write: |mode| json!(format!("{mode:04o}")),
    schema: || {
        json!({ "anyOf": [
            { "type": "integer", "minimum": 0, "maximum": 777 },
            { "type": "string", "pattern": "^(0o)?[0-7]{1,4}$" },
        ] })
    },
};

/// Returns the permissions that digits most likely stand for if they are decimal, as kubectl prints them: the decimal
/// number is a usual mode, and the octal one is not.
pub(crate) fn decimal_mode(digits: &str) -> Option<u16> {
    // In a usual mode, every class with any permission can read, and none has one that the class before it lacks.
    let is_usual = |mode: &u16| {
        let [user, group, other] = [6, 3, 0].map(|shift| mode >> shift & 0o7);
        let can_read = |class: u16| class == 0 || class & 0o4 != 0;
        (0o400..=0o777).contains(mode)
            && can_read(group)
            && can_read(other)
            && group & !user == 0
            && other & !group == 0
    };
    let is_octal =
        digits.starts_with('0') || u16::from_str_radix(digits, 8).is_ok_and(|mode| is_usual(&mode));
    digits.parse().ok().filter(|mode| !is_octal && is_usual(mode))
}

pub(crate) fn decimal_mode_fix(meant: u16) -> String {
    format!("write `{meant:04o}`, which kubectl prints as the decimal number {meant}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_modes_are_recognized_in_decimal_and_never_suspected_in_octal() {
        for mode in
            [0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o700, 0o755, 0o777]
        {
            assert_eq!(decimal_mode(&mode.to_string()), Some(mode), "{mode:o}");
            assert_eq!(decimal_mode(&format!("{mode:o}")), None, "{mode:o}");
        }
        assert_eq!(["0256", "711", "0", "x"].map(decimal_mode), [None; 4]);
    }
}

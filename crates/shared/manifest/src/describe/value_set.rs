//! The documents of configs and secrets: a single `value`, or several values with keys in `data`.

use std::{collections::BTreeMap, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{
    SecretBytes, ValueSetKind, Values,
    value_set::{UNNAMED, is_folder_key, is_key},
};
use serde_json::json;

use super::value::KEY_PATTERN;
use super::{ApiVersion, Metadata, metadata, with_common};
use crate::leaf::{Invalid, Leaf, OneOf, TEXT, text};
use crate::shape::or_text::OrText;
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{Shape, Table, Via};

/// A document of the kind `Config` or `Secret`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ValueSetDocument {
    api_version: ApiVersion,
    pub(crate) kind: ValueSetKind,
    pub(crate) metadata: Metadata,
    pub(crate) value: Option<WrittenBytes>,
    pub(crate) data: Option<BTreeMap<String, WrittenBytes>>,
    /// A path, relative to the manifest.
    pub(crate) env_file: Option<String>,
    /// A path, relative to the manifest.
    pub(crate) folder: Option<String>,
}

/// A value in a manifest, or the file that contains it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WrittenBytes {
    Bytes(SecretBytes),
    /// A path, relative to the manifest.
    File(String),
}

impl ValueSetDocument {
    pub(crate) fn new(kind: ValueSetKind, metadata: Metadata, values: Option<&Values>) -> ValueSetDocument {
        let bytes = |value: &SecretBytes| WrittenBytes::Bytes(value.clone());
        let value = values.and_then(|values| values.get(UNNAMED)).map(bytes);
        let named = values.filter(|_| value.is_none());
        let data =
            named.map(|values| values.iter().map(|(key, value)| (key.clone(), bytes(value))).collect());
        ValueSetDocument {
            api_version: ApiVersion::V1,
            kind,
            metadata,
            value,
            data,
            env_file: None,
            folder: None,
        }
    }
}

pub(crate) fn document(kind: ValueSetKind) -> &'static Record<ValueSetDocument> {
    static CONFIG: LazyLock<Record<ValueSetDocument>> = LazyLock::new(|| {
        let about = "Named values that services use as environment variables or files. A change is a rollout of these services.";
        make("Config", about, ValueSetKind::Config, OneOf(&[("Config", ValueSetKind::Config)]))
    });
    static SECRET: LazyLock<Record<ValueSetDocument>> = LazyLock::new(|| {
        let about = "Like a config, but only `wharf secret get` shows its values, and only to administrators. Without `value`, `data`, `envFile` and `folder`, the secret keeps the values that `wharf secret set` has stored.";
        make("Secret", about, ValueSetKind::Secret, OneOf(&[("Secret", ValueSetKind::Secret)]))
    });
    match kind {
        ValueSetKind::Config => &CONFIG,
        ValueSetKind::Secret => &SECRET,
    }
}

fn make(
    name: &'static str,
    about: &'static str,
    kind: ValueSetKind,
    word: OneOf<ValueSetKind>,
) -> Record<ValueSetDocument> {
    let fields = Fields::<ValueSetDocument>::new()
        .required("kind", "The kind of object.", word, lens!(kind))
        .required("metadata", "The name, with labels and annotations.", metadata(), lens!(metadata))
        .optional("value", "A single value without a key.", value(), lens!(value))
        .optional(
            "data",
            "Several values by their keys, which are the paths of their files in a mount. A key with a final `/` and an empty value is an empty folder.",
            Table {
                key_what: "a relative path without `.`, `..` and control characters",
                key_pattern: KEY_PATTERN,
                key_is_good: |key| is_key(key) || is_folder_key(key),
                value: value(),
            },
            lens!(data),
        )
        .optional(
            "envFile",
            "A file such as `.env`, relative to the manifest. Each of its variables is a value, unless `data` has the same key.",
            ENV_FILE,
            lens!(env_file),
        )
        .optional(
            "folder",
            "A folder, relative to the manifest. Each file in it and in its subfolders is a value, unless `data` has the same key.",
            FOLDER,
            lens!(folder),
        );
    let base = ValueSetDocument { data: None, ..ValueSetDocument::new(kind, Metadata::base(), None) };
    Record::new(name, about, base, with_common(lens!(api_version), fields))
}

/// A value that is not a simple text, as written in a manifest.
#[derive(Clone, Debug, Default)]
struct Source {
    file: Option<String>,
    base64: Option<Vec<u8>>,
}

fn value() -> impl Shape<Value = WrittenBytes> {
    let fields = Fields::<Source>::new()
        .optional("file", "A file with the value. The path is relative to the manifest.", FILE, lens!(file))
        .optional("base64", "Bytes that are not text.", BASE64, lens!(base64));
    let record = Record::new("ValueSource", "The source of a value.", Source::default(), fields);
    OrText {
        text: TEXT,
        from_text: |text| WrittenBytes::Bytes(text.as_str().into()),
        to_text: |value| match value {
            WrittenBytes::Bytes(bytes) => {
                // Texts with NUL characters cannot be written as text.
                std::str::from_utf8(&bytes.0).ok().filter(|text| !text.contains('\0')).map(str::to_owned)
            }
            WrittenBytes::File(_) => None,
        },
        shape: Via {
            shape: record.exactly_one_of(&["file", "base64"]),
            into: |source: Source| match source {
                Source { file: Some(file), .. } => Some(WrittenBytes::File(file)),
                Source { base64, .. } => base64.map(|bytes| WrittenBytes::Bytes(bytes.into())),
            },
            from: |value, _| match value {
                WrittenBytes::Bytes(bytes) => Source { base64: Some(bytes.0.to_vec()), file: None },
                WrittenBytes::File(file) => Source { file: Some(file.clone()), base64: None },
            },
        },
    }
}

const FILE: Leaf<String> = Leaf { expected: "the path of a file such as `nginx.conf`", ..TEXT };

const FOLDER: Leaf<String> = Leaf { expected: "the path of a folder such as `nginx`", ..TEXT };

const ENV_FILE: Leaf<String> = Leaf { expected: "the path of a file such as `.env`", ..TEXT };

const BASE64: Leaf<Vec<u8>> = Leaf {
    expected: "base64",
    read: |scalar| {
        let without_lines: String = text(scalar)?.split_ascii_whitespace().collect();
        STANDARD.decode(without_lines).map_err(|_| Invalid::Value)
    },
    write: |bytes| json!(STANDARD.encode(bytes)),
    schema: || json!({ "type": "string", "pattern": r"^[A-Za-z0-9+/=\s]*$" }),
};

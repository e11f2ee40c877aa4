//! Reading of configs and secrets.

use std::collections::BTreeMap;

use model::{
    Declaration, SecretBytes, ValueSetDeclaration, ValueSetKey, ValueSetKind, Values,
    value_set::{MAX_SET_BYTES, UNNAMED, is_plain_key},
};

use super::{Inputs, resolve_namespace};
use crate::characters::corrected;
use crate::check;
use crate::describe::Metadata;
use crate::describe::value_set::{ValueSetDocument, WrittenBytes, document};
use crate::env_file::{self, EnvFile};
use crate::leaf::SHOWN;
use crate::path::Path;
use crate::reader::{Fault, Reader};
use crate::shape::Shape;
use crate::source_lines::Lines;
use crate::tree::{Node, Span, Value};

pub(super) fn read(
    kind: ValueSetKind,
    tree: &Node,
    inputs: &Inputs<'_>,
    reader: &mut Reader,
    lines: &Lines<'_>,
) -> Option<Declaration> {
    let mut document = document(kind).read(tree, reader)?;
    resolve_namespace(tree, inputs.namespace, &mut document.metadata.namespace, reader);
    let ValueSetDocument { metadata, value, data, env_file, folder, .. } = document;
    let field = ["data", "envFile"].into_iter().find(|field| tree.get(field).is_some()).unwrap_or("folder");
    let of_folder =
        folder.map(|folder| read_folder(&folder, tree, inputs, reader, lines).unwrap_or_default());
    let of_env = env_file.map(|file| read_env_file(&file, tree, inputs, reader, lines).unwrap_or_default());
    let of_file =
        of_folder.into_iter().chain(of_env).reduce(|first, second| first.into_iter().chain(second).collect());
    let data = data.or_else(|| of_file.as_ref().map(|_| BTreeMap::new()));
    let values = match (value, data) {
        (Some(_), Some(_)) => {
            let help = format!("give the single value a key in `data`, or remove `{field}`");
            let at = tree.at(&[field]).unwrap_or(tree).key_place();
            reader.fault_at(Path::of(field), at, format!("there are both `value` and `{field}`"), Some(help));
            None
        }
        (Some(value), None) => {
            let read = read_value(value, "value", tree.at(&["value"]), inputs, reader, lines);
            read.map(|value| Values::from([(UNNAMED.to_owned(), value)]))
        }
        (None, Some(data)) => {
            let read = |(key, value): (String, WrittenBytes)| {
                let node = tree.at(&["data", &key]);
                let value = read_value(value, &format!("data.{key}"), node, inputs, reader, lines)?;
                Some((key, value))
            };
            Some(of_file.into_iter().flatten().chain(data.into_iter().filter_map(read)).collect())
        }
        (None, None) => {
            if kind == ValueSetKind::Config && reader.faults.is_empty() {
                let help = "add `data: { name: text }`, or `value: text` for a single value".to_owned();
                reader.fault(tree.key_place(), "the config has no values".to_owned(), Some(help));
            }
            None
        }
    };
    if let Some(Err(reason)) = values.as_ref().filter(|_| reader.faults.is_empty()).map(check::values) {
        let at = tree.at(&[field]).or(tree.at(&["value"])).unwrap_or(tree).key_place();
        reader.fault(at, format!("the {} {reason}", kind.as_str()), None);
    }
    let Metadata { name, namespace, labels, annotations } = metadata;
    let key = ValueSetKey { kind, namespace, name };
    Some(Declaration::ValueSet(ValueSetDeclaration { key, labels, annotations, values, merge: false }))
}

/// Returns the files of the folder that `folder` names.
fn read_folder(
    folder: &str,
    tree: &Node,
    inputs: &Inputs<'_>,
    reader: &mut Reader,
    lines: &Lines<'_>,
) -> Option<Values> {
    let report = |reason| {
        let message = format!("`folder`: the folder {folder:?} cannot be read: {reason}");
        reader.fault(tree.get("folder").unwrap_or(tree).place(), message, None);
    };
    (inputs.read_folder)(lines.source_name, folder).map_err(report).ok()
}

/// Returns the variables of the file that `envFile` names.
fn read_env_file(
    file: &str,
    tree: &Node,
    inputs: &Inputs<'_>,
    reader: &mut Reader,
    lines: &Lines<'_>,
) -> Option<Values> {
    let (reason, help) = match (inputs.read_file)(lines.source_name, file) {
        Ok(bytes) => match env_file::parse(bytes, inputs.variable).and_then(EnvFile::into_values) {
            Ok(values) => return Some(values),
            Err(error) => (error.to_string(), Some(error.help().to_owned())),
        },
        Err(reason) => (reason, None),
    };
    let message = format!("`envFile`: the file {file:?} cannot be read: {reason}");
    reader.fault(tree.get("envFile").unwrap_or(tree).place(), message, help);
    None
}

/// Returns the bytes of a value, which can be in another file.
fn read_value(
    value: WrittenBytes,
    path: &str,
    node: Option<&Node>,
    inputs: &Inputs<'_>,
    reader: &mut Reader,
    lines: &Lines<'_>,
) -> Option<SecretBytes> {
    let file = match value {
        WrittenBytes::Bytes(bytes) => return Some(bytes),
        WrittenBytes::File(file) => file,
    };
    let problem = match (inputs.read_file)(lines.source_name, &file) {
        Ok(bytes) if bytes.len() <= MAX_SET_BYTES => return Some(bytes.into()),
        Ok(_) => format!("the file {file:?} has more than {MAX_SET_BYTES} bytes"),
        Err(reason) => format!("the file {file:?} cannot be read: {reason}"),
    };
    let at = node.and_then(|node| node.at(&["file"]).or(Some(node)))?;
    reader.fault(at.place(), format!("`{path}`: {problem}"), None);
    None
}

/// Removes the values of a secret from messages, which may be in the log of a pipeline.
pub(super) fn hide_values(tree: &Node, faults: &mut [Fault]) {
    if let Some(data) = tree.get("data").filter(|data| !matches!(data.value, Value::Map(_))) {
        // The suggestion for another form contains one of its values.
        let about = faults.iter_mut().filter(|fault| fault.at == data.place());
        about.for_each(|fault| fault.help = Some("write `NAME: value` on each line, without `-`".to_owned()));
    }
    let mut hidden = HiddenTexts::default();
    if let Some(value) = tree.get("value") {
        hidden.add_source(value);
    }
    match tree.get("data").map(|data| (data, &data.value)) {
        Some((_, Value::Map(entries))) => {
            for (key, node) in entries {
                if node.is_null() || !is_plain_key(key) {
                    hidden.keys.push(key);
                }
                hidden.add_source(node);
            }
        }
        Some((data, Value::Scalar(_) | Value::List(_))) => hidden.add(data),
        None => {}
    }
    faults.iter_mut().for_each(|fault| hidden.remove_from(fault));
}

/// The texts of a secret that messages must not contain.
#[derive(Default)]
struct HiddenTexts<'a> {
    /// Values with their positions. Only messages about them contain them.
    values: Vec<(Span, &'a str)>,
    /// Keys that may be values, as in `data: {hunter2}`.
    keys: Vec<&'a str>,
}

impl<'a> HiddenTexts<'a> {
    /// Adds a value, but not the path of its file.
    fn add_source(&mut self, node: &'a Node) {
        match &node.value {
            Value::Map(entries) => {
                let without_value =
                    entries.iter().filter(|(key, node)| node.is_null() && key != "file" && key != "base64");
                self.keys.extend(without_value.map(|(key, _)| key.as_str()));
                entries.iter().filter(|(key, _)| key != "file").for_each(|(_, node)| self.add(node));
            }
            Value::Scalar(_) | Value::List(_) => self.add(node),
        }
    }

    fn add(&mut self, node: &'a Node) {
        match &node.value {
            Value::Scalar(scalar) => self.values.push((node.place(), &scalar.text)),
            Value::List(items) => items.iter().for_each(|item| self.add(item)),
            Value::Map(entries) => entries.iter().for_each(|(_, node)| self.add(node)),
        }
    }

    fn remove_from(&self, fault: &mut Fault) {
        let about = self.values.iter().filter(|(at, _)| *at == fault.at).flat_map(|(_, text)| {
            // Messages contain the beginning of a long text, or the parts of `key:value`.
            let beginning = text.char_indices().nth(SHOWN).map_or(*text, |(end, _)| &text[..end]);
            let part = text.split_once(':').map(|(_, value)| value.trim().to_owned());
            let meant = corrected(text).map(|(_, meant)| meant);
            [Some((*text).to_owned()), Some(beginning.to_owned()), part, meant]
        });
        let about: Vec<String> =
            about.flatten().chain(self.keys.iter().map(|key| (*key).to_owned())).collect();
        for hidden in about.into_iter().filter(|text| !text.is_empty()) {
            let escaped = format!("{hidden:?}");
            for text in [Some(&mut fault.message), fault.help.as_mut()].into_iter().flatten() {
                *text = text.replace(escaped.trim_matches('"'), "…").replace(&hidden, "…");
            }
        }
    }
}

//! Views of configs, secrets and namespaces.

use std::collections::BTreeMap;

use manifest::{DeclaredValues, Form};
use model::{Namespace, ValueSet, ValueSetKind};
use proto::{v1, values_from_wire};
use serde::Serialize;
use serde_json::json;

use super::{Time, WithStatus};
use crate::{display, namespaces::NamespaceView};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ValueSetStatus {
    pub version: u64,
    pub created_at: Time,
    pub changed_at: Time,
    /// In bytes, by key.
    pub sizes: BTreeMap<String, u64>,
    pub used_by: Vec<String>,
}

/// A config with its values if the server has sent them, or a secret with the sizes of its values.
pub fn value_set(set: &ValueSet, found: &v1::ValueSetStatus) -> WithStatus<ValueSetStatus> {
    let ValueSet { key, labels, annotations, .. } = set;
    let values = values_from_wire(found.values.clone());
    let values = (key.kind == ValueSetKind::Config).then_some(&values);
    let status = ValueSetStatus {
        version: set.version.0,
        created_at: Time(set.created_at),
        changed_at: Time(set.changed_at),
        sizes: found.sizes.clone(),
        used_by: found.users.iter().map(display::service_name).collect(),
    };
    WithStatus {
        manifest: manifest::values_to_json(DeclaredValues { key, labels, annotations, values }),
        status,
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceStatus {
    pub declared: bool,
    pub version: Option<u64>,
    pub created_at: Option<Time>,
    pub changed_at: Option<Time>,
    pub services: u32,
    pub without_rules: Vec<String>,
    /// By the field of `limits` in manifests.
    pub usage: BTreeMap<&'static str, LimitUsage>,
    /// `grants` or `ci`, if the namespace is restricted.
    pub restricted_by: Option<String>,
    /// The number of previews that have the settings of this namespace.
    pub previews: u32,
    pub preview: Option<PreviewStatus>,
    /// Whether all its contents are being deleted.
    pub deleting: bool,
}

/// Amounts are thousandths of a core, bytes, or pieces.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitUsage {
    pub used: u64,
    pub limit: Option<u64>,
    /// The containers or volumes without a limit of their own.
    pub unlimited: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PreviewStatus {
    /// The namespace whose settings the preview has.
    pub of: String,
    /// These settings, as in a manifest.
    pub spec: serde_json::Value,
    pub expires_at: Option<Time>,
}

fn namespace_manifest(declared: &Namespace) -> serde_json::Value {
    manifest::namespace_to_json(declared.into(), Form::Short)
}

/// The manifest contains only the name if the namespace was not declared.
pub fn namespace(found: &NamespaceView) -> WithStatus<NamespaceStatus> {
    let declared = found.declared.as_ref();
    let manifest = match declared {
        Some(declared) => namespace_manifest(declared),
        None => json!({ "apiVersion": "wharf/v1", "kind": "Namespace", "metadata": { "name": found.name } }),
    };
    let usage = found.uses.iter().map(|(quantity, of)| {
        (quantity.as_str(), LimitUsage { used: of.used, limit: of.limit, unlimited: of.unlimited.clone() })
    });
    let status = NamespaceStatus {
        declared: declared.is_some(),
        version: declared.map(|declared| declared.version.0),
        created_at: declared.map(|declared| Time(declared.created_at)),
        changed_at: declared.map(|declared| Time(declared.changed_at)),
        services: found.services,
        without_rules: found.without_rules.iter().map(display::service_name).collect(),
        usage: usage.collect(),
        restricted_by: found.restricted_by.clone(),
        previews: found.previews,
        preview: found.parent.as_ref().map(|parent| PreviewStatus {
            of: parent.name.to_string(),
            spec: namespace_manifest(parent)["spec"].take(),
            expires_at: found.expires_at.map(Time),
        }),
        deleting: found.is_clearing,
    };
    WithStatus { manifest, status }
}

//! The forms of a mount in a manifest.
//!
//! The translation builds these types, and serializes each mount when it is complete. Later rules read them back from
//! the draft, because `x-wharf` can add mounts. Fields that no rule needs are not read: users can spell them in several
//! ways, and the parser of manifests checks them.

use std::collections::BTreeMap;

use model::{Name, ValueSetKind};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Mount {
    pub target: String,
    #[serde(flatten)]
    pub form: Form,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(crate) enum Form {
    Volume(Volume),
    Values(Values),
    Image {
        image: String,
        #[serde(default)]
        sub_path: String,
    },
    OfNode(OfNode),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    #[serde(rename = "volume")]
    pub name: String,
    #[serde(default)]
    pub read_only: bool,
    #[serde(default)]
    pub shared: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_write: bool,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub sub_path: Option<String>,
    #[serde(rename = "size", skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

/// The files of a config or secret.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Values {
    #[serde(flatten)]
    pub set: ValueSet,
    #[serde(flatten, skip_deserializing)]
    pub usual: Access,
    /// The entries that differ from `usual`.
    #[serde(skip_deserializing, skip_serializing_if = "BTreeMap::is_empty")]
    pub access: BTreeMap<String, Access>,
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub executable: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ValueSet {
    Config(String),
    Secret(String),
}

#[derive(Clone, Default, Serialize)]
pub(crate) struct Access {
    /// Octal, such as `0644`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A source that the node provides, without an object in the cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub(crate) enum OfNode {
    HostPath {
        path: String,
        read_only: bool,
        #[serde(default)]
        create: bool,
        #[serde(default)]
        pin: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        exclusive: bool,
    },
    Nfs {
        server: String,
        path: String,
        read_only: bool,
    },
    Tmpfs {
        #[serde(rename = "size")]
        size_bytes: u64,
    },
}

impl Mount {
    /// Returns `None` for a mount of `x-wharf` that has none of these forms.
    pub(crate) fn read(json: &Json) -> Option<Mount> {
        Mount::deserialize(json).ok()
    }

    pub(crate) fn volume(&self) -> Option<&Volume> {
        if let Form::Volume(volume) = &self.form { Some(volume) } else { None }
    }

    /// Returns its volume, if that exists before anything is written to it.
    pub(crate) fn immediate_volume(&self) -> Option<&Volume> {
        self.volume().filter(|volume| !volume.on_write)
    }

    /// Whether it brings files from a deploy.
    pub(crate) fn has_files(&self) -> bool {
        match &self.form {
            Form::Values(Values { set: ValueSet::Config(name), .. }) => name != "empty",
            Form::Values(_) | Form::Image { .. } => true,
            Form::Volume(_) | Form::OfNode(_) => false,
        }
    }
}

impl From<Mount> for Json {
    fn from(mount: Mount) -> Json {
        serde_json::to_value(mount).expect("all keys are texts")
    }
}

impl Values {
    pub(super) fn of(kind: ValueSetKind, name: &Name) -> Values {
        let set = match kind {
            ValueSetKind::Config => ValueSet::Config(name.to_string()),
            ValueSetKind::Secret => ValueSet::Secret(name.to_string()),
        };
        Values { set, usual: Access::default(), access: BTreeMap::new(), executable: Vec::new() }
    }
}

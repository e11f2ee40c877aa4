//! The `metadata` of views and of answers about network policies.

use serde::Serialize;

/// The name and namespace of an object that has no manifest.
#[derive(Clone, Debug, Serialize)]
pub struct Metadata {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl Metadata {
    pub fn new(name: impl ToString, namespace: impl ToString) -> Metadata {
        Metadata { name: name.to_string(), namespace: Some(namespace.to_string()) }
    }

    pub fn without_namespace(name: &str) -> Metadata {
        Metadata { name: name.to_owned(), namespace: None }
    }
}

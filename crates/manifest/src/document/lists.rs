//! Manifests in lists: `wharf get -o yaml` prints one for several objects, and Kubernetes tools write `kind: List`.

use crate::reader::Fault;
use crate::tree::{Node, Value};

/// Replaces lists of manifests by their items.
pub(super) fn expand(documents: Vec<Node>, faults: &mut Vec<Fault>) -> Vec<Node> {
    let mut expanded = Vec::with_capacity(documents.len());
    for document in documents {
        match items(&document) {
            None => expanded.push(document),
            Some(items) => match items.iter().find(|item| !is_object(item)) {
                None => expanded.extend(items.iter().cloned()),
                Some(other) => faults.push(Fault {
                    message: "this item of the list is not a manifest".to_owned(),
                    at: other.place(),
                    related: None,
                    help: Some("each one has `apiVersion: wharf/v1` and `kind`; services, jobs, configs and secrets can be applied".to_owned()),
                }),
            },
        }
    }
    expanded
}

/// Returns the items if the document is a list of objects.
fn items(document: &Node) -> Option<&[Node]> {
    let list = match &document.value {
        Value::List(_) => document,
        // `kind: List`, and the output of stale reads.
        Value::Map(_) if !is_object(document) || is_list_of_kubernetes(document) => {
            // The output of `wharf get all` has a list for each kind.
            document.get("items").or_else(|| document.get("services"))?
        }
        Value::Map(_) | Value::Scalar(_) => return None,
    };
    match &list.value {
        Value::List(items) => Some(items),
        // The services of a Compose file.
        Value::Map(_) | Value::Scalar(_) => None,
    }
}

fn is_object(node: &Node) -> bool {
    node.get("apiVersion").or(node.get("kind")).is_some()
}

fn is_list_of_kubernetes(node: &Node) -> bool {
    node.get("kind").is_some_and(|kind| matches!(&kind.value, Value::Scalar(kind) if kind.text == "List"))
}

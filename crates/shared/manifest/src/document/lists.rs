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
                None => expanded.extend(items.iter().copied().cloned()),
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
fn items(document: &Node) -> Option<Vec<&Node>> {
    let lists = match &document.value {
        Value::List(_) => vec![document],
        // `kind: List`, the output of stale reads, and that of `wharf get all`, which has a list for each kind.
        Value::Map(_) if !is_object(document) || is_list_of_kubernetes(document) => {
            ["items", "services", "jobs"].into_iter().filter_map(|key| document.get(key)).collect()
        }
        Value::Map(_) | Value::Scalar(_) => return None,
    };
    let mut all = Vec::new();
    for list in &lists {
        match &list.value {
            Value::List(items) => all.extend(items),
            // The services of a Compose file.
            Value::Map(_) | Value::Scalar(_) => return None,
        }
    }
    (!lists.is_empty()).then_some(all)
}

fn is_object(node: &Node) -> bool {
    node.get("apiVersion").or(node.get("kind")).is_some()
}

fn is_list_of_kubernetes(node: &Node) -> bool {
    node.get("kind").is_some_and(|kind| matches!(&kind.value, Value::Scalar(kind) if kind.text == "List"))
}

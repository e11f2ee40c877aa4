//! Errors that stay with their service, so that commands which do not use it still work. Start at [`separate`].
//!
//! Invariant: a service without a fault that counts for it has the same translation as after the repair of all faults.

use std::collections::BTreeMap;

use manifest::Problem;
use model::Name;

use super::Context;
use crate::{Node, Value};

/// The keys of a service that the translation of other services reads too.
const SHARED: &str = "image build volumes volumes_from networks network_mode ports expose labels links depends_on \
    deploy scale container_name hostname x-wharf";

/// The keys that decide which image a service has.
const OF_IMAGES: &str = "image build platform pull_policy x-wharf";

/// An error in one service. The translation of that service lacks the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its name in the files.
    pub service: String,
    /// The service of wharf that it is, or is part of. `None` if it is left out.
    pub workload: Option<Name>,
    /// Whether the value can change other services or their routes, so that no service may be deployed.
    pub is_shared: bool,
    pub concerns_image: bool,
    pub problem: Problem,
}

/// An error with its service and the key below that.
pub(super) type Found = (String, String, Problem);

/// The errors by the addresses of the values that they are about. Aliases of one value have the same position.
pub(super) type Subjects = BTreeMap<*const Node, Vec<Problem>>;

impl Fault {
    pub(super) fn new(context: &Context<'_>, service: &str, key: &str, problem: &Problem) -> Fault {
        let is_in = |keys: &str| keys.split(' ').any(|listed| listed == key);
        Fault {
            service: service.to_owned(),
            workload: context.workloads.of_service(service).map(|workload| workload.name.clone()),
            // All settings of Traefik can restrict the access to other services.
            is_shared: is_in(SHARED)
                || context.traefik_files.proxies.iter().any(|proxy| proxy.key == service),
            concerns_image: is_in(OF_IMAGES),
            problem: problem.clone(),
        }
    }
}

/// Returns a project without the values of its services that have errors, and these errors.
pub(super) fn separate(root: &Node, subjects: &Subjects) -> (Node, Vec<Found>) {
    let mut found = Vec::new();
    let without_faults = |name: &str, service: &Node, found: &mut Vec<Found>| {
        filtered(service, |key, value| {
            let mut is_sound = |problems: Vec<&Problem>| {
                found.extend(
                    problems.iter().map(|problem| (name.to_owned(), key.to_owned(), (*problem).clone())),
                );
                problems.is_empty()
            };
            is_sound(about(value, subjects).collect()).then(|| {
                filtered(value, |_, part| {
                    let source = part
                        .get("source")
                        .and_then(Node::text)
                        .filter(|_| ["configs", "secrets"].contains(&key));
                    let definition = source.and_then(|source| root.at(&[key, source]));
                    let problems =
                        [part].into_iter().chain(definition).flat_map(|node| within(node, subjects));
                    is_sound(problems.collect()).then(|| part.clone())
                })
            })
        })
    };
    let rest = filtered(root, |section, node| match section {
        "services" => Some(filtered(node, |name, service| Some(without_faults(name, service, &mut found)))),
        _ => Some(node.clone()),
    });
    (rest, found)
}

fn about<'a>(node: &Node, subjects: &'a Subjects) -> impl Iterator<Item = &'a Problem> + use<'a> {
    subjects.get(&std::ptr::from_ref(node)).into_iter().flatten()
}

fn within<'a>(node: &Node, subjects: &'a Subjects) -> Vec<&'a Problem> {
    let parts = node.items().iter().chain(node.entries().map(|(_, part)| part));
    about(node, subjects).chain(parts.flat_map(|part| within(part, subjects))).collect()
}

/// Returns a copy in which a function has replaced or removed each entry or item. Items have an empty key.
fn filtered(node: &Node, mut replace: impl FnMut(&str, &Node) -> Option<Node>) -> Node {
    let value = match &node.value {
        Value::Map(entries) => Value::Map(
            entries.iter().filter_map(|(key, part)| Some((key.clone(), replace(key, part)?))).collect(),
        ),
        Value::List(items) => Value::List(items.iter().filter_map(|item| replace("", item)).collect()),
        Value::Null | Value::Scalar(_) => node.value.clone(),
    };
    let Node { at, key_at, merge, is_integer, .. } = node;
    Node { value, at: at.clone(), key_at: key_at.clone(), merge: *merge, is_integer: *is_integer }
}

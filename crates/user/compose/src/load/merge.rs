//! Merges a later value into an earlier one. Source: the chapter "Merge and override" of the Compose specification.
//!
//! Maps are merged, lists are appended, and scalars are replaced. [`rule`] has the exceptions. Items of a list that
//! replace each other stay until [`remove_duplicates`].

use std::collections::BTreeMap;

use super::edit::unique;
use crate::tree::{Merge, Node, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// A null value keeps the earlier one.
    Combine,
    Replace,
    /// Replace if the drivers differ, because the options belong to the driver.
    Logging,
}

fn rule(path: &[&str]) -> Rule {
    match path {
        ["services", _, "command" | "entrypoint"]
        | ["services", _, "healthcheck", "test"]
        | ["services", _, "environment" | "labels" | "annotations" | "sysctls" | "ulimits", _]
        | ["services", _, "build", "args" | "labels" | "additional_contexts", _]
        | ["services", _, "deploy", "labels", _]
        | ["networks" | "volumes", _, "labels", _] => Rule::Replace,
        ["services", _, "logging"] => Rule::Logging,
        _ => Rule::Combine,
    }
}

/// Merges the values at a path. The result keeps the tags of `later`, because they also apply to earlier files.
pub(super) fn merge(earlier: &mut Node, mut later: Node, path: &[&str]) {
    let drivers = earlier.text_at("driver").zip(later.text_at("driver"));
    let replaces = match rule(path) {
        Rule::Combine => false,
        Rule::Replace => true,
        Rule::Logging => drivers.is_some_and(|(first, second)| first != second),
    };
    match (&mut earlier.value, &mut later.value) {
        _ if replaces || later.merge != Merge::Combine => *earlier = later,
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => items.append(more),
        (Value::Map(entries), Value::Map(more)) => {
            let indexes: BTreeMap<String, usize> =
                entries.iter().enumerate().map(|(index, (key, _))| (key.clone(), index)).collect();
            for (key, node) in more.drain(..) {
                match indexes.get(&key) {
                    Some(index) => merge(&mut entries[*index].1, node, &[path, &[key.as_str()]].concat()),
                    None => entries.push((key, node)),
                }
            }
        }
        _ => *earlier = later,
    }
}

/// Removes the tags of a tree, and the values that `!reset` marks.
pub(super) fn remove_tags(node: &mut Node) {
    node.merge = Merge::Combine;
    node.retain(|_, node| node.merge != Merge::Reset);
    node.items_mut().iter_mut().for_each(remove_tags);
    node.entries_mut().iter_mut().for_each(|(_, node)| remove_tags(node));
}

/// Keeps the last of the items that mean the same in the lists of a service, such as mounts with one target.
pub(super) fn remove_duplicates(service: &mut Node) {
    for (key, node) in service.entries_mut() {
        match (key.as_str(), &mut node.value) {
            ("command" | "entrypoint" | "healthcheck", _) => {}
            (key, _) if key.starts_with("x-") => {}
            (key, Value::List(items)) => *items = unique(items.drain(..), |item| identity(key, item)),
            (_, Value::Map(_)) => remove_duplicates(node),
            (_, Value::Null | Value::Scalar(_)) => {}
        }
    }
}

fn identity(list: &str, item: &Node) -> Option<String> {
    let identity = match list {
        "volumes" | "devices" | "secrets" | "configs" => item.text_at("target").or(item.text_at("source")),
        "env_file" => item.text_at("path"),
        "tmpfs" => item.text()?.split(':').next(),
        "ports" if item.is_map() => {
            let parts = ["published", "target", "protocol"].map(|key| item.text_at(key).unwrap_or_default());
            return Some(format!("{} {}", item.text_at("host_ip").unwrap_or("0.0.0.0"), parts.join(" ")));
        }
        _ => item.text(),
    };
    identity.map(str::to_owned)
}

//! Expands the short forms of one document, and makes its paths absolute.
//!
//! Null values stay, because they have a meaning for merging. Defaults are added only inside the items of lists,
//! which a later file cannot change in part.

use std::path::Path;

use super::{context::Context, edit::unique_map, mounts, paths, ports, words};
use crate::{Node, Scalar, Value};

/// The top-level maps of what services refer to by name.
pub(super) const RESOURCES: [&str; 4] = ["networks", "volumes", "configs", "secrets"];

/// `directory` is the folder that the paths of the document are relative to.
pub(super) fn document(root: &mut Node, directory: &Path, context: &mut Context<'_>) {
    if !root.is_map() {
        return context.expected(root, "a Compose file", "a map with `services`");
    }
    let mut expander = Expander { directory, context };
    for (section, node) in root.entries_mut() {
        let is_resource = RESOURCES.contains(&section.as_str());
        if (is_resource || section == "services") && expander.is_map(node, section) {
            for (name, node) in node.entries_mut() {
                match expander.is_map(node, name) {
                    true if is_resource => expander.resource(node),
                    true => expander.entries(node, Expander::service),
                    false => {}
                }
            }
        }
    }
}

struct Expander<'a, 'b> {
    directory: &'a Path,
    context: &'a mut Context<'b>,
}

impl Expander<'_, '_> {
    /// Expands each entry of a map that has a value.
    fn entries(&mut self, map: &mut Node, expand: fn(&mut Self, &str, &mut Node)) {
        for (key, node) in map.entries_mut().iter_mut().filter(|(_, node)| !node.is_null()) {
            expand(self, key, node);
        }
    }

    fn service(&mut self, key: &str, node: &mut Node) {
        match key {
            "command" | "entrypoint" if self.context.is_unresolved(node) => {}
            "command" | "entrypoint" => words::expand(node, self.context),
            "environment" | "labels" | "annotations" | "sysctls" => self.pairs(key, node),
            "extra_hosts" => self.hosts(node),
            "dns" | "dns_search" | "tmpfs" => {
                let items = as_list(node).iter().filter(|item| item.text() != Some("")).cloned();
                node.value = Value::List(items.collect());
            }
            "env_file" | "label_file" => as_list(node).iter_mut().for_each(|file| self.env_file(file)),
            "depends_on" => {
                let started = [("condition", "service_started"), ("required", "true")];
                self.names(key, node, |item| item.map(started.map(|(key, text)| (key, item.literal(text)))));
            }
            "networks" | "models" => self.names(key, node, |item| item.map([])),
            "ports" if self.is_list(node, key) => ports::expand(node, self.context),
            "volumes" | "devices" | "secrets" | "configs" if self.is_list(node, key) => {
                for item in node.items_mut() {
                    match key {
                        _ if self.context.is_unresolved(item) => {}
                        "volumes" => mounts::volume(item, self.directory, self.context),
                        "devices" => mounts::device(item, self.context),
                        "secrets" => mounts::file(item, Some("/run/secrets"), self.context),
                        _ => mounts::file(item, Some("/"), self.context),
                    }
                }
            }
            "build" => {
                wrap_text(node, "context");
                self.entries(node, Expander::build);
            }
            "extends" => {
                wrap_text(node, "service");
                paths::resolve_at(node, "file", self.directory, self.context);
            }
            "healthcheck" => {
                if let Some(test) = node.get_mut("test").filter(|test| test.text().is_some()) {
                    test.value = Value::List(vec![test.literal("CMD-SHELL"), test.with(test.value.clone())]);
                }
            }
            "deploy" => self.entries(node, Expander::labels),
            "pre_start" | "post_start" | "pre_stop" => {
                node.items_mut().iter_mut().for_each(|hook| self.entries(hook, Expander::hook));
            }
            "gpus" if node.text() == Some("all") => {
                node.value = Value::List(vec![node.map([("count", node.literal("all"))])]);
            }
            _ => {}
        }
    }

    fn build(&mut self, key: &str, node: &mut Node) {
        match key {
            "context" if !node.text().is_some_and(paths::is_remote) => {
                paths::resolve(node, self.directory, self.context);
            }
            "args" | "labels" => self.pairs(key, node),
            "additional_contexts" | "ssh" => {
                self.pairs(key, node);
                self.entries(node, |expander, _, path| expander.build("context", path));
            }
            "extra_hosts" => self.hosts(node),
            "secrets" => node.items_mut().iter_mut().for_each(|item| mounts::file(item, None, self.context)),
            _ => {}
        }
    }

    fn hook(&mut self, key: &str, node: &mut Node) {
        if matches!(key, "command" | "environment") {
            self.service(key, node);
        }
    }

    fn labels(&mut self, key: &str, node: &mut Node) {
        if key == "labels" {
            self.pairs(key, node);
        }
    }

    fn resource(&mut self, resource: &mut Node) {
        self.entries(resource, Expander::labels);
        paths::resolve_at(resource, "file", self.directory, self.context);
        let Some(external) = resource.get_mut("external").filter(|external| external.is_map()) else {
            return;
        };
        let name = external.remove("name");
        external.value = external.literal("true").value;
        match (name, resource.text_at("name")) {
            (Some(name), Some(other)) if name.text() != Some(other) => {
                let help = "write the name once, as `name`, and `external: true`";
                self.context.error(&name.at, "this name differs from the `name` beside `external`", help);
            }
            (Some(name), _) => resource.set("name", name),
            (None, _) => {}
        }
    }

    /// Converts a list of `NAME=value` to a map. A name alone has a null value.
    fn pairs(&mut self, key: &str, node: &mut Node) {
        const FORMS: &str = "a map, or a list of `NAME=value`";
        match &node.value {
            Value::List(items) => {
                let entries = items.iter().filter(|item| item.text() != Some(""));
                node.value = unique_map(entries.filter_map(|item| self.pair(item)).collect::<Vec<_>>());
            }
            Value::Map(entries) => {
                for (name, value) in entries.iter().filter(|(_, value)| value.is_list() || value.is_map()) {
                    let help = "put it in quotes if it begins with `[` or `{`";
                    self.context.error(&value.at, format!("the value of `{name}` has to be a text"), help);
                }
            }
            Value::Null | Value::Scalar(_) => self.context.expected(node, &format!("`{key}`"), FORMS),
        }
    }

    fn pair(&mut self, item: &Node) -> Option<(String, Node)> {
        let Some(Scalar { text, variables }) = item.scalar() else {
            let help =
                "write `- NAME=value`, in quotes if it contains `: `, or `NAME: value` without the dashes";
            self.context.error(&item.at, "this item is not a text", help);
            return None;
        };
        Some(match text.split_once('=') {
            Some((name, value)) => {
                let value = Scalar { text: value.to_owned(), variables: variables.clone() };
                (name.to_owned(), item.with(Value::Scalar(value)))
            }
            None => (text.clone(), item.with(Value::Null)),
        })
    }

    /// Converts a list of names to a map, whose values `value` makes from the items.
    fn names(&mut self, key: &str, node: &mut Node, value: impl Fn(&Node) -> Node) {
        let entry = |item: &Node| Some((item.text()?.to_owned(), value(item)));
        match node.items().iter().map(entry).collect::<Option<Vec<_>>>() {
            Some(entries) if node.is_list() => node.value = unique_map(entries),
            _ if node.is_map() => {
                for (name, node) in node.entries() {
                    self.is_map(node, name);
                }
            }
            _ => self.context.expected(node, &format!("`{key}`"), "a list of names, or a map"),
        }
    }

    /// Converts all forms of `extra_hosts` to a list of `HOST=ADDRESS`.
    fn hosts(&mut self, node: &mut Node) {
        let mut written: Vec<(Option<(String, String)>, Node)> = Vec::new();
        for (host, addresses) in node.entries_mut() {
            let entry =
                |address: &Node| (address.text().map(|it| (host.clone(), it.to_owned())), address.clone());
            written.extend(as_list(addresses).iter().map(entry));
        }
        for item in if node.is_map() { &mut [] } else { as_list(node) } {
            let parts = item.text().and_then(|text| text.split_once('=').or_else(|| text.split_once(':')));
            written
                .push((parts.map(|(host, addresses)| (host.to_owned(), addresses.to_owned())), item.clone()));
        }
        let mut hosts = Vec::new();
        for (parts, item) in written {
            let Some((host, addresses)) = parts.filter(|(host, _)| (1..=253).contains(&host.len())) else {
                self.context.expected(&item, "an extra host", "like `name=192.0.2.1`");
                continue;
            };
            let host = |address: &str| item.literal(format!("{host}={}", address.trim_matches(['[', ']'])));
            let items = addresses.split(',').map(host);
            hosts.extend(items.map_while(|host| self.context.spend(host.size(), &item.at).map(|()| host)));
        }
        node.value = Value::List(hosts);
    }

    fn env_file(&mut self, file: &mut Node) {
        wrap_text(file, "path");
        match file.text_at("path") {
            None => self.context.expected(file, "this file", "a path, or a map with `path`"),
            // That is an error of the commands that read the file.
            Some("") => {}
            Some(_) => paths::resolve_at(file, "path", self.directory, self.context),
        }
    }

    /// Whether the value of a key is a map. Reports other values except null.
    fn is_map(&mut self, node: &Node, key: &str) -> bool {
        if !node.is_map() && !node.is_null() {
            self.context.expected(node, &format!("`{key}`"), "a map");
        }
        node.is_map()
    }

    fn is_list(&mut self, node: &Node, key: &str) -> bool {
        if !node.is_list() {
            self.context.expected(node, &format!("`{key}`"), "a list, whose items begin with `- `");
        }
        node.is_list()
    }
}

/// Replaces a text by a map in which it is the value of a key.
pub(super) fn wrap_text(node: &mut Node, key: &str) {
    if node.text().is_some() {
        node.value = node.map([(key, node.with(node.value.clone()))]).value;
    }
}

/// Makes a single value the only item of a list, and returns the items.
pub(super) fn as_list(node: &mut Node) -> &mut [Node] {
    if !node.is_list() && !node.is_null() {
        node.value = Value::List(vec![node.with(node.value.clone())]);
    }
    node.items_mut()
}

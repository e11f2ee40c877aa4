//! A project as `docker compose config` prints it. The result is a Compose file with the same meaning.

use serde_json::{Map, Value as Json};

use crate::{Node, Project, Value};

/// The keys whose values are numbers or booleans. All other scalars are texts.
const TYPED: &str = "target replicas scale retries parallelism max_attempts max_failure_ratio max_replicas_per_node \
    count cpus cpu_shares pids pids_limit soft hard priority oom_score_adj init privileged read_only stdin_open tty \
    required restart external internal attachable enable_ipv6 disable create_host_path nocopy no_cache pull";

/// The maps whose keys the user chooses.
const FREE: [&str; 7] = ["environment", "labels", "annotations", "args", "sysctls", "driver_opts", "options"];

impl Project {
    pub fn canonical(&self) -> Json {
        let mut document = Map::from_iter([("name".to_owned(), self.name.as_str().into())]);
        for (section, node) in self.root.entries().filter(|(key, _)| !["name", "version"].contains(key)) {
            let mut value = write(section, node);
            if ["networks", "volumes", "configs", "secrets"].contains(&section) {
                for (key, resource) in value.as_object_mut().into_iter().flatten() {
                    self.complete(key, resource);
                }
            }
            if section == "services" {
                value.as_object_mut().into_iter().flat_map(Map::values_mut).for_each(complete_service);
            }
            document.insert(section.to_owned(), value);
        }
        document.into()
    }

    /// Gives a resource its name under Docker, and removes a value that comes from a variable.
    fn complete(&self, key: &str, resource: &mut Json) {
        let Some(resource) = resource.as_object_mut() else { return };
        let is_external = resource.get("external") == Some(&Json::Bool(true));
        let name = if is_external { key.to_owned() } else { format!("{}_{key}", self.name) };
        resource.entry("name").or_insert(name.into());
        if resource.contains_key("environment") {
            resource.shift_remove("content");
        }
    }
}

/// Writes defaults as Compose does.
fn complete_service(service: &mut Json) {
    for port in service.get_mut("ports").and_then(Json::as_array_mut).into_iter().flatten() {
        let Some(port) = port.as_object_mut() else { continue };
        port.entry("mode").or_insert("ingress".into());
        for key in ["protocol", "published", "target", "host_ip", "mode"] {
            if let Some(value) = port.shift_remove(key) {
                port.shift_insert(0, key.to_owned(), value);
            }
        }
    }
    for (_, network) in service.get_mut("networks").and_then(Json::as_object_mut).into_iter().flatten() {
        if network.as_object().is_some_and(Map::is_empty) {
            *network = Json::Null;
        }
    }
}

fn write(key: &str, node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Scalar(scalar) => {
            let is_typed = TYPED.split(' ').any(|typed| typed == key) || key == "mode" && node.is_integer;
            let typed = scalar.text.parse::<Json>().ok().filter(|json| json.is_number() || json.is_boolean());
            typed.filter(|_| is_typed).unwrap_or_else(|| scalar.text.replace('$', "$$").into())
        }
        Value::List(items) => items.iter().map(|item| write(key, item)).collect(),
        Value::Map(entries) => {
            let entry = |(name, value): &(String, Node)| {
                (name.clone(), write(if FREE.contains(&key) { key } else { name }, value))
            };
            entries.iter().map(entry).collect()
        }
    }
}

//! A project as `docker compose config` prints it. The result is a Compose file with the same meaning.

use serde_json::{Map, Value as Json};

use crate::{Node, Project, Value};

/// The keys whose values are numbers or booleans. All other scalars are texts.
const TYPED: &str = "replicas scale retries parallelism max_attempts max_failure_ratio max_replicas_per_node count cpus \
    cpu_shares pids pids_limit priority gw_priority weight context_size oom_score_adj init privileged read_only \
    stdin_open tty required external internal attachable enable_ipv6 disable create_host_path nocopy no_cache pull \
    use_api_socket initial_sync";

/// The maps of texts whose keys the user chooses.
const FREE: &str = "environment labels annotations args sysctls driver_opts options aux_addresses";

impl Project {
    pub fn canonical(&self) -> Json {
        let mut document = Map::from_iter([("name".to_owned(), self.name.as_str().into())]);
        for (section, node) in self.root.entries().filter(|(key, _)| !["name", "version"].contains(key)) {
            let mut value = self.write(&[section], node);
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
        // Docker would pass it to the driver.
        let options = resource.get_mut("driver_opts").and_then(Json::as_object_mut);
        if let Some(mark) = options.and_then(|options| options.shift_remove("x-relative")) {
            resource.insert("x-relative".to_owned(), mark);
        }
    }

    /// The items of a list have the path of the list.
    fn write(&self, path: &[&str], node: &Node) -> Json {
        match &node.value {
            Value::Null => Json::Null,
            Value::Scalar(scalar) if self.reading.no_interpolate => {
                typed(path, node).unwrap_or_else(|| scalar.text.as_str().into())
            }
            Value::Scalar(scalar) => {
                typed(path, node).unwrap_or_else(|| scalar.text.replace('$', "$$").into())
            }
            Value::List(items) => items.iter().map(|item| self.write(path, item)).collect(),
            Value::Map(entries) => entries
                .iter()
                .map(|(key, value)| (key.clone(), self.write(&[path, &[key]].concat(), value)))
                .collect(),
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

/// Returns a scalar as a number or a boolean, if its place needs that.
fn typed(path: &[&str], node: &Node) -> Option<Json> {
    let is_in = |keys: &str, key: &str| keys.split(' ').any(|listed| listed == key);
    let is_typed = match *path {
        ["services", _, "volumes", "tmpfs", "mode"] => {
            return u32::from_str_radix(node.text()?, 8).ok().map(Json::from);
        }
        ["services", _, "ports", "target"] | ["services", _, "depends_on", _, "restart"] => true,
        ["services", _, "ulimits", ..] | ["services", _, "build", "ulimits", ..] => true,
        // The user has chosen the name before the key.
        [_, _, key] | ["services", _, "depends_on" | "networks", _, key] => is_in(TYPED, key),
        [.., parent, key] => !is_in(FREE, parent) && (is_in(TYPED, key) || key == "mode" && node.is_integer),
        _ => false,
    };
    let number = node.text().filter(|_| is_typed)?.parse::<Json>().ok().filter(Json::is_number);
    number.or_else(|| node.boolean().map(Json::from))
}

//! Advice for the short forms and fields of Compose files, with the values of the manifest.
//!
//! Advice keeps every restriction of the original, such as an address or `ro`, or says that wharf does not have it.

use serde_json::json;

use crate::leaf::meant::meant_bytes;
use crate::path::Path;
use crate::tree::{Kind, Node, Value};
use crate::yaml::{inline, scalar};

/// Returns how to write a text or number as the record that is needed in its place.
pub(crate) fn short_form(record: &str, node: &Node) -> Option<String> {
    let text = text(node)?;
    match record {
        "StartupProbe" | "ReadinessProbe" | "LivenessProbe" if text.starts_with('/') => {
            Some(format!("write `{{ http: {{ port: http, path: {} }} }}`", scalar(text)))
        }
        "Port" => port(text),
        "Mount" => mount(text),
        "HostPath" if text.starts_with('/') => {
            Some(format!("write `hostPath: {{ path: {} }}`", scalar(text)))
        }
        "HostPath" => Some(format!("write `hostPath: {{ path: PATH }}`{}", instead_of_path(text))),
        "Restart" => {
            let policy = match text.split(':').next()? {
                "always" | "unless-stopped" => "always",
                "on-failure" => "on-failure",
                "no" | "never" => "never",
                _ => return None,
            };
            let limit = if text.contains(':') { "; wharf does not limit the number of restarts" } else { "" };
            Some(format!("write `restart: {{ policy: {policy} }}`{limit}"))
        }
        _ => None,
    }
}

fn text(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar(scalar) if scalar.kind() != Kind::Null => Some(&scalar.text),
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => None,
    }
}

/// The consequence of `publish` for a port that was meant for one address, and the alternatives.
pub(crate) const ONE_ADDRESS: &str = "wharf cannot publish a port on one address: `publish` opens it on all addresses of all nodes. Without \
     `publish`, services reach it by name, and you with `wharf port-forward`; with it, `allowFrom` has to limit the callers";

/// Whether a port such as `127.0.0.1:80` or `[::1]:8080:80` is limited to one address.
pub(crate) fn has_address(port: &str) -> bool {
    let Some((first, _)) = port.split_once(':') else { return false };
    let is_any = ["0.0.0.0:", "[::]:", ":::"].iter().any(|any| port.starts_with(any));
    let is_name_or_ipv4 = first.contains(|c: char| !c.is_ascii_digit() && c != '-');
    !is_any && (is_name_or_ipv4 || port.matches(':').count() > 1)
}

/// Explains `[[ADDRESS:]HOST_PORT:]PORT[/PROTOCOL]`.
fn port(text: &str) -> Option<String> {
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let mut numbers = numbers.rsplit(':');
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let Some(port) = number(numbers.next()?) else {
        return has_address(text).then(|| ONE_ADDRESS.to_owned());
    };
    let name = match port {
        80 => "http".to_owned(),
        443 => "https".to_owned(),
        port => format!("port-{port}"),
    };
    let protocol = if protocol == "tcp" { String::new() } else { format!(", protocol: {protocol}") };
    let entry = |publish: &str| format!("write `- {{ name: {name}, port: {port}{publish}{protocol} }}`");
    Some(match numbers.next() {
        None => entry(""),
        Some(_) if has_address(text) => format!("{}; {ONE_ADDRESS}", entry("")),
        Some(publish) => format!(
            "{}; `port` is the one in the container, which Compose writes last",
            entry(&format!(", publish: {}", number(publish)?))
        ),
    })
}

/// Explains a text such as `127.0.0.1:80`, `8080:80` or `53/udp` in the place of a number, if that is a port.
pub(crate) fn port_number(path: &Path, text: &str) -> Option<String> {
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let mut numbers = numbers.rsplit(':').map(|number| number.parse::<u16>().ok().filter(|port| *port > 0));
    let last = numbers.next()?.filter(|_| text.contains([':', '/']))?;
    let path = path.to_string();
    if !path.starts_with("spec.ports[") {
        // The port of a probe.
        return path.ends_with(".port").then(|| format!("write `{last}`"));
    }
    let protocol = if protocol == "tcp" { String::new() } else { format!(", and `protocol: {protocol}`") };
    Some(match numbers.next().flatten() {
        _ if has_address(text) => ONE_ADDRESS.to_owned(),
        Some(publish) => format!("write `port: {last}` and `publish: {publish}`{protocol}"),
        None => format!("write `{last}`{protocol}"),
    })
}

/// Explains `SOURCE:TARGET[:OPTIONS]`, where the source is a folder of the host or a volume.
fn mount(text: &str) -> Option<String> {
    let mut parts = text.split(':');
    let (source, target) = (parts.next()?, parts.next()?);
    let options: Vec<&str> = parts.next().unwrap_or_default().split(',').collect();
    let is_read_only = options.contains(&"ro") || options.contains(&"readonly");
    let access = if is_read_only { "" } else { ", readOnly: false" };
    let mount =
        |path: &str| format!("`- {{ target: {}, hostPath: {{ path: {path}{access} }} }}`", scalar(target));
    let fix = match source.chars().next()? {
        '/' => mount(&scalar(source)),
        '.' | '~' => mount("PATH") + &instead_of_path(source),
        _ => {
            let access = if is_read_only { ", readOnly: true" } else { "" };
            format!("`- {{ target: {}, volume: {}{access} }}`", scalar(target), scalar(source))
        }
    };
    let lost = if options.contains(&"noexec") { "; wharf has no `noexec`" } else { "" };
    Some(format!("write {fix}{lost}"))
}

fn instead_of_path(relative: &str) -> String {
    format!(", with the absolute path that `{relative}` has on the nodes instead of PATH")
}

/// Returns how to write a list of variables as a map.
pub(crate) fn list_of_variables(node: &Node) -> Option<String> {
    let first = match &node.value {
        Value::List(items) => items.first()?,
        Value::Scalar(_) => node,
        Value::Map(_) => return None,
    };
    let (name, value) = match &first.value {
        Value::Scalar(item) => {
            // Lines of a file with variables are one text.
            let item = item.text.split_whitespace().next()?;
            item.split_once('=').or_else(|| item.split_once(':'))?
        }
        Value::Map(_) => (text(first.get("name")?)?, text(first.get("value")?)?),
        Value::List(_) => return None,
    };
    Some(format!("write each one on a line as `{}: {}`, without `-`", scalar(name), scalar(value)))
}

/// Returns how to write a command line as a list of arguments.
pub(crate) fn command_line(text: &str) -> String {
    let needs_shell = text.contains(['$', '&', '|', ';', '<', '>', '*', '"', '\'', '`', '(', '\n']);
    let words: Vec<&str> = match needs_shell {
        true => vec!["sh", "-c", text.trim()],
        false => text.split_whitespace().collect(),
    };
    inline(&json!(words))
}

/// Returns how to write a field of Compose that `record` does not have.
pub(crate) fn field(record: &str, key: &str, node: &Node) -> Option<String> {
    if !["Service", "Job", "Sidecar", "InitContainer"].contains(&record) {
        return None;
    }
    let resource = |name: &str, value: &str| Some(format!("write `resources: {{ {name}: {value} }}`"));
    let value = text(node);
    match key {
        "mem_limit" | "mem_reservation" => {
            let bytes = value.and_then(meant_bytes).map(|bytes| bytes.to_string());
            resource("memory", bytes.as_deref().unwrap_or("512Mi"))
        }
        "cpus" => resource("cpu", value.unwrap_or("0.5")),
        "cpu_count" => resource("cpu", value.unwrap_or("1")),
        "cpu_quota" => {
            // Microseconds of Docker's default period of 100 ms.
            let quota = value.and_then(|quota| quota.parse::<u64>().ok()).unwrap_or(50_000);
            resource("cpu", &format!("{}m", quota / 100))
        }
        "cpu_shares" => resource("cpu", "0.5"),
        "pids_limit" => resource("pids", value.unwrap_or("512")),
        "memswap_limit" | "mem_swappiness" => {
            Some("remove it: the limit of `resources.memory` includes swap".to_owned())
        }
        "volumes" => match &node.value {
            Value::List(items) => {
                mount(text(items.first()?)?).map(|first| format!("it is called `mounts`: {first}"))
            }
            Value::Scalar(_) | Value::Map(_) => None,
        },
        "scale" if record != "Job" => Some(format!("write `replicas: {}`", value.unwrap_or("1"))),
        "expose" => Some("write `ports: [{ name: http, port: 80 }]`, without `publish`".to_owned()),
        "links" | "external_links" => Some("remove it: replicas reach services by their names".to_owned()),
        "hostname" | "domainname" => {
            Some("remove it: the name of a service leads to its replicas".to_owned())
        }
        "shm_size" => {
            let size = value.and_then(meant_bytes).map_or("64Mi".to_owned(), |bytes| bytes.to_string());
            Some(format!("write `mounts: [{{ target: /dev/shm, tmpfs: {{ size: {size} }} }}]`"))
        }
        "stop_signal" => Some(format!("write `stopSignal: {}`", value.unwrap_or("SIGTERM"))),
        "pull_policy" => Some("write `imagePolicy: always` or `imagePolicy: keep`".to_owned()),
        "tty" | "stdin_open" => Some("remove it; `wharf exec -it` opens a terminal in a replica".to_owned()),
        "ulimits" | "cgroup_parent" => {
            Some("wharf has no such limits; `resources` limits `cpu`, `memory` and `pids`".to_owned())
        }
        "profiles" => Some("every applied service runs: keep this one in a file of its own".to_owned()),
        "sysctls" | "devices" | "platform" | "ipc" | "pid" => {
            Some("remove it: wharf has no such setting".to_owned())
        }
        _ => None,
    }
}

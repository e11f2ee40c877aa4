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
        "Device" => Some(device(text)),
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

/// A port in the short form of Compose: `[[ADDRESS:]PUBLISHED:]PORT[/PROTOCOL]`, where both ports can be ranges.
struct ShortPort<'a> {
    address: Option<&'a str>,
    publish: Option<u16>,
    port: u16,
    count: u16,
    protocol: &'a str,
}

impl ShortPort<'_> {
    fn parse(text: &str) -> Option<ShortPort<'_>> {
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            let [first, last] = [first, last].map(|text| text.parse::<u16>().ok().filter(|port| *port > 0));
            Some((first?, last?.checked_sub(first?)? + 1))
        };
        let (rest, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (rest, port) = rest.rsplit_once(':').unwrap_or(("", rest));
        let (port, count) = range(port)?;
        let (address, publish) = match rest.rsplit_once(':') {
            _ if rest.ends_with(']') => (rest, None),
            // Docker chooses a free port, and the closest equivalent is the same number.
            Some((address, "")) => (address, Some(port)),
            Some((address, publish)) => (address, Some(range(publish)?.0)),
            None => range(rest).map_or((rest, None), |(publish, _)| ("", Some(publish))),
        };
        let address = match address.trim_matches(['[', ']']) {
            "" | "0.0.0.0" | "::" => None,
            "localhost" => Some("127.0.0.1"),
            address => Some(address),
        };
        Some(ShortPort { address, publish, port, count, protocol })
    }

    /// Returns the fields besides `port` and `publish`.
    fn options(&self) -> impl Iterator<Item = String> {
        let count = (self.count > 1).then(|| format!("count: {}", self.count));
        let address = self.address.map(|address| format!("address: {}", inline(&json!(address))));
        let protocol = (self.protocol != "tcp").then(|| format!("protocol: {}", self.protocol));
        [count, address, protocol].into_iter().flatten()
    }
}

fn port(text: &str) -> Option<String> {
    let short = ShortPort::parse(text)?;
    let name = match short.port {
        80 => "http".to_owned(),
        443 => "https".to_owned(),
        port => format!("port-{port}"),
    };
    let publish =
        short.publish.or(short.address.map(|_| short.port)).map(|publish| format!("publish: {publish}"));
    let order = if publish.is_some() {
        "; `port` is the one in the container, which Compose writes last"
    } else {
        ""
    };
    let fields: Vec<String> = [format!("name: {name}, port: {}", short.port)]
        .into_iter()
        .chain(publish)
        .chain(short.options())
        .collect();
    Some(format!("write `- {{ {} }}`{order}", fields.join(", ")))
}

/// Explains a text such as `127.0.0.1:80`, `8080:80` or `53/udp` in the place of a number, if that is a port.
pub(crate) fn port_number(path: &Path, text: &str) -> Option<String> {
    let short = ShortPort::parse(text).filter(|_| text.contains([':', '/', '-']))?;
    let (path, port) = (path.to_string(), short.port);
    if !path.starts_with("spec.ports[") {
        // The port of a probe.
        return path.ends_with(".port").then(|| format!("write `{port}`"));
    }
    let numbers = match short.publish {
        Some(publish) => format!("write `port: {port}` and `publish: {publish}`"),
        None => format!("write `{port}`"),
    };
    Some(short.options().fold(numbers, |text, option| format!("{text}, and `{option}`")))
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

/// Explains `PATH[:TARGET[:PERMISSIONS]]`, or a name of the Container Device Interface.
fn device(text: &str) -> String {
    if !text.starts_with('/') {
        return format!("write `- {{ cdi: {} }}`", scalar(text));
    }
    let mut parts = text.split(':');
    let mut fields = format!("path: {}", scalar(parts.next().unwrap_or_default()));
    for part in parts {
        if part.starts_with('/') {
            fields += &format!(", target: {}", scalar(part));
        } else if !part.contains('w') {
            fields += ", readOnly: true";
        }
    }
    format!("write `- {{ {fields} }}`")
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
            let bytes = bytes.as_deref().unwrap_or("512Mi");
            match key {
                "mem_limit" => resource("memory", bytes),
                _ => resource("reserve", &format!("{{ memory: {bytes} }}")),
            }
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
        "links" | "external_links" => {
            Some("remove it: replicas reach services by their names and `aliases`".to_owned())
        }
        "domainname" => Some("write `spec.domainName`".to_owned()),
        "shm_size" => {
            let size = value.and_then(meant_bytes).map_or("64Mi".to_owned(), |bytes| bytes.to_string());
            Some(format!("write `shmSize: {size}`"))
        }
        "stop_signal" => Some(format!("write `stopSignal: {}`", value.unwrap_or("SIGTERM"))),
        "pull_policy" => Some("write `imagePolicy: always` or `imagePolicy: keep`".to_owned()),
        "tty" => Some("write `terminal: true`".to_owned()),
        "stdin_open" => Some("write `openInput: true`".to_owned()),
        "group_add" => Some("it is called `groups`".to_owned()),
        "pid" => Some(
            "write `hostPid: true` instead of `host`; containers cannot share their processes".to_owned(),
        ),
        "gpus" => Some("write `devices: [{ cdi: nvidia.com/gpu=all }]`".to_owned()),
        "cgroup_parent" => {
            Some("wharf has no such limits; `resources` limits `cpu`, `memory` and `pids`".to_owned())
        }
        "profiles" => Some("every applied service runs: keep this one in a file of its own".to_owned()),
        "platform" | "ipc" => Some("remove it: wharf has no such setting".to_owned()),
        _ => None,
    }
}

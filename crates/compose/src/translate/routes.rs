//! The ports that routes need, whether these come from Traefik's labels or from `x-wharf`.

use serde_json::Value as Json;

use super::draft::Draft;
use super::field::Field;
use super::ports;
use super::workloads::Workload;

/// The default ports of wharf's proxy.
const PROXY_PORTS: [u16; 2] = [80, 443];

fn takes_proxy_port(port: &Json) -> bool {
    port["protocol"] != "udp" && PROXY_PORTS.iter().any(|taken| port["publish"] == *taken)
}

/// Returns the entry of `ports` that publishes a port.
fn entry_of<'a>(workload: &Workload<'a>, port: &Json) -> Field<'a> {
    let is_it = |entry: &Field<'a>| entry.text_at("published") == Some(&port["publish"].to_string());
    workload.owner.list("ports").find(is_it).unwrap_or(workload.owner)
}

/// Declares the ports of the routes, and leaves the ports 80 and 443 of the nodes to the proxy.
pub(super) fn complete<'a>(workload: &Workload<'a>, spec: &mut Draft<'a>) {
    let origin = workload.owner.get("x-wharf.routes").unwrap_or(workload.owner);
    let routes = spec.list("routes").to_vec();
    // The port that clients of plain HTTP have reached so far.
    let web_port =
        spec.list("ports").iter().find(|port| takes_proxy_port(port) && port["publish"] == 80).cloned();
    for (index, route) in routes.iter().enumerate() {
        match (route["port"].as_u64().and_then(|port| u16::try_from(port).ok()), &web_port) {
            (Some(port), _) => ports::ensure(port, origin, spec),
            (None, Some(web))
                if route.is_object() && route["port"].is_null() && route["redirect"].is_null() =>
            {
                let at = ["routes", &index.to_string(), "port"].map(str::to_owned);
                spec.put(at.to_vec(), Draft::of(web["name"].clone(), origin));
            }
            (None, _) => {}
        }
    }
    let ports = spec.list("ports").to_vec();
    for (index, port) in
        ports.iter().enumerate().filter(|(_, port)| !routes.is_empty() && takes_proxy_port(port))
    {
        let message = format!(
            "the port {} is not published, because wharf's proxy serves the routes there",
            port["publish"]
        );
        entry_of(workload, port).warn(message, "");
        for field in ["publish", "address", "local"] {
            spec.remove(&["ports", &index.to_string(), field].map(str::to_owned));
        }
    }
}

/// Declares the port that `forwardAuth` asks in a service without ports, so that its node reports whether it is open.
pub(super) fn declare_login_ports<'a>(workloads: &[Workload<'a>], specs: &mut [Draft<'a>]) {
    let routes = specs.iter().flat_map(|spec| spec.list("routes"));
    let asked: Vec<Json> = routes.map(|route| route["forwardAuth"].clone()).collect();
    for (workload, spec) in workloads.iter().zip(specs).filter(|(_, spec)| spec.list("ports").is_empty()) {
        let own =
            asked.iter().filter(|it| it["service"] == workload.name.as_str() && it["namespace"].is_null());
        for port in own.filter_map(|it| u16::try_from(it["port"].as_u64()?).ok()) {
            ports::ensure(port, workload.owner, spec);
        }
    }
}

/// Warns about services that publish a port which the routes of other services need.
pub(super) fn warn_about_taken_ports(workloads: &[Workload<'_>], specs: &[Draft<'_>]) {
    let all = || workloads.iter().zip(specs);
    let Some((routed, _)) = all().find(|(_, spec)| !spec.list("routes").is_empty()) else { return };
    for (workload, spec) in all() {
        for port in spec.list("ports").iter().filter(|port| takes_proxy_port(port)) {
            entry_of(workload, port).warn(
                format!("wharf's proxy needs the port {} for the routes of `{}`", port["publish"], routed.name),
                "leave out a proxy of your own with `x-wharf: { skip: true }`, or choose other ports with `wharf proxy configure`",
            );
        }
    }
}

//! The settings and the ports of routes, whether these come from Traefik's labels or from `x-wharf`.

use serde_json::Value as Json;

use super::draft::Draft;
use super::field::Field;
use super::workloads::Workload;
use super::{extension, ports};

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

/// Whether a route lets everybody reach the replicas.
pub(super) fn is_open(route: &Json) -> bool {
    ["basicAuth", "forwardAuth", "allowFrom", "redirect", "closed"].iter().all(|key| route[key].is_null())
}

/// Returns the maps of `x-wharf.routeSettings`, which is one map or a list of them.
pub(super) fn settings<'a>(workload: &Workload<'a>) -> Vec<Field<'a>> {
    match workload.owner.get("x-wharf.routeSettings") {
        Some(list) if list.node.is_list() => list.items().collect(),
        single => single.into_iter().collect(),
    }
}

/// Merges each map of [`settings`] into the routes that have its `host` and `path`.
pub(super) fn apply_settings<'a>(workload: &Workload<'a>, spec: &mut Draft<'a>) {
    const SELECTORS: [&str; 2] = ["host", "path"];
    for one in settings(workload) {
        let is_selected =
            |route: &Json| SELECTORS.iter().all(|key| one.text_at(key).is_none_or(|text| route[key] == text));
        let selected = Vec::from_iter(
            spec.list("routes").iter().cloned().enumerate().filter(|(_, route)| is_selected(route)),
        );
        if selected.is_empty() {
            one.refuse_key(
                "no route of this service matches",
                "`wharf convert` prints the `host` and `path` of all routes",
            );
        }
        for guard in ["allowFrom", "basicAuth"].into_iter().filter_map(|key| one.get(key)) {
            if selected.iter().any(|(_, route)| route[guard.key] != selected[0].1[guard.key]) {
                guard.refuse_key(
                    format!("this would replace the different `{}` of several routes", guard.key),
                    "select one route, for example with `path: /`",
                );
            }
        }
        for (index, route) in selected {
            let at = vec!["routes".to_owned(), index.to_string()];
            for field in one.entries().filter(|field| !SELECTORS.contains(&field.key)) {
                let dependent: &[&str] = match field.key {
                    "port" => &["imagePort"],
                    "basicAuth" if field.node.is_null() => &["userHeader", "passAuthorization"],
                    // A part of this setting concerns only the routes that have the rest.
                    "forwardAuth" if route["forwardAuth"].is_null() && field.get("service").is_none() => {
                        continue;
                    }
                    _ => &[],
                };
                dependent.iter().for_each(|key| spec.remove(&[&at[..], &[key.to_string()]].concat()));
                extension::merge_value(field, at.clone(), spec);
            }
        }
    }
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
                if route.is_object()
                    && route["port"].is_null()
                    && route["redirect"].is_null()
                    && route["closed"] != true =>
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

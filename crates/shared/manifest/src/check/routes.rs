//! Rules of the routes of one service. The servers check conflicts with other services.

use model::{
    BackendProtocol, Guards, HostName, ImagePort, Millis, Port, Protocol, Route, RouteTimeouts, ServiceSpec,
    Tls, probe::ProbePort,
};

use super::{Violation, repeated};
use crate::leaf::route::Url;
use crate::path::Path;
use crate::tree::{Node, Value};

pub(crate) fn path(index: usize) -> Path {
    Path::of("spec.routes").at(index)
}

/// Refuses `allowFrom: []`, which allows nobody in a service, and would allow everybody in a route.
pub(super) fn stated(document: &Node) -> Vec<Violation> {
    let Some(Value::List(routes)) = document.at(&["spec", "routes"]).map(|node| &node.value) else {
        return Vec::new();
    };
    let is_empty = |node: &Node| matches!(&node.value, Value::List(items) if items.is_empty());
    let found = routes.iter().enumerate().filter(|(_, route)| route.get("allowFrom").is_some_and(is_empty));
    let help =
        "list the addresses of the clients; remove the line to allow everybody, or the route to allow nobody";
    found
        .map(|(i, _)| Violation::new(path(i).at("allowFrom"), "the `allowFrom` of a route is empty", help))
        .collect()
}

pub(super) fn check(spec: &ServiceSpec, violations: &mut Vec<Violation>) {
    let routes = &spec.routes;
    let keys = routes.iter().enumerate().map(|(i, route)| {
        (path(i), (&route.host, &route.path, route.rule.as_ref().map(ToString::to_string)))
    });
    let message = |(host, path, _): &(&HostName, &String, _)| format!("two routes are for `{host}{path}`");
    repeated(keys, message, "give one of them another `host` or `path`", violations);
    for (i, route) in routes.iter().enumerate() {
        if route.redirect.is_some() {
            violations.extend(options_of_redirect(i, route));
            violations.extend(redirect_loop(i, routes));
        } else {
            if !route.guards.closed {
                violations.extend(port(i, route, &spec.template.ports));
            }
            if route.strip_prefix && route.path == "/" {
                let (message, help) = ("`stripPrefix` needs a `path`", "add one, or remove the line");
                violations
                    .push(Violation::new(path(i).at("stripPrefix"), message, help).involving_path(path(i)));
            }
        }
        if route.guards.basic_auth.is_some() && route.guards.forward_auth.is_some() {
            let (message, help) = ("the route has both `basicAuth` and `forwardAuth`", "remove one of them");
            violations.push(Violation::new(path(i).at("forwardAuth"), message, help).involving_path(path(i)));
        }
        violations.extend(options_without_effect(i, route));
        violations.extend(certificate(i, routes));
        violations.extend(customers(i, routes));
    }
}

fn options_without_effect(index: usize, route: &Route) -> impl Iterator<Item = Violation> {
    let lacking = [
        ("priority", "rule", route.priority > 0 && route.rule.is_none()),
        ("userHeader", "basicAuth", route.guards.user_header.is_some() && route.guards.basic_auth.is_none()),
        ("passAuthorization", "basicAuth", route.pass_authorization && route.guards.basic_auth.is_none()),
    ];
    lacking.into_iter().filter(|(_, _, lacks)| *lacks).map(move |(field, needed, _)| {
        Violation::new(
            path(index).at(field),
            format!("`{field}` needs `{needed}`"),
            "add that, or remove the line",
        )
        .involving_path(path(index))
    })
}

fn port(index: usize, route: &Route, ports: &[Port]) -> Option<Violation> {
    let is_meant = |port: &&Port| match &route.port {
        Some(ProbePort::Named(name)) => port.name == *name,
        Some(ProbePort::Number(number)) => port.port == *number,
        None => true,
    };
    let tcp = || ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let count = tcp().filter(is_meant).count();
    if count == 1 || (count > 1 && route.port.is_some()) {
        return None;
    }
    let names: Vec<&str> = tcp().map(|port| port.name.as_str()).collect();
    let (message, number) = match (&route.port, ports.iter().find(is_meant)) {
        (None, _) if count > 1 => {
            ("the route needs a `port`, because the service has several".to_owned(), 8080)
        }
        (None, _) => ("a route needs a TCP port, and the service has none".to_owned(), 8080),
        (Some(_), Some(udp)) => (format!("the port `{}` is udp; routes need tcp", udp.name), udp.port),
        (Some(ProbePort::Named(name)), None) => (format!("no port is called `{name}`"), 8080),
        (Some(ProbePort::Number(number)), None) => (format!("no port has the number {number}"), *number),
    };
    let help = match names.is_empty() {
        true => {
            format!("add the port on which the program listens: `ports: [{{ name: http, port: {number} }}]`")
        }
        false => format!("write one of the TCP ports in `spec.ports`: `port: {}`", names.join("`, `port: ")),
    };
    Some(
        Violation::new(path(index).at("port"), message, &help)
            .involving("spec.ports")
            .involving_path(path(index)),
    )
}

fn options_of_redirect(index: usize, route: &Route) -> impl Iterator<Item = Violation> {
    // Without `..`, so that a new field has to be classified.
    let Route {
        port,
        protocol,
        strip_prefix,
        max_body,
        timeouts,
        sticky_cookie,
        compress,
        host: _,
        path: _,
        redirect: _,
        headers: _,
        guards: Guards { closed, allow_from: _, basic_auth: _, user_header, forward_auth, rate_limit: _ },
        error_pages: _,
        ask,
        tls: _,
        access_log: _,
        public: _,
        max_errors: _,
        backend_tls,
        rule: _,
        priority: _,
        precedes_paths: _,
        image_port,
        rewrites,
        request_headers,
        pass_authorization,
    } = route;
    // Stored routes can have the earlier default.
    let unset = [
        RouteTimeouts::default(),
        RouteTimeouts { response: Millis::from_secs(60), ..RouteTimeouts::default() },
    ];
    let for_replicas = [
        ("port", port.is_some()),
        ("protocol", *protocol != BackendProtocol::Auto),
        ("stripPrefix", *strip_prefix),
        ("maxBody", max_body.is_some()),
        ("timeouts", !unset.contains(timeouts)),
        ("stickyCookie", sticky_cookie.is_some()),
        ("compress", *compress),
        ("scheme", *backend_tls),
        ("closed", *closed),
        ("imagePort", *image_port != ImagePort::Never),
        ("rewrites", !rewrites.is_empty()),
        ("requestHeaders", !request_headers.is_empty()),
        ("userHeader", user_header.is_some()),
        ("passAuthorization", *pass_authorization),
        ("forwardAuth", forward_auth.is_some()),
        ("hosts", ask.is_some()),
    ];
    for_replicas.into_iter().filter(|(_, is_set)| *is_set).map(move |(field, _)| {
        let message = format!("a route with `redirect` has no `{field}`");
        Violation::new(
            path(index).at(field),
            message,
            "remove it: the proxy answers without asking a replica",
        )
    })
}

/// Finds a redirect that certainly returns to its route. No other service can have the routes on the way.
fn redirect_loop(index: usize, routes: &[Route]) -> Option<Violation> {
    let next = |from: &usize| {
        let Url { host, path } = Url::parse(routes[*from].redirect.as_ref()?).ok()?;
        routes.iter().position(|route| {
            Some(&route.host) == host.as_ref() && route.path == path && route.rule.is_none()
        })
    };
    let mut visited = std::iter::successors(next(&index), next).take(routes.len());
    visited.any(|visited| visited == index).then(|| {
        let Route { host, path: prefix, .. } = &routes[index];
        let message = format!("the redirect of `{host}{prefix}` leads back to itself");
        let help = "redirect to another host or path; HTTP is redirected to HTTPS without a route of its own";
        Violation::new(path(index).at("redirect"), message, help).involving("spec.routes")
    })
}

fn customers(index: usize, routes: &[Route]) -> Option<Violation> {
    let route = Some(&routes[index]).filter(|route| route.ask.is_some())?;
    let (message, help) = if route.tls == Tls::Off {
        ("`hosts` needs TLS, because the first handshake for a name asks the service", "remove `tls: none`")
    } else if route.host.wildcard_parent().is_some() {
        ("`hosts` needs a `host` that is no wildcard", "write the name at which customers point theirs")
    } else if route.backend_tls || route.protocol == BackendProtocol::Http2 || route.guards.closed {
        ("`hosts` needs replicas that answer in plain HTTP/1.1", "move it to another route of this host")
    } else if routes[..index].iter().any(|other| other.host == route.host && other.ask.is_some()) {
        (
            "two routes of one host have `hosts`",
            "remove one: all routes of the host serve the confirmed names",
        )
    } else {
        return None;
    };
    Some(Violation::new(path(index).at("hosts"), message, help).involving_path(path(index)))
}

fn certificate(index: usize, routes: &[Route]) -> Option<Violation> {
    let (Route { host, tls, .. }, at) = (&routes[index], path(index).at("tls"));
    let first = routes.iter().position(|route| route.host == *host)?;
    (routes[first].tls != *tls).then(|| {
        let message = format!("the routes for `{host}` differ in `tls`");
        let violation =
            Violation::new(at, message, "a host has one certificate: write the same in all of them");
        let involves = vec![path(first).at("tls"), path(first)];
        Violation { involves, label: Some("the first route for this host"), ..violation }
            .involving_path(path(index))
    })
}

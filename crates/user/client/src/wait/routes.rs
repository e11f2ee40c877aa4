//! Judges whether a route works: it has a certificate, and all reachable proxies serve it.
//!
//! Nothing is rolled back for a route that cannot work, because another revision would not help.

use std::time::Duration;

use model::{Millis, NodeReadiness};
use proto::v1::{self, certificate_status::State};

use super::{Doubt, Outcome, Step, Verdict};
use crate::{
    clock::Clock,
    routes::{NO_PROXIES, RouteView, Routes, certificate_problem, pending, proxy_line},
    status::NodeView,
};

/// How long a problem can be part of a start, or of the loss of a node that the leader has not noticed yet.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// `nodes` is needed only if a proxy does not listen.
pub fn evaluate(route: &RouteView, found: &Routes, nodes: &[NodeView]) -> Verdict {
    let outcome = Outcome::RouteFailed;
    let text = |problem: &str| format!("does not work, although {} is deployed: {problem}", route.service);
    let doubtful = |problem: String| {
        let doubt = Doubt { patience: PATIENCE, outcome, text: text(&problem) };
        Verdict::Open(Step { headline: "waiting".to_owned(), detail: Some(problem) }, Some(doubt))
    };
    if found.proxies.is_empty() {
        return Verdict::Ended(outcome, text(NO_PROXIES));
    }
    // A proxy that does not listen also prevents certificates, so it is the more useful reason. Nodes that are
    // unreachable get the routes when they return.
    let has_listener = found.proxies.iter().any(|proxy| route.has_its_ports_at(proxy));
    let mut silent = found.proxies.iter().filter(|proxy| !route.has_its_ports_at(proxy));
    if let Some(problem) =
        silent.find(|proxy| !has_listener || !is_unreachable(proxy, nodes)).and_then(proxy_line)
    {
        return doubtful(problem);
    }
    let has_failed = matches!(route.certificate.state(), State::Failed | State::Expired);
    if let Some(problem) = certificate_problem(route, &Clock::at(found.now)).filter(|_| has_failed) {
        let soon = found.now + Millis::from(PATIENCE);
        return match route.certificate.retry_at_unix_ms.is_some_and(|at| at < soon.0) {
            true => doubtful(problem),
            false => Verdict::Ended(outcome, text(&problem)),
        };
    }
    match (route.problem.clone(), pending(route)) {
        (Some(problem), _) => doubtful(problem),
        (None, Some(headline)) => Verdict::Open(Step { headline, detail: None }, None),
        (None, None) => Verdict::Ended(Outcome::Done, destination(route)),
    }
}

pub fn is_unreachable(proxy: &v1::NodeProxy, nodes: &[NodeView]) -> bool {
    nodes.iter().any(|node| node.name() == proxy.node_name && node.readiness != NodeReadiness::Ready)
}

/// Continues the URL of a route that works.
fn destination(route: &RouteView) -> String {
    let service = &route.service;
    match &route.route.redirect {
        _ if route.is_preview => format!("leads to the newest revision of {service}"),
        _ if route.is_in_maintenance => {
            format!("shows the maintenance page; end that with `wharf maintenance off {service}`")
        }
        Some(to) => format!("redirects to {to}"),
        None => format!("leads to {service}"),
    }
}

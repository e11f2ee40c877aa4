//! Waits until the routes of deployed services work: they have a certificate, and all reachable proxies serve them.
//!
//! A route that cannot work ends the wait with [`Code::RouteFailed`]. Nothing is rolled back, because another revision
//! would not help. Start at [`follow`]; the pure function [`evaluate`] decides.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use client::{
    Client,
    query::{self, StatusQuery},
    routes::{self, RouteView, Routes},
    status::NodeView,
    text::lines,
};
use model::{Millis, NodeReadiness, ServiceKey};
use proto::v1::{self, certificate_status::State};

use crate::{
    exit::{Code, Failure},
    output::{
        clock::Clock,
        eprint,
        progress::{Progress, Step},
        report,
        routes::{NO_PROXIES, all_problems, certificate_problem, pending, proxy_line},
    },
};

/// The first and the longest pause between two requests. The server asks all nodes for each.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long a problem can be part of a start, or of the loss of a node that the leader has not noticed yet.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteState {
    Works,
    /// The route waits for a step that takes time, such as an order at the CA.
    Pending(String),
    /// The route has failed, unless the problem ends soon.
    Doubtful(String),
    Failed(String),
}

/// Waits for the routes of these services, prints their URLs, and returns the worst result. The rollouts of
/// `unpromoted` await promotion.
pub(super) async fn follow(
    client: &Client,
    services: Vec<ServiceKey>,
    unpromoted: Vec<ServiceKey>,
    deadline: Instant,
    progress: &mut Progress,
) -> Result<Code, Failure> {
    if services.is_empty() {
        return Ok(Code::Done);
    }
    let mut follower =
        Follower { progress, deadline, unpromoted, ended: BTreeMap::new(), doubts: BTreeMap::new() };
    let mut pause = FIRST_PAUSE;
    loop {
        let until = deadline.max(Instant::now() + PATIENCE);
        let Ok(answer) = tokio::time::timeout_at(until.into(), ask(client.patient(), &services)).await else {
            follower.progress.end("routes", false, "are not checked within the timeout: no server answered");
            return Ok(follower.ended.into_values().fold(Code::DeadlinePassed, Code::worse));
        };
        let (found, nodes) = answer?;
        found.routes.iter().for_each(|route| follower.update(route, evaluate(route, &found, &nodes)));
        if found.routes.iter().all(|route| follower.ended.contains_key(&route.url)) {
            print_notes(&found, &nodes, &follower.ended);
            return Ok(follower.ended.into_values().fold(Code::Done, Code::worse));
        }
        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 3 / 2);
        follower.progress.tick();
    }
}

/// Returns the routes of these services, and the nodes if [`evaluate`] needs them.
async fn ask(mut client: Client, services: &[ServiceKey]) -> Result<(Routes, Vec<NodeView>), Failure> {
    let found = routes::of_services(&mut client, services).await?;
    if found.proxies.iter().all(|proxy| proxy.is_listening) {
        return Ok((found, Vec::new()));
    }
    Ok((found, query::status(&mut client, StatusQuery::nodes()).await?.nodes))
}

/// Prints the present problems of the routes of these services. The change has been made, so a failed query is no error.
pub(super) async fn warn(client: &mut Client, services: &[ServiceKey]) {
    if let Ok(found) = routes::of_services(client, services).await {
        report(&lines(all_problems(&found).iter().map(|line| format!("warning: {line}"))));
    }
}

struct Follower<'a> {
    progress: &'a mut Progress,
    deadline: Instant,
    unpromoted: Vec<ServiceKey>,
    /// The results, by URL.
    ended: BTreeMap<String, Code>,
    /// The time since which each route is [`RouteState::Doubtful`].
    doubts: BTreeMap<String, Instant>,
}

impl Follower<'_> {
    fn update(&mut self, route: &RouteView, state: RouteState) {
        let (url, service) = (&route.url, &route.service);
        if self.ended.contains_key(url) {
            return;
        }
        let is_late = Instant::now() >= self.deadline;
        let doubted_since = self.doubts.remove(url).unwrap_or_else(Instant::now);
        // The route leads to a port that only the new revision has.
        let awaits_promotion = self.unpromoted.contains(service) && route.ready_replicas == 0;
        let (code, text) = match state {
            RouteState::Doubtful(problem) if awaits_promotion && route.problem.as_ref() == Some(&problem) => {
                self.ended.insert(url.clone(), Code::AwaitsPromotion);
                return report(&lines([format!("warning: {url} does not work yet: {problem}")]));
            }
            RouteState::Works => (Code::Done, destination(route)),
            RouteState::Pending(step) if is_late => {
                (Code::DeadlinePassed, format!("does not work within the timeout: {step}"))
            }
            RouteState::Pending(step) => {
                return self.progress.show(url, &Step { headline: step, detail: None });
            }
            RouteState::Doubtful(problem) if !is_late && doubted_since.elapsed() < PATIENCE => {
                self.doubts.insert(url.clone(), doubted_since);
                return self
                    .progress
                    .show(url, &Step { headline: "waiting".to_owned(), detail: Some(problem) });
            }
            RouteState::Doubtful(problem) | RouteState::Failed(problem) => {
                (Code::RouteFailed, format!("does not work, although {service} is deployed: {problem}"))
            }
        };
        self.progress.end(url, code == Code::Done, &text);
        self.ended.insert(url.clone(), code);
    }
}

/// `nodes` is needed only if a proxy does not listen.
pub fn evaluate(route: &RouteView, found: &Routes, nodes: &[NodeView]) -> RouteState {
    if found.proxies.is_empty() {
        return RouteState::Failed(NO_PROXIES.to_owned());
    }
    // A proxy that does not listen also prevents certificates, so it is the more useful reason. Nodes that are
    // unreachable get the routes when they return.
    let has_listener = found.proxies.iter().any(|proxy| route.has_its_ports_at(proxy));
    let mut silent = found.proxies.iter().filter(|proxy| !route.has_its_ports_at(proxy));
    if let Some(problem) =
        silent.find(|proxy| !has_listener || !is_unreachable(proxy, nodes)).and_then(proxy_line)
    {
        return RouteState::Doubtful(problem);
    }
    let has_failed = matches!(route.certificate.state(), State::Failed | State::Expired);
    if let Some(problem) = certificate_problem(route, &Clock::at(found.now)).filter(|_| has_failed) {
        let soon = found.now + Millis(PATIENCE.as_millis() as u64);
        return match route.certificate.retry_at_unix_ms.is_some_and(|at| at < soon.0) {
            true => RouteState::Doubtful(problem),
            false => RouteState::Failed(problem),
        };
    }
    let problem = route.problem.clone().map(RouteState::Doubtful);
    problem.or_else(|| pending(route).map(RouteState::Pending)).unwrap_or(RouteState::Works)
}

fn is_unreachable(proxy: &v1::NodeProxy, nodes: &[NodeView]) -> bool {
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

/// Prints the problems that do not affect the result, and a hint for the local CA.
fn print_notes(found: &Routes, nodes: &[NodeView], ended: &BTreeMap<String, Code>) {
    let clock = Clock::at(found.now);
    let valid = || found.routes.iter().filter(|route| route.certificate.state() == State::Valid);
    let renewals =
        valid().filter_map(|route| Some(format!("{}: {}", route.url, certificate_problem(route, &clock)?)));
    let serves_all = |proxy| found.routes.iter().all(|route| route.has_its_ports_at(proxy));
    let proxies = found.proxies.iter().filter(|proxy| serves_all(proxy) || is_unreachable(proxy, nodes));
    report(&lines(renewals.chain(proxies.filter_map(proxy_line)).map(|line| format!("warning: {line}"))));
    let mut working = valid().filter(|route| ended.get(&route.url) == Some(&Code::Done));
    if let Some(RouteView { url, .. }) = working.find(|route| route.has_local_certificate()) {
        let url = url.replacen("//*.", "//www.", 1);
        eprint(&lines([format!(
            "clients have to trust the cluster's local CA: wharf proxy ca > ca.pem && curl --cacert ca.pem {url}"
        )]));
    }
}

//! Waits until the routes of deployed services work. Start at [`follow`].

use std::{collections::BTreeMap, time::Duration};

use backoff::Backoff;
use client::{
    Client, overview,
    query::{self, StatusQuery},
    routes::{self, RouteView, Routes, all_problems, certificate_problem, pending, proxy_line},
    status::{ClusterStatus, NodeView, ServiceView},
    text::{lines, one_line},
    wait::{
        Outcome, Step, Verdict,
        routes::{PATIENCE, evaluate, is_unreachable},
    },
};
use model::{Problem, RolloutPhase, Service, ServiceKey, Severity, Timestamp};
use proto::v1::certificate_status::State;

use super::{Driver, runs};
use crate::{
    exit::Failure,
    output::{clock::Clock, eprint, report},
};

/// The pauses between two requests. The server asks all nodes for each.
const PAUSES: Backoff = Backoff::from_millis(100, 1_000);

/// Waits for the routes of these services, and prints their URLs. `status` is that after their rollouts.
pub(super) async fn follow(
    client: &Client,
    services: &[ServiceKey],
    status: &ClusterStatus,
    driver: &mut Driver,
) -> Result<(), Failure> {
    let began = runs::command_start(status);
    let (mut found, mut nodes) = Default::default();
    let mut round = 0;
    while driver.next_round() {
        driver.pause(PAUSES.pause_after(round)).await;
        round += 1;
        let Some(answer) = driver.within(driver.left.max(PATIENCE), ask(client.patient(), services)).await
        else {
            let text = "are not checked within the timeout: no server answered".to_owned();
            driver.update("routes", None, || text);
            return Ok(());
        };
        (found, nodes) = answer?;
        for route in &found.routes {
            update(route, evaluate(route, &found, &nodes), status, driver);
        }
    }
    print_notes(&found, &nodes, &driver.ended);
    let (changed, unchanged): (Vec<_>, Vec<_>) = services
        .iter()
        .filter_map(|key| status.service(key))
        .partition(|it| switched_at(&it.service).unwrap_or(it.service.rollout.started_at) >= began);
    eprint(&lines(changed.into_iter().filter_map(untested)));
    driver.within(PATIENCE, warn_of_outages(client.clone(), &unchanged)).await;
    driver.within(PATIENCE, warn_of_unconfirmed_names(client.clone(), &found)).await;
    Ok(())
}

/// Prints why services with `hosts` cannot confirm names. The deploy is over, so a failed query is no error.
async fn warn_of_unconfirmed_names(mut client: Client, found: &Routes) {
    let asking = found.routes.iter().filter(|it| it.route.ask.is_some() && it.ready_replicas > 0);
    let namespaces = Vec::from_iter(asking.map(|it| it.service.namespace.to_string()));
    if !namespaces.is_empty()
        && let Ok(answer) =
            client.list_customer_names(proto::v1::ListCustomerNamesRequest { namespaces }).await
    {
        report(&lines(answer.into_inner().problems.iter().map(|it| one_line(&format!("warning: {it}")))));
    }
}

/// Returns when the last rollout gave all traffic to its revision. After a promotion, that is long after its start.
fn switched_at(service: &Service) -> Option<Timestamp> {
    if let RolloutPhase::Completed { at } = service.rollout.phase {
        return Some(at);
    }
    let (_, progress) = service.stage().filter(|_| service.only_keeps_old_replicas())?;
    progress.since
}

/// Returns a note about a finished update that only its start has tested.
fn untested(found: &ServiceView) -> Option<String> {
    let Service { key, revision, rollout, spec, .. } = &found.service;
    let is_update =
        rollout.from.is_some_and(|from| from != rollout.to) && switched_at(&found.service).is_some();
    let is_untested =
        found.lacks_responses && found.wanted > 0 && spec.template.main.health.readiness.is_none();
    (is_update && is_untested)
        .then(|| format!("{key}: no visitor has tested revision {revision}, and it declares no health check"))
}

/// Prints the critical problems of services, so that a deploy without changes does not look like a repair. The deploy is
/// over, so a failed query is no error.
async fn warn_of_outages(mut client: Client, services: &[&ServiceView]) {
    if !services.is_empty()
        && let Ok(found) = overview::problems(&mut client, None).await
    {
        let is_outage = |problem: &&Problem| {
            problem.severity == Severity::Critical
                && services.iter().any(|it| problem.is_about(&it.service.key))
        };
        let line = |it: &Problem| one_line(&format!("warning: {} still fails: {}", it.subject, it.reason));
        report(&lines(found.problems.iter().filter(is_outage).map(line)));
    }
}

fn update(route: &RouteView, mut verdict: Verdict, status: &ClusterStatus, driver: &mut Driver) {
    let url = &route.url;
    if let Verdict::Open(Step { detail: Some(problem), .. }, Some(doubt)) = &mut verdict {
        let awaits_promotion = status.service(&route.service).is_some_and(|it| it.service.awaits_promotion());
        // The route leads to a port that only the new revision has.
        let is_early =
            awaits_promotion && route.ready_replicas == 0 && route.problem.as_ref() == Some(problem);
        if is_early && !driver.ended.contains_key(url) {
            driver.ended.insert(url.clone(), Outcome::AwaitsPromotion);
            report(&lines([format!("warning: {url} does not work yet: {problem}")]));
        } else if driver.left.is_zero() {
            doubt.patience = Duration::ZERO;
        }
    }
    if let Verdict::Ended(Outcome::Done, text) = &verdict
        && route.ready_replicas == 0
        && route.route.redirect.is_none()
        && !route.is_in_maintenance
        && !driver.ended.contains_key(url)
    {
        // Like Docker, `up -d` does not wait for health checks.
        driver.progress.forget(url);
        return driver.excuse(url, &one_line(&format!("{text}, which has no ready replica yet")));
    }
    let overdue = || format!("does not work within the timeout: {}", pending(route).unwrap_or_default());
    driver.update(url, Some(verdict), overdue);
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

/// Prints the problems that do not affect the result, and a hint for the local CA.
fn print_notes(found: &Routes, nodes: &[NodeView], ended: &BTreeMap<String, Outcome>) {
    let clock = Clock::at(found.now);
    let valid = || found.routes.iter().filter(|route| route.certificate.state() == State::Valid);
    let renewals =
        valid().filter_map(|route| Some(format!("{}: {}", route.url, certificate_problem(route, &clock)?)));
    let serves_all = |proxy| found.routes.iter().all(|route| route.has_its_ports_at(proxy));
    let proxies = found.proxies.iter().filter(|proxy| serves_all(proxy) || is_unreachable(proxy, nodes));
    report(&lines(renewals.chain(proxies.filter_map(proxy_line)).map(|line| format!("warning: {line}"))));
    let mut working = valid().filter(|route| ended.get(&route.url) == Some(&Outcome::Done));
    if let Some(RouteView { url, .. }) = working.find(|route| route.has_local_certificate()) {
        let url = url.replacen("//*.", "//www.", 1);
        eprint(&lines([format!(
            "clients have to trust the cluster's local CA: wharf proxy ca > ca.pem && curl --cacert ca.pem {url}"
        )]));
    }
}

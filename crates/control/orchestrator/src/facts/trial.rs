//! The trial: the old and the new revision each get a request for the first route of the service. So a release that
//! answers only with errors also fails on a site without visitors.
//!
//! Each revision normally gets one request. If only the new one answers with an error, both are asked again until it
//! recovers, the old one fails too, or the error has lasted. Old replicas stay meanwhile. A missing answer counts
//! as an error. The trial is skipped once the new revision has served a visitor.
//!
//! A new service is asked too ([`of_new_service`]). It has no revision to return to, so only its release waits for that.

use model::{
    BackendProtocol, Millis, OnFailure, ReleaseChange, ReleasedService, RevisionNumber, RolloutPhase, Route,
    Service, Timestamp, Tls, TrialRequest, is_server_error,
};
use store::{Asked, Observations, State};

use crate::facts::{
    Facts,
    others::{neighbours, relations::is_only_watched},
    traffic::rival,
};

/// The time between two requests to a revision that fails.
const INTERVAL: Millis = Millis::from_secs(1);
/// The time for which its errors have to last.
const LASTING: Millis = Millis::from_secs(10);
/// The time after which a request counts as lost.
pub(crate) const LOST_AFTER: Millis = Millis(TrialRequest::TIMEOUT.0 + 1_000);

/// The next step of a trial.
#[derive(Debug)]
pub enum Next {
    Ask(TrialRequest),
    /// An answer or the next request is due at this time.
    Wait(Timestamp),
    Fail(String),
}

/// Returns the next step of the trial. `None` if it does not hold up the rollout.
pub(crate) fn next(facts: &Facts<'_>) -> Option<Next> {
    let old_revision = rival(facts)?;
    let route = facts.service.spec.routes.iter().find(|route| can_be_asked(route))?;
    let visitors = facts.observations.responses().compare(facts.service);
    let has_served = visitors.is_some_and(|seen| seen.new.failed < seen.new.total);
    // Users migrate their data by hand behind a maintenance page.
    if has_served || facts.service.maintenance.is_some() || !facts.may_start() {
        return None;
    }
    let trial = facts.observations.trials.of(facts.service);
    if let Some(lost_at) = trial.pending.map(|(_, at)| at + LOST_AFTER).filter(|at| *at > facts.now) {
        return Some(Next::Wait(lost_at));
    }
    let ask = |revision| request(facts, route, revision).map(Next::Ask);
    let Some(old) = trial.old else { return ask(old_revision) };
    let old_status = old.status.filter(|status| !is_server_error(*status))?;
    let Some(new) = trial.new else { return ask(facts.target) };
    let error = error(new)?;
    if facts.now >= new.last_at + INTERVAL {
        return ask(old_revision).filter(|_| old.last_at <= new.last_at).or_else(|| ask(facts.target));
    }
    if !has_lasted(facts, old, new) {
        return Some(Next::Wait(new.last_at + INTERVAL));
    }
    Some(Next::Fail(format!(
        "GET {} gets {error} from revision {}, but got {old_status} from revision {old_revision}",
        route.name(),
        facts.target
    )))
}

/// Returns the next step of the trial of a service that has never been updated, while its release is open. `None` if nothing is in doubt.
pub fn of_new_service(
    state: &State,
    observed: &Observations,
    service: &Service,
    now: Timestamp,
) -> Option<Next> {
    let is_tried = service.rollout.from.is_none()
        && matches!(service.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Completed { .. })
        && service.maintenance.is_none()
        && service.spec.update.on_failure != OnFailure::Continue;
    let route = service.spec.routes.iter().find(|route| is_tried && can_be_asked(route))?;
    let is_in_doubt = |part: &ReleasedService| part.change != ReleaseChange::Unchanged;
    let release =
        state.open_releases().find(|release| release.service(&service.key).is_some_and(is_in_doubt))?;
    let trial = observed.trials.of(service);
    if let Some(lost_at) = trial.pending.map(|(_, at)| at + LOST_AFTER).filter(|at| *at > now) {
        return Some(Next::Wait(lost_at));
    }
    let ask = || request(&Facts::new(state, observed, service, now), route, service.revision).map(Next::Ask);
    let Some(new) = trial.new else { return ask() };
    // No old revision shows that the program answers such a request at all: it may speak only HTTP/2.
    let error = new.status.and(error(new))?;
    // The site may need a migration or a database that starts after it.
    let started_at = |other: &Service| match other.rollout.phase {
        RolloutPhase::Progressing if !is_only_watched(state, other) && !other.awaits_promotion() => {
            now.min(other.rollout.progressed_at + other.spec.update.progress_deadline)
        }
        RolloutPhase::Completed { at } if other.spec.is_job() => at,
        _ => other.rollout.progressed_at,
    };
    let all_started = release.changes().filter_map(|part| state.service(&part.key)).map(|it| started_at(it));
    if new.last_at.since(all_started.fold(new.since.max(release.started_at), Timestamp::max))
        >= patience(service, new)
    {
        return Some(Next::Fail(format!("does not serve {}: GET gets {error}", route.name())));
    }
    if now < new.last_at + INTERVAL { Some(Next::Wait(new.last_at + INTERVAL)) } else { ask() }
}

fn error(asked: Asked) -> Option<String> {
    match asked.status {
        Some(status) => is_server_error(status).then(|| format!("status {status}")),
        None => Some(format!("no answer within {}", TrialRequest::TIMEOUT)),
    }
}

/// Returns the time for which an error has to last.
fn patience(service: &Service, asked: Asked) -> Millis {
    // Programs, and the web servers in front of them, answer so while they start.
    let may_be_starting = matches!(asked.status, None | Some(502..=504));
    if may_be_starting { service.spec.update.healthy_deadline } else { LASTING }
}

/// Returns the time until which the rollout waits for the trial.
pub(crate) fn awaited_until(facts: &Facts<'_>) -> Option<Timestamp> {
    match next(facts)? {
        Next::Ask(_) => Some(facts.now + LOST_AFTER),
        Next::Wait(until) => Some(until),
        Next::Fail(_) => None,
    }
}

/// Whether a plain request for the path of a route is one that a visitor could cause, and its errors count.
fn can_be_asked(route: &Route) -> bool {
    route.is_served()
        && route.host.wildcard_parent().is_none()
        && route.rewrites.is_empty()
        && route.protocol != BackendProtocol::Http2
        && !route.backend_tls
        && route.max_errors != Some(100)
}

fn has_lasted(facts: &Facts<'_>, old: Asked, new: Asked) -> bool {
    // Only the old revision can show that a database which restarts is not the cause.
    let is_compared = new.last_at.since(old.last_at) <= LOST_AFTER;
    new.last_at.since(new.since) >= patience(facts.service, new)
        && (is_compared || !neighbours::outages(facts, |_| true).any(|outage| outage.ends_after(facts.now)))
}

/// Returns the request to a replica of a revision that listens, if there is one.
fn request(facts: &Facts<'_>, route: &Route, revision: RevisionNumber) -> Option<TrialRequest> {
    let port = facts.state.route_port(facts.service, revision, route)?;
    let replica = facts.replicas().find(|replica| {
        replica.revision == revision
            && replica.is_ready()
            && replica.observed.is_some_and(|seen| seen.listens && !seen.closed_ports.contains(&port))
    })?;
    Some(TrialRequest {
        replica: replica.id,
        port,
        host: route.host.clone(),
        path: if route.strip_prefix { "/".to_owned() } else { route.path.clone() },
        is_secure: route.tls != Tls::Off,
    })
}

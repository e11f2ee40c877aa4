//! The problems of routes, of their certificates and of the cluster's CA, as far as the state shows them. Pure.

use std::collections::BTreeSet;

use model::{Millis, Name, Problem, ProblemKind, Route, Severity, Subject, Timestamp, schedule::utc};
use proto::v1::{self, certificate_status::State as Phase};
use store::State;
use trust::{bundle::TrustBundle, validity::Validity};

use crate::{control::routes as status, leader::certificates};

const DAY: u64 = 86_400_000;
/// The time before its end from which a certificate whose renewal is overdue is a problem.
const CERTIFICATE_NOTICE: Millis = Millis(14 * DAY);
/// The same for the CA, but at most a quarter of its lifetime. The certificates of hosts cannot outlive it.
const AUTHORITY_NOTICE: Millis = Millis(180 * DAY);
/// The time that a renewal may take.
const RENEWAL: Millis = Millis::from_secs(600);

/// `now` is the time of day.
pub(super) fn problems(state: &State, now: Timestamp) -> Vec<Problem> {
    let (mut problems, mut hosts) = (Vec::new(), BTreeSet::new());
    for service in state.routed_services().filter(|service| service.deleting_since.is_none()) {
        let (key, namespace) = (&service.key, &service.key.namespace);
        let mut add = |kind, severity, name, reason| {
            let subject = Subject::Route { service: key.clone(), name };
            problems.push(Problem::new(kind, severity, subject, reason, format!("wharf get routes {key}")));
        };
        for (index, route) in service.spec.all_routes().enumerate() {
            if hosts.insert(route.host.clone())
                && let Some((severity, reason)) = certificate(state, namespace, &route, now)
            {
                add(ProblemKind::Certificate, severity, route.host.to_string(), reason);
            }
            // A rollout may be about to bring the port.
            let missing_port =
                status::missing_port(state, service, &route, index >= service.spec.routes.len());
            let missing_port = missing_port.filter(|_| service.rollout.phase.is_over());
            if let Some(reason) = status::users(state, namespace, &route).err().or(missing_port) {
                let name = format!("{}{}", route.host, route.path.trim_end_matches('/'));
                add(ProblemKind::RouteFailed, Severity::Critical, name, reason);
            }
        }
    }
    problems.extend(of_all_proxies(state));
    let bundle = state.trust().and_then(|trust| TrustBundle::from_pem(&trust.bundle).ok());
    problems.extend(bundle.and_then(|bundle| authority(bundle.signer().validity(), now)));
    problems
}

/// Returns the problem of proxies that have only these ports, so that routes fail.
pub(super) fn of_proxy(state: &State, subject: Subject, reason: String, open_ports: &[u32]) -> Problem {
    let command = "wharf proxy status".to_owned();
    let listeners = &state.routing().settings().listeners;
    let fails = |route: Route| {
        route.needed_ports(listeners).into_iter().any(|port| !open_ports.contains(&port.into()))
    };
    let affected = state.routed_services().filter(|service| service.spec.all_routes().any(fails));
    Problem {
        affected: affected.map(|service| service.key.clone()).collect(),
        ..Problem::new(ProblemKind::ProxyFailed, Severity::Critical, subject, reason, command)
    }
}

fn of_all_proxies(state: &State) -> Option<Problem> {
    state.routed_services().next()?;
    let settings = state.routing().settings();
    if !state.nodes().any(|node| settings.runs_on(node)) {
        return Some(of_proxy(state, Subject::Proxy(None), status::NO_PROXY.to_owned(), &[]));
    }
    let open_ports = vec![settings.listeners.http_port.into(), settings.listeners.https_port.into()];
    let mut proxies = [v1::NodeProxy { is_listening: true, open_ports, ..Default::default() }];
    status::add_taken_ports(state, None, &mut proxies);
    let [proxy] = proxies;
    let reason = proxy.problem.filter(|_| !proxy.is_listening)?;
    Some(of_proxy(state, Subject::Proxy(None), reason, &proxy.open_ports))
}

fn certificate(state: &State, namespace: &Name, route: &Route, now: Timestamp) -> Option<(Severity, String)> {
    let (status, _) = certificates::of_route(state, namespace, route, now);
    let end = status.not_after_unix_ms.map(Timestamp);
    let is_overdue = status.renew_at_unix_ms.is_some_and(|at| Timestamp(at) + RENEWAL < now)
        && end.is_some_and(|end| end.since(now) < CERTIFICATE_NOTICE);
    // The problem lasts during further attempts.
    let is_retried = certificates::has_failed_before(state, &route.host);
    // A certificate of the previous CA may still serve.
    let missing = match end.is_some_and(|end| now < end) {
        true => (Severity::Warning, "no new certificate".to_owned()),
        false => (Severity::Critical, "no certificate".to_owned()),
    };
    let end = end.map(utc).unwrap_or_default();
    let (severity, what) = match status.state() {
        Phase::Failed => missing,
        Phase::Pending if is_retried => missing,
        // The reasons of own certificates state their end.
        Phase::Expired if status.renew_at_unix_ms.is_none() => {
            return Some((Severity::Critical, status.reason?));
        }
        Phase::Valid if status.renew_at_unix_ms.is_none() => {
            return Some((Severity::Warning, status.reason?));
        }
        Phase::Expired => (Severity::Critical, format!("the certificate expired at {end}")),
        Phase::Valid if is_retried || is_overdue => {
            (Severity::Warning, format!("the certificate expires at {end}, and its renewal fails"))
        }
        Phase::None | Phase::Pending | Phase::Valid => return None,
    };
    Some((severity, what + &status.reason.map(|reason| format!(": {reason}")).unwrap_or_default()))
}

fn authority(validity: Validity, now: Timestamp) -> Option<Problem> {
    if validity.not_after.since(now) >= AUTHORITY_NOTICE.min(Millis(validity.lifetime().0 / 4)) {
        return None;
    }
    let end = utc(validity.not_after);
    let reason =
        format!("the CA of the hosts expires at {end}; replace it with `wharf cluster authority rotate`");
    let command = "wharf cluster authority status".to_owned();
    Some(Problem::new(ProblemKind::Certificate, Severity::Warning, Subject::Cluster, reason, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_of_certificates_of_the_cluster_depends_on_their_lifetime() {
        let lasting = |days: u64| Validity { not_before: Timestamp(0), not_after: Timestamp(days * DAY) };
        let first_day =
            |is_due: &dyn Fn(Timestamp) -> bool| (0..4_000).find(|day| is_due(Timestamp(day * DAY)));
        assert_eq!(first_day(&|now| authority(lasting(3_650), now).is_some()), Some(3_471));
        assert_eq!(first_day(&|now| authority(lasting(100), now).is_some()), Some(76));
        // Hosts renew theirs by day 68.
        assert_eq!(first_day(&|now| lasting(90).overdue_end(now).is_some()), Some(76));
    }
}

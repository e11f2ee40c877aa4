//! The state of a host's certificate, for users and metrics. Pure.

use std::collections::BTreeMap;

use certificates::plan::DAY;
use model::{
    Certificate, ContentId, HostName, Issuer, Millis, Name, Route, Timestamp, Tls, ValueSetKey, ValueSetKind,
    certificate::{CHAIN_KEY, PRIVATE_KEY},
    schedule::utc,
};
use proto::v1::{CertificateStatus, certificate_status::State as Phase};
use store::State;

/// The longest pause after which a failure still counts as part of the same attempt, so that `apply --wait` goes on.
const SHORT_PAUSE: Millis = Millis::from_secs(5);
/// The time before its expiry from which an own certificate has a warning, but at most a quarter of its lifetime.
const WARNING_PERIOD: Millis = Millis(14 * DAY.0);

/// Returns each host with TLS, with its namespace.
pub(crate) fn of_all_hosts(state: &State, now: Timestamp) -> Vec<(Name, HostName, CertificateStatus)> {
    let with_tls = state.routes().filter(|(_, route)| route.tls != Tls::Off);
    let hosts: BTreeMap<_, _> = with_tls.map(|(key, route)| (route.host.clone(), (key, route))).collect();
    let statuses = hosts.into_iter().map(|(host, (key, route))| {
        (key.namespace.clone(), host, of_route(state, &key.namespace, &route, now).0)
    });
    statuses.collect()
}

/// Returns the status of a route's certificate, and its content if it is valid.
pub(crate) fn of_route(
    state: &State,
    namespace: &Name,
    route: &Route,
    now: Timestamp,
) -> (CertificateStatus, Option<ContentId>) {
    let (status, content) = match (&route.tls, route.issuer(state.routing().settings())) {
        (Tls::Secret(name), _) => {
            let key =
                ValueSetKey { kind: ValueSetKind::Secret, namespace: namespace.clone(), name: name.clone() };
            let content = state.value_sets().get(&key).map(|set| set.content);
            (of_secret(state, &key, &route.host, now), content)
        }
        (Tls::Auto | Tls::Local | Tls::Off, Some(issuer)) => {
            let stored = state.routing().certificate(&route.host).map(|stored| &**stored);
            let content = stored.and_then(|stored| stored.issued.as_ref()).map(|issued| issued.content);
            (of_issuer(&route.host, &issuer, stored, now), content)
        }
        (Tls::Auto | Tls::Local | Tls::Off, None) => (CertificateStatus::default(), None),
    };
    let content = content.filter(|_| status.state() == Phase::Valid);
    (status, content)
}

/// Whether the last order for a host has failed, and was not retried at once.
pub(crate) fn has_failed_before(state: &State, host: &HostName) -> bool {
    let failure = state.routing().certificate(host).and_then(|stored| stored.failure.as_ref());
    failure.is_some_and(|failure| failure.retry_at.since(failure.at) > SHORT_PAUSE)
}

fn of_issuer(
    host: &HostName,
    issuer: &Issuer,
    stored: Option<&Certificate>,
    now: Timestamp,
) -> CertificateStatus {
    let in_use = stored.and_then(|stored| stored.issued.as_ref());
    let issued = in_use.filter(|issued| issued.issuer == *issuer);
    let current = stored.filter(|stored| stored.issuer == *issuer);
    let failure = current.and_then(|current| current.failure.as_ref());
    let order = current.and_then(|current| current.order.as_ref());
    let is_waiting = failure.is_some_and(|failure| {
        let is_retried = order.is_some_and(|order| order.started_at > failure.at);
        !is_retried && failure.retry_at.since(failure.at) > SHORT_PAUSE
    });
    let mut reason = failure.map(|failure| failure.reason.clone());
    let phase = match issued {
        Some(issued) if now <= issued.not_after => Phase::Valid,
        Some(_) if failure.is_some() => Phase::Expired,
        Some(_) => Phase::Pending,
        None if *issuer != Issuer::Local && host.wildcard_parent().is_some() => {
            reason =
                Some("a public CA issues no wildcard for HTTP challenges; use `tls: {secret: NAME}`".into());
            Phase::Failed
        }
        None if is_waiting => Phase::Failed,
        None => Phase::Pending,
    };
    if issued.is_none() && in_use.is_some() {
        let note = "the certificate of the previous CA is still in use".to_owned();
        reason = Some(reason.map_or(note.clone(), |reason| format!("{reason}; {note}")));
    }
    CertificateStatus {
        state: phase.into(),
        source: if *issuer == Issuer::Local { "local" } else { "acme" }.to_owned(),
        not_after_unix_ms: in_use.map(|issued| issued.not_after.0),
        renew_at_unix_ms: issued.map(|issued| issued.renew_at.0),
        reason,
        retry_at_unix_ms: failure.map(|failure| failure.retry_at.0).filter(|at| *at > now.0),
    }
}

fn of_secret(state: &State, key: &ValueSetKey, host: &HostName, now: Timestamp) -> CertificateStatus {
    let values = state.value_sets().current(key).map(|content| &content.values);
    let inspected = match values.map(|values| (values.get(CHAIN_KEY), values.get(PRIVATE_KEY))) {
        None => Err("it does not exist".to_owned()),
        Some((Some(chain), Some(private))) => {
            trust::routes::inspect(&chain.0, &private.0, host).map_err(|error| error.to_string())
        }
        Some(_) => Err(format!("it needs the keys {CHAIN_KEY} and {PRIVATE_KEY}")),
    };
    let (phase, problem) = match &inspected {
        Err(problem) => (Phase::Failed, Some(problem.clone())),
        Ok(validity) if now < validity.not_before => {
            (Phase::Failed, Some(format!("the certificate is not valid before {}", utc(validity.not_before))))
        }
        Ok(validity) if now > validity.not_after => {
            (Phase::Expired, Some(format!("the certificate expired at {}", utc(validity.not_after))))
        }
        Ok(validity) => {
            let ends_soon =
                validity.not_after.since(now) < WARNING_PERIOD.min(Millis(validity.lifetime().0 / 4));
            (
                Phase::Valid,
                ends_soon.then(|| format!("the certificate expires at {}", utc(validity.not_after))),
            )
        }
    };
    let name = &key.name;
    let remedy = format!(
        "wharf secret set {name} -n {} --file {CHAIN_KEY}=FILE --file {PRIVATE_KEY}=FILE",
        key.namespace
    );
    CertificateStatus {
        state: phase.into(),
        source: format!("secret {name}"),
        not_after_unix_ms: inspected.ok().map(|validity| validity.not_after.0),
        reason: problem.map(|problem| format!("secret {name}: {problem}; set it with `{remedy}`")),
        ..CertificateStatus::default()
    }
}

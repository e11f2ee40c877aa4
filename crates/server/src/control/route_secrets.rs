//! Refuses an apply that would give a route a secret that proxies cannot use, or replace its working certificate by one
//! that clients reject.
//!
//! A running proxy keeps its previous certificate, so the mistake would otherwise show only at its next start. The check
//! precedes the write and is not atomic with it; the list of routes reports what two concurrent requests let through.

use model::{
    Declaration, HostName, Name, RoleBinding, Route, ServiceKey, Timestamp, Tls, ValueSetKey, ValueSetKind,
    Values, basic_auth,
    certificate::{CHAIN_KEY, PRIVATE_KEY},
    schedule::utc,
};
use store::State;
use tonic::Status;
use trust::{
    permissions::{Permission, RequestScope, authorize},
    routes::{Unusable, inspect},
};

use super::Control;
use crate::grpc_errors::invalid;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Certificate,
    Users,
}

/// The use of a secret by a route.
#[derive(PartialEq, Eq)]
struct Use {
    secret: ValueSetKey,
    purpose: Purpose,
    host: HostName,
}

impl Control {
    pub(super) async fn check_route_secrets(
        &self,
        declarations: &[Declaration],
        dry_run: bool,
        binding: &RoleBinding,
    ) -> Result<(), Status> {
        let is_concerned = |declaration: &Declaration| match declaration {
            Declaration::Service(service) => {
                service.spec.routes.iter().flat_map(Route::secrets).next().is_some()
            }
            Declaration::ValueSet(set) => set.key.kind == ValueSetKind::Secret,
            Declaration::Namespace(_) => false,
        };
        if !declarations.iter().any(is_concerned) {
            return Ok(());
        }
        // A viewer's dry run must tell nothing about the characters of a secret.
        let may_know = |namespace: &Name| {
            !dry_run
                || authorize(binding, Permission::WriteSecrets, RequestScope::Namespace(namespace)).is_ok()
        };
        check(&self.leaders_view().await?.state, declarations, may_know, crate::clock::wall())
            .map_err(invalid)
    }
}

/// Checks new uses and new values. A secret that is unusable already does not prevent other changes.
fn check(
    state: &State,
    declarations: &[Declaration],
    may_know: impl Fn(&Name) -> bool,
    now: Timestamp,
) -> Result<(), String> {
    let before: Vec<(&ServiceKey, Use)> =
        state.routed_services().flat_map(|service| uses(&service.key, &service.spec.routes)).collect();
    let services = declarations.iter().filter_map(|declaration| match declaration {
        Declaration::Service(service) => Some(service),
        Declaration::ValueSet(_) | Declaration::Namespace(_) => None,
    });
    let declared: Vec<_> = services.clone().flat_map(|it| uses(&it.key, &it.spec.routes)).collect();
    let kept = before.iter().filter(|(key, _)| services.clone().all(|service| service.key != **key));
    for (service, used) in kept.chain(&declared).filter(|(service, _)| may_know(&service.namespace)) {
        let current = state.value_sets().current(&used.secret).map(|content| &content.values);
        let changed = declared_values(declarations, &used.secret, current).filter(|new| Some(new) != current);
        let is_new = || before.iter().all(|(_, known)| known != used);
        // The manager reports secrets that do not exist.
        let Some(values) = changed.as_ref().or_else(|| current.filter(|_| is_new())) else { continue };
        let replaces_working = || {
            used.purpose == Purpose::Certificate
                && before.iter().any(|(_, known)| known.host == used.host && is_working(state, known, now))
        };
        let worse = || check_validity(used, values, now).err().filter(|_| replaces_working());
        if let Some(problem) = problem(used, values).or_else(worse) {
            let (host, name) = (&used.host, &used.secret.name);
            return Err(format!(
                "the route {host} of service {service} could not use the secret {name}: {problem}"
            ));
        }
    }
    Ok(())
}

fn uses<'a>(service: &'a ServiceKey, routes: &'a [Route]) -> impl Iterator<Item = (&'a ServiceKey, Use)> {
    routes.iter().flat_map(move |route| {
        let certificate =
            if let Tls::Secret(name) = &route.tls { Some((name, Purpose::Certificate)) } else { None };
        let users = route.basic_auth.as_ref().map(|name| (name, Purpose::Users));
        certificate.into_iter().chain(users).map(move |(name, purpose)| {
            let (kind, namespace) = (ValueSetKind::Secret, service.namespace.clone());
            let secret = ValueSetKey { kind, namespace, name: name.clone() };
            (service, Use { secret, purpose, host: route.host.clone() })
        })
    })
}

/// Returns the values that a secret will have, if the request sets any.
fn declared_values(
    declarations: &[Declaration],
    secret: &ValueSetKey,
    current: Option<&Values>,
) -> Option<Values> {
    let declared = declarations.iter().find_map(|declaration| match declaration {
        Declaration::ValueSet(set) => (set.key == *secret).then_some(set),
        Declaration::Service(_) | Declaration::Namespace(_) => None,
    })?;
    let mut values = current.filter(|_| declared.merge).cloned().unwrap_or_default();
    values.extend(declared.values.clone()?);
    Some(values)
}

/// Whether a route uses a secret whose present certificate is valid for it.
fn is_working(state: &State, used: &Use, now: Timestamp) -> bool {
    let content = state.value_sets().current(&used.secret).filter(|_| used.purpose == Purpose::Certificate);
    content.is_some_and(|content| check_validity(used, &content.values, now).is_ok())
}

/// Fails unless the values are a certificate for the route's host that is valid now.
fn check_validity(used: &Use, values: &Values, now: Timestamp) -> Result<(), String> {
    let pem = |key| values.get(key).map_or(&[][..], |value| &value.0);
    let reason = match inspect(pem(CHAIN_KEY), pem(PRIVATE_KEY), &used.host) {
        Ok(valid) if (valid.not_before..=valid.not_after).contains(&now) => return Ok(()),
        Ok(valid) => {
            format!(
                "the certificate is valid only from {} to {}",
                utc(valid.not_before),
                utc(valid.not_after)
            )
        }
        Err(error) => error.to_string(),
    };
    Err(format!(
        "{reason}; the present certificate works and stays, so check the files, or remove the route first"
    ))
}

/// Returns why a proxy cannot use the values, with the remedy.
fn problem(used: &Use, values: &Values) -> Option<String> {
    if used.purpose == Purpose::Users {
        return basic_auth::credentials(values).err().map(|error| error.to_string());
    }
    let problem = match values.get(CHAIN_KEY).zip(values.get(PRIVATE_KEY)) {
        Some((chain, key)) => match inspect(&chain.0, &key.0, &used.host).err()? {
            Unusable::OtherHost { .. } => return None,
            error @ (Unusable::Chain | Unusable::Key | Unusable::KeyKind | Unusable::Mismatch) => {
                error.to_string()
            }
        },
        None => format!("it needs the keys {CHAIN_KEY} and {PRIVATE_KEY}"),
    };
    let ValueSetKey { name, namespace, .. } = &used.secret;
    Some(format!(
        "{problem}; set both together with `wharf secret set {name} -n {namespace} --file {CHAIN_KEY}=FILE --file {PRIVATE_KEY}=FILE`"
    ))
}

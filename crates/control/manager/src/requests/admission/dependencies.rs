//! Checks `dependsOn` when services are applied: every dependency exists, and there are no dependency cycles.
//!
//! The check uses the state after the whole request, so the services of one request may be in any order.

use std::collections::BTreeSet;

use model::ServiceKey;
use store::State;

/// A dependency because of which a rollout could never start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DependencyError {
    #[error(
        "service {service} depends on {missing}, and there is no such service: apply both together, or correct dependsOn"
    )]
    Missing { service: ServiceKey, missing: ServiceKey },
    #[error(
        "{service} depends on job {job}, which does not run when it is applied: remove it from dependsOn, or let it run \
         for each change"
    )]
    NeverRuns { service: ServiceKey, job: ServiceKey },
    #[error("services depend on each other in a cycle: {}", cycle(.0))]
    Cycle(Vec<ServiceKey>),
}

fn cycle(services: &[ServiceKey]) -> String {
    let names: Vec<String> = services.iter().chain(services.first()).map(ServiceKey::to_string).collect();
    names.join(" -> ")
}

/// Returns the first error in the direct and indirect dependencies of the services.
pub(crate) fn check<'a>(
    state: &State,
    services: impl Iterator<Item = &'a ServiceKey>,
) -> Result<(), DependencyError> {
    let mut checked = BTreeSet::new();
    for service in services {
        check_direct(state, service)?;
        walk(state, service, &mut Vec::new(), &mut checked)?;
    }
    Ok(())
}

/// Checks that the direct dependencies exist. Indirect ones may have been deleted since their dependents were applied.
fn check_direct(state: &State, key: &ServiceKey) -> Result<(), DependencyError> {
    let exists = |key: &ServiceKey| state.service(key).is_some_and(|found| found.deleting_since.is_none());
    let never_runs =
        |key: &ServiceKey| state.service(key).is_some_and(|found| found.spec.rollout_cause().is_none());
    if let Some(job) = dependencies(state, key).find(never_runs) {
        return Err(DependencyError::NeverRuns { service: key.clone(), job });
    }
    match dependencies(state, key).find(|dependency| !exists(dependency)) {
        Some(missing) => Err(DependencyError::Missing { service: key.clone(), missing }),
        None => Ok(()),
    }
}

fn dependencies<'a>(state: &'a State, key: &ServiceKey) -> impl Iterator<Item = ServiceKey> + use<'a> {
    state.service(key).into_iter().flat_map(|service| service.dependencies())
}

/// Searches the dependencies of a service depth-first for a cycle. `path` contains the services that lead to it.
fn walk(
    state: &State,
    key: &ServiceKey,
    path: &mut Vec<ServiceKey>,
    checked: &mut BTreeSet<ServiceKey>,
) -> Result<(), DependencyError> {
    if let Some(start) = path.iter().position(|visited| visited == key) {
        return Err(DependencyError::Cycle(path.split_off(start)));
    }
    if checked.contains(key) {
        return Ok(());
    }
    path.push(key.clone());
    for dependency in dependencies(state, key) {
        walk(state, &dependency, path, checked)?;
    }
    path.pop();
    checked.insert(key.clone());
    Ok(())
}

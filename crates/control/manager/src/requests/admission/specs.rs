//! Keeps every spec a valid manifest, also if a request changes only a part of it.
//!
//! The server checks declarations when it decodes them. A scaling, an undo, or an apply that keeps the number of replicas
//! combines valid parts, which can contradict each other.

use model::{Scale, Service, ServiceDeclaration, ServiceKey, ServiceSpec};
use store::State;

use crate::RequestError;

/// Refuses a change of a spec that adds a contradiction. An abort changes no spec, so it is always possible.
pub(super) fn check((before, after): (&State, &State), key: &ServiceKey) -> Result<(), RequestError> {
    let old = before.service(key);
    let Some(new) = after.service(key).filter(|new| old.is_none_or(|old| old.spec != new.spec)) else {
        return Ok(());
    };
    let is_known = |field: &String| {
        old.is_some_and(|old| contradictions(before, old).iter().any(|(known, _)| known == field))
    };
    let Some((field, reason)) = contradictions(after, new).into_iter().find(|(field, _)| !is_known(field))
    else {
        return Ok(());
    };
    Err(RequestError::Invalid(format!(
        "this change would make {} {key} invalid, so it needs a corrected manifest: `{field}`: {reason}",
        new.spec.mode.noun()
    )))
}

/// Returns the contradictions of the spec, and after a rollback also those with the template that runs.
fn contradictions(state: &State, service: &Service) -> Vec<(String, String)> {
    let running = state.target_template(service).filter(|template| **template != *service.spec.template);
    let running = running.map(|template| service.spec.with_template(template.clone()));
    running
        .iter()
        .chain([&*service.spec])
        .flat_map(|spec| manifest::contradictions(&service.key.name, spec))
        .collect()
}

pub(super) fn check_replicas(state: &State, service: &ServiceKey, replicas: u32) -> Result<(), RequestError> {
    let most = ServiceSpec::MAX_REPLICAS;
    let reason = match state.service(service).and_then(|known| known.spec.scale.as_ref()) {
        Some(scale @ Scale { min, max, .. }) if replicas > 0 && scale.clamp(replicas) != replicas => {
            format!(
                "{replicas} is outside of its `scale` of {min} to {max}; deploy another range, or scale it to 0"
            )
        }
        _ if replicas > most => format!("{replicas} replicas are more than {most}"),
        _ => return Ok(()),
    };
    Err(RequestError::Invalid(format!("service {service}: {reason}")))
}

/// Refuses the changed copy of a service from a client that has dropped some of its fields.
pub(super) fn check_client_level(state: &State, declared: &ServiceDeclaration) -> Result<(), RequestError> {
    let Some(existing) = state.service(&declared.key).filter(|_| declared.is_copy()) else {
        return Ok(());
    };
    let of_revision = state.target_template(existing).map(|template| template.needs());
    let needs = existing.spec.needs().max(of_revision.unwrap_or_default());
    match needs > declared.client_level {
        true => Err(RequestError::ClientTooOld { service: declared.key.clone(), needs }),
        false => Ok(()),
    }
}

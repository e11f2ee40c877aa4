//! The scripts and jobs that an apply runs again although they have not changed.

use model::{ScriptState, Service, ServiceKey};
use store::{Apply, Observations, State};

/// Returns the index of an unchanged apply that needs a new revision: its script has failed or is lost, or the request
/// replaces a service that it prepares. That revision can make further ones due.
pub(crate) fn next_due(state: &State, observed: &Observations, applies: &[Apply]) -> Option<usize> {
    let unchanged = |apply: &Apply| {
        let service = state.service(&apply.service)?;
        (state.revision(&service.key, service.revision)?.hash == apply.hash).then_some(service)
    };
    let is_replaced = |key: ServiceKey| applies.iter().any(|it| it.service == key && unchanged(it).is_none());
    applies.iter().position(|apply| {
        let Some(service) = unchanged(apply) else { return false };
        let follows = match apply.spec.mode.as_job() {
            Some(job) => job.follow_dependencies && apply.spec.begins_with_run(),
            None => service.spent_slots().values().any(|script| *script == ScriptState::Succeeded),
        };
        let is_lost = service.rollout.phase.is_over() && state.lost_script(service).is_some();
        follows && service.dependencies().any(is_replaced) || has_failed(state, observed, service) || is_lost
    })
}

fn has_failed(state: &State, observed: &Observations, service: &Service) -> bool {
    service.spent_slots().iter().filter(|(_, script)| **script == ScriptState::Started).any(|(slot, _)| {
        state.replicas_of(&service.key).filter(|it| it.slot == *slot && it.fills_slot()).all(|replica| {
            let is_lost = replica.node.and_then(|id| state.node(id)).is_none_or(|it| it.down_since.is_some());
            is_lost || observed.replica(replica.id).is_some_and(|seen| seen.phase == model::Phase::Failed)
        })
    })
}

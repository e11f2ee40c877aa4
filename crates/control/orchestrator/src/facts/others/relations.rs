//! The questions about another service that the modules of this folder share.

use std::collections::BTreeSet;

use model::{Millis, RolloutPhase, Service, ServiceKey};
use store::State;

/// Whether a service depends on another one, directly or indirectly.
pub(crate) fn depends_on(state: &State, service: &Service, other: &ServiceKey) -> bool {
    let mut known = BTreeSet::new();
    let mut next: Vec<ServiceKey> = service.dependencies().collect();
    while let Some(key) = next.pop() {
        if key == *other {
            return true;
        }
        if !known.contains(&key) {
            next.extend(state.service(&key).into_iter().flat_map(|service| service.dependencies()));
            known.insert(key);
        }
    }
    false
}

/// Whether the rollout of another service has replaced all replicas by available ones, and is being watched.
pub(crate) fn is_only_watched(state: &State, service: &Service) -> bool {
    let rollout = &service.rollout;
    let kept = || state.replicas_of(&service.key).filter(|replica| replica.fills_slot());
    service.spec.update.watch > Millis::ZERO
        && rollout.phase == RolloutPhase::Progressing
        && rollout.awaited_run.is_none()
        && kept().all(|replica| replica.revision == rollout.to)
        && (1..=rollout.available as usize).contains(&kept().count())
}

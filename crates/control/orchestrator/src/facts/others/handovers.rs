//! A service that hands routes over keeps its replicas until its successors have been rolled out ([`model::Handover`]).
//!
//! Its next revision may lack the code or the port for those requests. So the successors count like `dependsOn`, except
//! that its own `preDeploy` does not wait: they may need that migration.

use std::sync::Arc;

use model::{RolloutPhase, Service, ServiceKey};
use store::State;

use crate::facts::{Dependencies, Facts, others::relations::depends_on};

/// Returns the reason why the rollout to another revision may not go on. `None` if it may.
pub(crate) fn progress(facts: &Facts<'_>) -> Option<Dependencies> {
    let (key, rollout) = (&facts.service.key, &facts.rollout);
    if rollout.phase != RolloutPhase::Progressing || rollout.from == Some(rollout.to) {
        return None;
    }
    awaited(facts.state, key).find_map(|successor| {
        let service = successor.key.name.clone();
        match &successor.rollout.phase {
            RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => (successor.rollout.started_at
                <= rollout.started_at)
                .then_some(Dependencies::Awaited { service }),
            RolloutPhase::Paused { reason, at, .. } | RolloutPhase::RolledBack { reason, at, .. } => {
                (*at >= rollout.started_at).then(|| Dependencies::Failed { service, reason: reason.clone() })
            }
            RolloutPhase::Completed { .. } => None,
        }
    })
}

/// Iterates over the successors for which a service waits. Some are left out, because they could wait for it in turn.
pub(crate) fn awaited<'a>(state: &'a State, key: &'a ServiceKey) -> impl Iterator<Item = &'a Arc<Service>> {
    state.successors_of(key).filter(move |successor| {
        !depends_on(state, successor, key) && state.successors_of(&successor.key).next().is_none()
    })
}

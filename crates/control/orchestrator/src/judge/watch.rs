//! The watch: a rollout completes only when its replicas have stayed ready for `watch`, and their crashes fail it until
//! then.
//!
//! Nothing else waits for it. Old replicas stop and dependent services start once the new replicas are available, so the
//! services of one apply are watched at the same time. A dependent completes after its direct dependencies, so that it can
//! still be rolled back with them.

use model::{
    ContainerObserved, ContainerState, ExitCause, Observed, OnFailure, RolloutPhase, Timestamp, WaitingOn,
};

use crate::facts::{
    Draft, Outlook, SlotReplica,
    others::{neighbours, relations::is_only_watched},
    replica::REPORT_DELAY,
    revisions::{is_first_deploy, is_unproven},
};

/// Whether the rollout has to pass the watch.
fn applies(draft: &Draft<'_>) -> bool {
    let (update, rollout) = (&draft.service.spec.update, &draft.rollout);
    update.watch > update.min_ready
        && update.on_failure != OnFailure::Continue
        && !matches!(rollout.phase, RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. })
        && draft.service.halt().is_none()
        && (is_first_deploy(draft) || rollout.from.is_some_and(|old| is_unproven(draft, rollout.to, old)))
}

/// Whether a replica has yet to pass the watch. Programs that end with success have not crashed, however soon they do.
pub(crate) fn covers(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let has_passed = |seen: &Observed| {
        let exit = seen.containers.last().and_then(|main| main.last_exit.as_ref());
        exit.is_some_and(|exit| exit.cause.is_success())
            || seen.was_ever_ready_for(draft.service.spec.update.watch, draft.now)
    };
    replica.revision == draft.rollout.to && !replica.observed.is_some_and(has_passed) && applies(draft)
}

/// Whether a container has crashed just now. Older exits may have been tolerated while another service was starting.
pub(crate) fn has_crashed(draft: &Draft<'_>, container: &ContainerObserved) -> bool {
    container.last_exit.as_ref().is_some_and(|exit| {
        exit.cause != ExitCause::Unknown && draft.now.since(exit.at) < draft.service.spec.update.watch
    })
}

/// Returns the time at which a replica fails that still runs, but has lost its readiness. Its check may depend on a service
/// that is starting, and nothing announces the end of that. A first deploy has its whole deadline, because programs
/// also restart to end their setup.
pub(crate) fn recovery_due(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> Option<Timestamp> {
    let seen = replica.observed.filter(|seen| seen.ready_since.is_none() && !replica.is_node_silent)?;
    let lost_at = draft.observations.lost_readiness_at(replica.id).filter(|_| covers(draft, replica))?;
    if is_first_deploy(draft) {
        return Some(seen.timeline.started? + draft.service.spec.update.healthy_deadline);
    }
    let has_kept_running = |container: &ContainerObserved| matches!(container.state, ContainerState::Running { since, ready: false, .. } if since + REPORT_DELAY < lost_at);
    let from = if neighbours::are_starting(draft, |_| true) { draft.now } else { lost_at };
    seen.containers.iter().any(has_kept_running).then(|| from + draft.service.spec.update.watch)
}

/// Returns what the watch waits for. `None` if it does not keep the rollout from completing.
pub(crate) fn outlook(draft: &Draft<'_>) -> Option<Outlook> {
    if draft.target != draft.rollout.to || !draft.is_all_available_at_target() || !applies(draft) {
        return None;
    }
    let successors = draft.wanted_slots().filter_map(|slot| draft.successor(slot));
    let watched = Vec::from_iter(successors.filter(|new| covers(draft, new)));
    if !watched.is_empty() {
        let watch = draft.service.spec.update.watch;
        let ends = watched.iter().filter_map(|new| new.available_from(watch));
        let state = format!("watching revision {} for crashes, for {watch}", draft.target);
        let wake_at = ends.max().filter(|end| *end > draft.now);
        return Some(Outlook { waiting_on: vec![WaitingOn::Stage { state }], wake_at });
    }
    let mut dependencies = draft.service.dependencies().filter_map(|key| draft.state.service(&key));
    let undecided = dependencies.find(|other| {
        is_only_watched(draft.state, other) || matches!(other.rollout.phase, RolloutPhase::RollingBack { .. })
    })?;
    let waiting_on = vec![WaitingOn::Dependency { service: undecided.key.name.clone() }];
    Some(Outlook { waiting_on, wake_at: None })
}

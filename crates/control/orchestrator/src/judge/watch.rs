//! The watch: a rollout completes only when its replicas have stayed ready for `watch`.
//!
//! Nothing else waits for it. Old replicas stop and dependent services start once the new replicas are available, so the
//! services of one apply are watched at the same time. A dependent completes after its direct dependencies, so that it can
//! still be rolled back with them.

use model::{ContainerObserved, ContainerState, Observed, RolloutPhase, Timestamp, WaitingOn};

use crate::facts::{
    Facts, Outlook, SlotReplica,
    others::{neighbours, relations::is_only_watched},
    replica::REPORT_DELAY,
    revisions::{is_first_deploy, needs_watch},
};

/// Whether a replica has yet to pass the watch. Programs that end with success have not crashed, however soon they do.
pub(crate) fn covers(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> bool {
    let has_passed = |seen: &Observed| {
        let exit = seen.containers.last().and_then(|main| main.last_exit.as_ref());
        exit.is_some_and(|exit| exit.cause.is_success())
            || seen.was_ever_ready_for(facts.service.spec.update.watch, facts.now)
    };
    replica.revision == facts.rollout.to && !replica.observed.is_some_and(has_passed) && needs_watch(facts)
}

/// Returns the time at which a replica fails that still runs, but has lost its readiness. Its check may depend on a service
/// that is starting, and nothing announces the end of that. A first deploy has its whole deadline, because programs
/// also restart to end their setup.
pub(crate) fn recovery_due(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<Timestamp> {
    let seen = replica.observed.filter(|seen| seen.ready_since.is_none() && !replica.is_node_silent)?;
    let lost_at = facts.observations.lost_readiness_at(replica.id).filter(|_| covers(facts, replica))?;
    if is_first_deploy(facts) {
        return Some(seen.timeline.started? + facts.service.spec.update.healthy_deadline);
    }
    let has_kept_running = |container: &ContainerObserved| matches!(container.state, ContainerState::Running { since, ready: false, .. } if since + REPORT_DELAY < lost_at);
    let ends = neighbours::outages(facts, |_| true).map(|outage| outage.end().unwrap_or(facts.now));
    let from = ends.fold(lost_at, Timestamp::max);
    seen.containers.iter().any(has_kept_running).then(|| from + facts.service.spec.update.watch)
}

/// Returns what the watch waits for. `None` if it does not keep the rollout from completing.
pub(crate) fn outlook(facts: &Facts<'_>) -> Option<Outlook> {
    if facts.target != facts.rollout.to || !facts.is_all_available_at_target() || !needs_watch(facts) {
        return None;
    }
    let successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
    let watched = Vec::from_iter(successors.filter(|new| covers(facts, new)));
    if !watched.is_empty() {
        let watch = facts.service.spec.update.watch;
        let ends = watched.iter().filter_map(|new| new.available_from(watch));
        let state = format!("watching revision {} for crashes, for {watch}", facts.target);
        let wake_at = ends.max().filter(|end| *end > facts.now);
        return Some(Outlook { waiting_on: vec![WaitingOn::Stage { state }], wake_at });
    }
    let mut dependencies = facts.service.dependencies().filter_map(|key| facts.state.service(&key));
    let undecided = dependencies.find(|other| {
        is_only_watched(facts.state, other) || matches!(other.rollout.phase, RolloutPhase::RollingBack { .. })
    })?;
    let waiting_on = vec![WaitingOn::Dependency { service: undecided.key.name.clone() }];
    Some(Outlook { waiting_on, wake_at: None })
}

//! Crashes of new replicas: for how long they count, and how long one leaves a doubt. Start at [`are_counted`].
//!
//! Crashes count until the release of a revision ends or awaits a promotion, also after its own rollout has completed.

use model::{
    ContainerObserved, Exit, ExitCause, FailureKind, ReleaseChange, ReleaseState, RevisionStatus,
    RolloutPhase, Timestamp,
};

use crate::facts::{
    Facts, SlotReplica,
    others::visitors::continues_release,
    revisions::{is_first_deploy, is_restart, is_watched, needs_watch},
};

/// Whether the crashes of a replica that has been available can fail its revision. First deploys tolerate them.
pub(crate) fn are_counted(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> bool {
    let (service, rollout) = (facts.service, &facts.rollout);
    let mut releases = facts.state.open_releases().rev();
    let release = releases.find_map(|release| Some((release, release.service(&service.key)?)));
    if replica.revision != rollout.to
        || release.is_some_and(|(it, _)| it.state == ReleaseState::AwaitsPromotion)
    {
        return false;
    }
    let RolloutPhase::Completed { .. } = rollout.phase else {
        // A blue-green rollout keeps its old replicas long after its release.
        let is_over = service.awaits_promotion() || store::has_switched(service) && release.is_none();
        return needs_watch(facts) && !is_first_deploy(facts) && !is_over;
    };
    let mut earlier = facts.state.revisions(&service.key).filter(|it| it.number != rollout.to);
    is_watched(service)
        && release.is_some_and(|(release, part)| {
            let is_own = part.revision == rollout.to || continues_release(facts.state, part, service);
            // A release repeats one that has failed by these crashes.
            let is_retried = part.change == ReleaseChange::AlreadyDown
                && facts.state.failure_before(release.number, &service.key, part.revision) == Some(FailureKind::Paused);
            release.state == ReleaseState::Running && (part.change == ReleaseChange::Changed || is_retried) && is_own
        })
        // Scaling begins a rollout too, so the record of the release has the earlier revision.
        && service.last_release.as_ref().and_then(|it| it.from).is_some_and(|old| !is_restart(facts, rollout.to, old))
        && earlier.any(|revision| revision.status == RevisionStatus::Stable)
}

/// Returns the last exit of a container if its program has failed. A reboot of the host is no fault of the program.
pub(crate) fn last_crash(container: &ContainerObserved) -> Option<&Exit> {
    container.last_exit.as_ref().filter(|exit| !exit.cause.is_success() && exit.cause != ExitCause::Unknown)
}

/// Returns when the new replicas are trusted again after their last crashes, also excused ones. The next process may only
/// need as long to crash. `None` if they are trusted now.
pub(crate) fn doubted_until(facts: &Facts<'_>) -> Option<Timestamp> {
    let update = &facts.service.spec.update;
    let end = |new: SlotReplica<'_>| {
        let seen = new.observed?;
        let exit = seen.containers.iter().filter_map(last_crash).max_by_key(|exit| exit.at)?;
        let latest = exit.at + update.healthy_deadline;
        let outlived = seen.ready_since.map_or(latest, |since| since + update.watch + exit.ran_for);
        are_counted(facts, &new).then(|| outlived.min(latest))
    };
    let successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
    successors.filter_map(end).max().filter(|until| facts.now < *until)
}

//! Crashes of new replicas: for how long they count, which of them are excused, and how long one leaves a doubt.
//!
//! Crashes count until the release of a revision ends or awaits a promotion, also after its own rollout has completed.
//! Start at [`are_counted`].

use model::{ContainerObserved, ReleaseChange, ReleaseState, RevisionStatus, RolloutPhase, Timestamp};

use crate::{
    facts::{
        Facts, SlotReplica,
        others::{neighbours, visitors::continues_release},
        replica::{can_never_start, last_crash, outlives_crash_at},
        revisions::{is_first_deploy, is_restart, is_watched},
    },
    judge::{Doubt, watch},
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
        return watch::applies(facts) && !is_first_deploy(facts) && !is_over;
    };
    let mut earlier = facts.state.revisions(&service.key).filter(|it| it.number != rollout.to);
    is_watched(service)
        && release.is_some_and(|(release, part)| {
            let is_own = part.revision == rollout.to || continues_release(facts.state, part, service);
            release.state == ReleaseState::Running && part.change == ReleaseChange::Changed && is_own
        })
        // Scaling begins a rollout too, so the record of the release has the earlier revision.
        && service.last_release.as_ref().and_then(|it| it.from).is_some_and(|old| !is_restart(facts, rollout.to, old))
        && earlier.any(|revision| revision.status == RevisionStatus::Stable)
}

/// Whether the last crash of a container is news. Earlier ones may be from a time in which none counted.
pub(crate) fn is_recent(facts: &Facts<'_>, container: &ContainerObserved) -> bool {
    last_crash(container).is_some_and(|exit| match facts.rollout.phase {
        // The failure has to last until the release has ended.
        RolloutPhase::Completed { at } => {
            let release = facts.state.release_of(&facts.service.key);
            exit.at >= release.map_or(at, |release| release.since.max(at))
        }
        _ => facts.now.since(exit.at) < facts.service.spec.update.watch,
    })
}

/// Whether the last process of a container may have ended because another service was still starting.
pub(crate) fn is_excused(facts: &Facts<'_>, container: &ContainerObserved) -> bool {
    let Some(exit) = container.last_exit.as_ref().filter(|_| !can_never_start(container)) else {
        return false;
    };
    let (spec, is_first) = (&facts.service.spec, is_first_deploy(facts));
    let started = Timestamp(exit.at.0.saturating_sub(exit.ran_for.0));
    let mut outages = neighbours::outages(facts, |name| !is_first || spec.depends_on_start.contains(name));
    is_first && !spec.update.fail_fast || outages.any(|outage| outage.ends_after(started))
}

/// Returns the doubt about a revision after a crash, also an excused one.
pub(crate) fn doubt(facts: &Facts<'_>) -> Option<Doubt> {
    let successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
    let end = |new: SlotReplica<'_>| {
        outlives_crash_at(new.observed?, &facts.service.spec.update).filter(|_| are_counted(facts, &new))
    };
    let until = successors.filter_map(end).max().filter(|until| facts.now < *until)?;
    Some(Doubt { reason: format!("revision {} has crashed; watching it for longer", facts.target), until })
}

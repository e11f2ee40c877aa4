//! Decides which crashes of a new replica can fail it. `facts::crashes` says for how long they count.

use model::{ContainerObserved, RolloutPhase, Timestamp};

use crate::{
    facts::{
        Facts,
        crashes::{doubted_until, last_crash},
        others::neighbours,
        replica::can_never_start,
        revisions::is_first_deploy,
    },
    judge::Doubt,
};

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
    let until = doubted_until(facts)?;
    Some(Doubt { reason: format!("revision {} has crashed; watching it for longer", facts.target), until })
}

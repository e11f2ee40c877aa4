//! Explains that a release keeps the visitors of a service with its old replicas.

use model::WaitingOn;

use crate::{
    facts::{Held, Outlook, others::visitors},
    steps::Draft,
};

pub(crate) fn outlook(draft: &Draft<'_>) -> Outlook {
    // Until then, its own replicas explain the wait.
    let holder = visitors::holder(draft.state, draft.observations, draft.service, draft.now)
        .filter(|_| draft.rollout.available > 0);
    let waiting = holder.filter(|_| draft.held == Held::ByOther).zip(note(draft)).map(|(holder, note)| {
        let service = holder.key.name.clone();
        let stage =
            WaitingOn::Stage { state: format!("{note} until {service} has a new replica that works") };
        let is_near = holder.key.namespace == draft.service.key.namespace;
        [stage].into_iter().chain(is_near.then_some(WaitingOn::Dependency { service })).collect()
    });
    let room = holder
        .and_then(|other| visitors::unplaced_since(draft.state, other))
        .map(|at| at + visitors::PLACEMENT);
    let trusted =
        holder.and_then(|other| visitors::doubted_until(draft.state, draft.observations, other, draft.now));
    let wake_at = room
        .into_iter()
        .chain(trusted)
        .chain(visitors::overlap_end(draft))
        .filter(|at| *at > draft.now)
        .min();
    Outlook { waiting_on: waiting.unwrap_or_default(), wake_at }
}

/// Says that the visitors are safe, if they are.
pub(crate) fn note(draft: &Draft<'_>) -> Option<String> {
    let is_held = draft.held == Held::ByOther || draft.held != Held::No && draft.rollout.available == 0;
    let old = draft.replicas().find(|one| one.is_kept() && one.is_ready() && one.revision != draft.target);
    let revision = old.map(|old| format!("revision {}", old.revision));
    let serving =
        revision.or_else(|| Some(visitors::predecessor(draft.state, draft.service)?.name.to_string()))?;
    (is_held && draft.target == draft.rollout.to).then(|| format!("visitors stay with {serving}"))
}

//! The requests of visitors: whether their responses decide about a rollout, and whether any are to be expected.

use model::{Millis, OnFailure, RevisionNumber, RolloutPhase, Timestamp};
use store::NodeStatus;

use crate::facts::{Draft, revisions::is_unproven};

/// The longest wait for the first response of a new revision. At one request a second, it nearly always comes.
pub(crate) const FIRST_RESPONSE: Millis = Millis::from_secs(6);

/// Returns the previous revision if responses decide about the target.
pub(crate) fn rival(draft: &Draft<'_>) -> Option<RevisionNumber> {
    let spec = &draft.service.spec;
    let is_judged = !spec.routes.is_empty()
        && spec.update.on_failure != OnFailure::Continue
        && draft.rollout.phase == RolloutPhase::Progressing
        && draft.target == draft.rollout.to;
    store::compared_revision(draft.service).filter(|old| is_judged && is_on_trial(draft, *old))
}

/// Whether errors may fail the rollout. An undo or a restart would only return to the replicas that a user wants gone.
pub(crate) fn is_on_trial(draft: &Draft<'_>, old: RevisionNumber) -> bool {
    draft.stage().is_some() || is_unproven(draft, draft.target, old)
}

/// Whether responses decide about the target, and the previous revision had steady traffic when the rollout began.
pub(crate) fn has_visitors(draft: &Draft<'_>) -> bool {
    let last = rival(draft).and_then(|old| draft.observations.responses().busy_until(draft.service, old));
    last.is_some_and(|last| last + FIRST_RESPONSE >= draft.rollout.started_at)
}

/// Iterates over the nodes with a proxy: the start of their session with this leader, if they have one.
pub(crate) fn proxy_sessions(draft: &Draft<'_>) -> impl Iterator<Item = Option<Timestamp>> {
    let proxies = draft.state.nodes().filter(|node| draft.state.routing().settings().runs_on(node));
    proxies.map(|node| {
        Some(draft.observations.node(node.info.id).filter(|it| it.status == NodeStatus::Ready)?.since)
    })
}

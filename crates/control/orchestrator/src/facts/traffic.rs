//! The requests of visitors: whether their responses decide about a rollout, and whether any are to be expected.

use model::{Millis, OnFailure, RevisionNumber, RolloutPhase, Timestamp};
use store::NodeStatus;

use crate::facts::{Facts, revisions::is_unproven};

/// The longest wait for the first response of a new revision. At one request a second, it nearly always comes.
pub(crate) const FIRST_RESPONSE: Millis = Millis::from_secs(6);

/// Returns the previous revision if responses decide about the target.
pub(crate) fn rival(facts: &Facts<'_>) -> Option<RevisionNumber> {
    let spec = &facts.service.spec;
    let is_judged = !spec.routes.is_empty()
        && spec.update.on_failure != OnFailure::Continue
        && facts.rollout.phase == RolloutPhase::Progressing
        && facts.target == facts.rollout.to;
    store::compared_revision(facts.service).filter(|old| is_judged && is_on_trial(facts, *old))
}

/// Whether errors may fail the rollout. An undo or a restart would only return to the replicas that a user wants gone.
pub(crate) fn is_on_trial(facts: &Facts<'_>, old: RevisionNumber) -> bool {
    facts.stage().is_some() || is_unproven(facts, facts.target, old)
}

/// Whether responses decide about the target, and the previous revision had steady traffic when the rollout began.
pub(crate) fn has_visitors(facts: &Facts<'_>) -> bool {
    let last = rival(facts).and_then(|old| facts.observations.responses().busy_until(facts.service, old));
    last.is_some_and(|last| last + FIRST_RESPONSE >= facts.rollout.started_at)
}

/// Iterates over the nodes with a proxy: the start of their session with this leader, if they have one.
pub(crate) fn proxy_sessions(facts: &Facts<'_>) -> impl Iterator<Item = Option<Timestamp>> {
    let proxies = facts.state.nodes().filter(|node| facts.state.routing().settings().runs_on(node));
    proxies.map(|node| {
        Some(facts.observations.node(node.info.id).filter(|it| it.status == NodeStatus::Ready)?.since)
    })
}

//! Rollouts whose replicas are ready, but answer with errors. [`store::ResponseCounts`] compares the revisions.

use model::{PauseCause, ReplicaTemplate, RevisionNumber, RolloutPhase};
use store::{Comparison, Finding};

use crate::draft::Draft;

/// Servers below feature level 22 recognize the pause by these words, also during an upgrade.
const REASON: &str = "too many 5xx responses";

/// Returns the reason if the target has clearly more errors than the previous revision.
pub(crate) fn failure(draft: &Draft<'_>) -> Option<String> {
    let Comparison { old_revision, old, new, finding } =
        draft.observations.responses().compare(draft.service)?;
    (finding == Finding::Worse && is_on_trial(draft, old_revision)).then(|| {
        format!(
            "{REASON}: {new} of {} requests to revision {}, but {old} of {} to revision {old_revision}",
            new.total, draft.target, old.total
        )
    })
}

/// Whether errors may fail the rollout. An undo or a restart would only return to the replicas that a user wants gone.
fn is_on_trial(draft: &Draft<'_>, old: RevisionNumber) -> bool {
    let template = |number| {
        let revision = draft.state.revision(&draft.service.key, number)?;
        Some(ReplicaTemplate { restart_nonce: 0, ..(*revision.template).clone() })
    };
    draft.stage().is_some() || !draft.is_stable(draft.target) && template(draft.target) != template(old)
}

/// Returns the rates of both revisions. It omits the counts, so that the text rarely changes.
pub(crate) fn both(draft: &Draft<'_>) -> Option<String> {
    let Comparison { old_revision, old, new, .. } = draft.observations.responses().compare(draft.service)?;
    Some(format!("5xx responses: {new}; revision {old_revision}: {old}"))
}

/// Whether the rollout is paused because of its errors. Available replicas do not prove that it has recovered.
pub(crate) fn have_paused(draft: &Draft<'_>) -> bool {
    matches!(&draft.rollout.phase, RolloutPhase::Paused { cause: PauseCause::ErrorRate, .. })
}

//! Rollouts whose replicas are ready, but answer with errors. [`store::ResponseCounts`] compares the revisions by
//! the requests of visitors, and `trial` by its own.
//!
//! Only the leader's memory holds the counts. At a share of 100%, a new leader therefore has no rate of the old
//! revision. It fails the new one if most responses are errors, and waits for a promotion if at least 5% are.

use std::sync::Arc;

use model::{Desired, Millis, Replica, Service, Timestamp};
use store::{Comparison, Finding};

use crate::facts::{
    Draft,
    traffic::{FIRST_RESPONSE, has_visitors, is_on_trial, proxy_sessions, rival},
    trial,
};

const REASON: &str = "too many 5xx responses";

/// The same while requests wait for it. Most clients leave before, which counts as an error.
const HANGING: Millis = Millis::from_secs(60);

/// A reason not to complete a rollout yet.
pub(crate) struct Doubt {
    pub(crate) reason: String,
    /// The time at which it ends unless there are further responses.
    pub(crate) until: Timestamp,
}

/// Returns the reason if the target has clearly more errors than the previous revision, or has been suspect for as long
/// as the progress deadline allows.
pub(crate) fn failure(draft: &Draft<'_>) -> Option<String> {
    failed_trial(draft).or_else(|| failed_visits(draft))
}

pub(crate) fn failed_trial(draft: &Draft<'_>) -> Option<String> {
    let trial::Next::Fail(reason) = trial::next(draft)? else { return None };
    Some(format!("{REASON}: {reason}"))
}

fn failed_visits(draft: &Draft<'_>) -> Option<String> {
    let Comparison { old_revision, old, new, finding, .. } =
        draft.observations.responses().compare(draft.service)?;
    let is_worse = finding == Finding::Worse && is_on_trial(draft, old_revision) && !awaits_neighbour(draft);
    // Otherwise a few errors would be blamed for the lack of a node.
    let is_placed = draft.replicas().all(|one| one.node.is_some() || one.revision != draft.target);
    let is_overdue = is_placed
        && draft.progress_due().is_some_and(|due| due <= draft.now)
        && recent_errors(draft).is_some();
    let before = if old.total > 0 {
        format!(", but {} to revision {old_revision}", old.in_words())
    } else {
        String::new()
    };
    (is_worse || is_overdue)
        .then(|| format!("{REASON}: {} requests to revision {}{before}", new.in_words(), draft.target))
}

/// Whether the errors may come from another service of the same apply, such as a database that restarts. Old replicas
/// would show that by their own errors.
fn awaits_neighbour(draft: &Draft<'_>) -> bool {
    let is_ready = |replica: &Arc<Replica>| {
        draft.observations.replica(replica.id).is_some_and(|it| it.ready_since.is_some())
    };
    let is_out = |other: &Arc<Service>| {
        other.rollout.started_at == draft.rollout.started_at
            && !other.rollout.phase.is_over()
            && other.key != draft.service.key
            && draft.state.replicas_of(&other.key).any(|it| it.fills_slot() && it.desired == Desired::Running)
            && !draft.state.replicas_of(&other.key).any(is_ready)
    };
    !draft.replicas().any(|it| it.revision != draft.target && it.is_ready())
        && draft.state.services().any(is_out)
}

/// Returns the doubt about a target that has many errors, or whose trial has not ended. Old replicas stay meanwhile.
pub(crate) fn suspicion(draft: &Draft<'_>) -> Option<Doubt> {
    recent_errors(draft).or_else(|| {
        let until = trial::awaited_until(draft)?;
        Some(Doubt { reason: format!("comparing revision {} with a trial request", draft.target), until })
    })
}

fn recent_errors(draft: &Draft<'_>) -> Option<Doubt> {
    let until = draft.observations.responses().compare(draft.service)?.suspect_until?;
    let reason = format!("revision {} has answered with errors; waiting for further requests", draft.target);
    (draft.now < until && rival(draft).is_some()).then_some(Doubt { reason, until })
}

/// Returns the [`suspicion`], or the doubt about a target that has not answered yet although requests are to be expected.
/// Old replicas stop despite the latter, so that the new ones get these requests.
pub(crate) fn doubt(draft: &Draft<'_>) -> Option<Doubt> {
    rival(draft)?;
    let (responses, started_at) = (draft.observations.responses(), draft.rollout.started_at);
    let suspicion = suspicion(draft);
    if suspicion.is_some() || responses.compare(draft.service).is_some() {
        return suspicion;
    }
    // A new leader knows nothing about the traffic.
    let reconnected = proxy_sessions(draft).flatten().min().filter(|since| *since > started_at);

    let hanging = responses.silent_at(draft.service).map(|at| at.min(draft.rollout.progressed_at + HANGING));
    let opened_at = draft.released_at().unwrap_or_default().max(draft.rollout.progressed_at);
    let until = reconnected.max(hanging).max(has_visitors(draft).then_some(opened_at))? + FIRST_RESPONSE;
    let reason = format!("waiting for the first response of revision {}", draft.target);
    (draft.now < until && draft.limits.wanted > 0 && draft.is_all_available_at_target())
        .then_some(Doubt { reason, until })
}

//! Rollouts whose replicas are ready, but answer with errors. [`store::ResponseCounts`] compares the revisions by
//! the requests of visitors, and `trial` by its own.
//!
//! Only the leader's memory holds the counts. At a share of 100%, a new leader therefore has no rate of the old
//! revision. It fails the new one if most responses are errors, and waits for a promotion if at least 5% are.

use model::Millis;
use store::{Comparison, Finding};

use crate::{
    facts::{
        Facts,
        others::neighbours::{self, Outage},
        traffic::{FIRST_RESPONSE, has_visitors, is_on_trial, proxy_sessions, rival},
        trial,
    },
    judge::Doubt,
};

const REASON: &str = "too many 5xx responses";

/// The same while requests wait for it. Most clients leave before, which counts as an error.
const HANGING: Millis = Millis::from_secs(60);

/// Returns the reason if the target has clearly more errors than the previous revision, or has been suspect for as long
/// as the progress deadline allows.
pub(crate) fn failure(facts: &Facts<'_>) -> Option<String> {
    failed_trial(facts).or_else(|| failed_visits(facts))
}

pub(crate) fn failed_trial(facts: &Facts<'_>) -> Option<String> {
    let trial::Next::Fail(reason) = trial::next(facts)? else { return None };
    Some(format!("{REASON}: {reason}"))
}

fn failed_visits(facts: &Facts<'_>) -> Option<String> {
    let Comparison { old_revision, old, new, finding, .. } =
        facts.observations.responses().compare(facts.service)?;
    let is_worse = finding == Finding::Worse && is_on_trial(facts, old_revision) && !awaits_neighbour(facts);
    // Otherwise a few errors would be blamed for the lack of a node.
    let is_placed = facts.replicas().all(|one| one.node.is_some() || one.revision != facts.target);
    let is_overdue = is_placed
        && facts.progress_due().is_some_and(|due| due <= facts.now)
        && recent_errors(facts).is_some();
    let before = if old.total > 0 {
        format!(", but {} to revision {old_revision}", old.in_words())
    } else {
        String::new()
    };
    (is_worse || is_overdue)
        .then(|| format!("{REASON}: {} requests to revision {}{before}", new.in_words(), facts.target))
}

/// Whether the errors may come from a neighbour that is not ready, such as a database that restarts. Old replicas would
/// show that by their own errors.
fn awaits_neighbour(facts: &Facts<'_>) -> bool {
    !facts.replicas().any(|it| it.revision != facts.target && it.is_ready())
        && neighbours::outages(facts, |_| true).any(|outage| outage == Outage::Lasts)
}

/// Returns the doubt about a target that has many errors, or whose trial has not ended. Old replicas stay meanwhile.
pub(crate) fn suspicion(facts: &Facts<'_>) -> Option<Doubt> {
    recent_errors(facts).or_else(|| {
        let until = trial::awaited_until(facts)?;
        Some(Doubt { reason: format!("comparing revision {} with a trial request", facts.target), until })
    })
}

fn recent_errors(facts: &Facts<'_>) -> Option<Doubt> {
    let until = facts.observations.responses().compare(facts.service)?.suspect_until?;
    let reason = format!("revision {} has answered with errors; waiting for further requests", facts.target);
    (facts.now < until && rival(facts).is_some()).then_some(Doubt { reason, until })
}

/// Returns the [`suspicion`], or the doubt about a target that has not answered yet although requests are to be expected.
/// Old replicas stop despite the latter, so that the new ones get these requests.
pub(crate) fn doubt(facts: &Facts<'_>) -> Option<Doubt> {
    rival(facts)?;
    let (responses, started_at) = (facts.observations.responses(), facts.rollout.started_at);
    let suspicion = suspicion(facts);
    if suspicion.is_some() || responses.compare(facts.service).is_some() {
        return suspicion;
    }
    // A new leader knows nothing about the traffic.
    let reconnected = proxy_sessions(facts).flatten().min().filter(|since| *since > started_at);

    let hanging = responses.silent_at(facts.service).map(|at| at.min(facts.rollout.progressed_at + HANGING));
    let opened_at = facts.released_at().unwrap_or_default().max(facts.rollout.progressed_at);
    let until = reconnected.max(hanging).max(has_visitors(facts).then_some(opened_at))? + FIRST_RESPONSE;
    let reason = format!("waiting for the first response of revision {}", facts.target);
    (facts.now < until && facts.limits.wanted > 0 && facts.is_all_available_at_target())
        .then_some(Doubt { reason, until })
}

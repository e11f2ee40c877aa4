//! The end of a stage's pause.
//!
//! Only the leader counts responses, and only for one attempt. So a pause in which the new revision has traffic ends only
//! after this leader has been able to watch it, and not while it has many errors, or only the old revision has had
//! requests.

use model::{Millis, OnFailure, Stage, Timestamp};
use store::Finding;

use crate::{
    facts::{Facts, traffic::proxy_sessions},
    judge,
};

/// The longest time by which lost counts prolong a pause.
const WATCH_AGAIN_FOR: Millis = Millis::from_secs(300);

/// The time without requests after which a step no longer waits for one.
const IDLE_AFTER: Millis = Millis::from_secs(30);

/// Returns the end of a pause that began at `since`. `None` if a user has to end it.
pub(crate) fn end(facts: &Facts<'_>, stage: Stage, since: Timestamp) -> Option<Timestamp> {
    let (pause, spec) = (stage.pause?, &facts.service.spec);
    if stage.traffic == 0 || spec.routes.is_empty() || spec.update.on_failure == OnFailure::Continue {
        return Some(since + pause);
    }
    if is_held_by_errors(facts) {
        return None;
    }
    let watched = watched_since(facts).map(|from| from + pause.min(WATCH_AGAIN_FOR));
    let suspected = judge::suspicion(facts).map(|doubt| doubt.until);
    Some(since + pause).max(watched).max(suspected).max(untested_until(facts, stage, since))
}

/// Returns the time until which a step waits for its first request, because the baseline still gets some.
pub(crate) fn untested_until(facts: &Facts<'_>, stage: Stage, since: Timestamp) -> Option<Timestamp> {
    let responses = facts.observations.responses();
    let last = responses.busy_until(facts.service, facts.rollout.stage?.baseline)?;
    (last > since && (1..100).contains(&stage.traffic) && responses.compare(facts.service).is_none())
        .then(|| last + IDLE_AFTER)
}

pub(crate) fn is_held_by_errors(facts: &Facts<'_>) -> bool {
    let comparison = facts.observations.responses().compare(facts.service);
    facts.service.spec.update.on_failure != OnFailure::Continue
        && comparison.is_some_and(|comparison| comparison.finding == Finding::Incomparable)
}

/// Returns the time since which a proxy has reported on this attempt to this leader without a break, or now if none
/// does. `None` if no node runs a proxy.
fn watched_since(facts: &Facts<'_>) -> Option<Timestamp> {
    let connected_since = proxy_sessions(facts).map(|since| since.unwrap_or(facts.now));
    // The rollout seems to start in the future if the cluster's time was set back.
    let started_at = Some(facts.rollout.started_at).filter(|at| *at <= facts.now);
    Some(connected_since.min()?.max(started_at.unwrap_or_default()))
}

//! Names the revisions that ran in the period of a search, but whose logs the nodes have deleted.

use std::collections::BTreeSet;

use manager::View;
use model::{EventKind, Millis, ServiceKey, listing::first_few};
use proto::v1;

use super::{
    reader::{Reader, gap_line},
    sources::Source,
};
use crate::{clock, control::containers::chosen::Chosen};

/// Sends a notice for each service before the first line. It has the first time of the period.
pub(super) fn report(reader: &Reader, chosen: &[Chosen], found: &[Source], view: &View) {
    let Some(since_ms) = reader.request.since_unix_ms else { return };
    let period = Millis(clock::wall().0.saturating_sub(since_ms));
    for key in chosen.iter().filter(|chosen| chosen.is_whole_service()).map(Chosen::key) {
        let is_found = |revision: &u64| {
            found.iter().any(|source| source.service == *key && source.revision == *revision)
        };
        let missing = Vec::from_iter(
            replaced_within(period, key, view).into_iter().filter(|revision| !is_found(revision)),
        );
        if missing.is_empty() {
            continue;
        }
        let text = format!(
            "wharf: lines are missing here: no node that answers has logs of revision {}",
            first_few(missing, 10)
        );
        let line = v1::LogLine {
            service: reader.names_services.then(|| key.into()),
            unix_ns: since_ms.saturating_mul(1_000_000),
            ..gap_line(text)
        };
        // The queue has no lines yet.
        let _ = reader.to_user.try_send(Ok(line));
    }
}

/// Returns the revisions that have worked, and that a rollout has replaced so recently. Jobs need not run each revision.
fn replaced_within(period: Millis, key: &ServiceKey, view: &View) -> BTreeSet<u64> {
    let Some(service) = view.state.service(key).filter(|service| !service.spec.is_job()) else {
        return BTreeSet::new();
    };
    let now = view.clock.cluster_time(clock::now());
    let events = view
        .state
        .all_events()
        .filter(|event| event.service.as_ref() == Some(key) && event.at >= service.created_at);
    let (mut completed, mut replaced) = (None, BTreeSet::new());
    for event in events {
        if let EventKind::RolloutCompleted { to } = event.kind {
            let previous = completed.replace(to.0).filter(|previous| *previous != to.0);
            replaced.extend(previous.filter(|_| now.since(event.at) < period));
        }
    }
    replaced
}

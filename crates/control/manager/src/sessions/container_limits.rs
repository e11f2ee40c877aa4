//! Events about containers that reach their limits of memory, processes or cpu time.
//!
//! Agents report how often each limit was reached. A restarted agent counts from 0 again, so the leader keeps the
//! highest counts of each process.

use model::{ContainerObserved, Event, EventKind, Observed, Replica, Timestamp};

/// Keeps the earlier counts of each process that still runs. They never fall, but a restarted agent starts from
/// nothing until it has measured again.
pub(crate) fn keep_counts(before: &Observed, seen: &mut Observed) {
    for container in &mut seen.containers {
        if let Some(known) = same_container(before, container)
            && known.pid().is_some()
            && known.pid() == container.pid()
        {
            container.limits = container.limits.max(known.limits);
            container.written = container.written.or(known.written);
        }
    }
}

pub(crate) fn same_container<'a>(
    before: &'a Observed,
    container: &ContainerObserved,
) -> Option<&'a ContainerObserved> {
    before.containers.iter().find(|known| known.name == container.name)
}

/// Returns an event for each limit that a container reached for the first time, and again whenever its count has grown
/// by a digit.
pub(crate) fn events(replica: &Replica, before: &Observed, seen: &Observed, at: Timestamp) -> Vec<Event> {
    let reached = |container: &ContainerObserved| {
        let known = same_container(before, container).map(|known| known.limits).unwrap_or_default();
        let prefix = format!("slot {}: container {} of replica {}", replica.slot, container.name, replica.id);
        let words = container.limits.to_report_since(&known).descriptions();
        words.into_iter().map(move |words| format!("{prefix}: {words}"))
    };
    seen.containers.iter().flat_map(reached).map(|text| warning(replica, at, text)).collect()
}

/// Whether a container has survived the OOM kill of a further process.
pub(crate) fn has_new_oom_kill(before: &Observed, seen: &Observed) -> bool {
    let known = |container| same_container(before, container).map_or(0, |known| known.limits.memory);
    seen.containers.iter().any(|container| container.limits.memory > known(container))
}

/// Returns the event of a warning about a replica.
pub(crate) fn warning(replica: &Replica, at: Timestamp, text: String) -> Event {
    Event {
        at,
        service: Some(replica.service.clone()),
        kind: EventKind::ReplicaWarning { slot: replica.slot, text },
    }
}

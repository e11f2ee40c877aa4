//! Names the deploy that may have caused a problem, with the command that takes it back.

use manager::View;
use model::{EventKind, LastRelease, Millis, RevisionNumber, Service, Timestamp};

/// The time after a deploy in which crashes are attributed to it.
const RECENT: Millis = Millis::from_secs(24 * 3_600);

/// Describes an event if it began the deploy that the service runs, and that deploy has a predecessor.
pub(super) fn deploy(service: &Service, event: &EventKind) -> Option<String> {
    let EventKind::RolloutStarted { from: Some(from), to } = *event else { return None };
    let key = &service.key;
    let option = match service.last_release {
        _ if to != service.revision => return None,
        Some(LastRelease { number, from: Some(before), to: after, is_rotation: false, .. })
            if before != after && after == to =>
        {
            format!("--release={number}")
        }
        // A secret was set, or a later apply has only scaled the service or changed its settings.
        _ if from < to => format!("--to {from}"),
        _ => return None,
    };
    Some(format!(
        "the deploy of revision {to} of {key}, which `wharf rollout undo {key} {option}` takes back"
    ))
}

/// Continues the reason for the crashes of a revision with its deploy, if that is recent.
pub(super) fn after_deploy(
    view: &View,
    service: &Service,
    revision: RevisionNumber,
    now: Timestamp,
) -> Option<String> {
    if revision != service.revision {
        return None;
    }
    let recent = view.state.all_events().rev().take_while(|event| now.since(event.at) < RECENT);
    let mut own = recent.filter(|event| event.service.as_ref() == Some(&service.key));
    Some(format!("; this follows {}", own.find_map(|event| deploy(service, &event.kind))?))
}

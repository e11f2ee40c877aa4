//! Names the deploy that may have caused a problem, with the command that takes it back.

use manager::View;
use model::{EventKind, Millis, Release, RevisionNumber, Service, Timestamp};

/// The time after a deploy in which crashes are attributed to it.
const RECENT: Millis = Millis::from_secs(24 * 3_600);

/// Describes an event if it began the deploy that the service runs, and that deploy has a predecessor.
pub(super) fn deploy(service: &Service, event: &EventKind) -> Option<String> {
    let EventKind::RolloutStarted { to: started, .. } = event else { return None };
    let Release { number, from, to, .. } = service.last_release.as_ref()?;
    let key = &service.key;
    (from.is_some_and(|from| from != *to) && [to, started] == [&service.revision; 2]).then(|| {
        format!("the deploy of revision {to} of {key}, which `wharf rollout undo {key} --release={number}` takes back")
    })
}

/// Continues the reason for the crashes of a revision with its deploy, if that is recent.
pub(super) fn after_deploy(
    view: &View,
    service: &Service,
    revision: RevisionNumber,
    now: Timestamp,
) -> Option<String> {
    let recent = view.state.all_events().rev().take_while(|event| now.since(event.at) < RECENT);
    let mut own =
        recent.filter(|event| event.service.as_ref() == Some(&service.key) && revision == service.revision);
    Some(format!("; this follows {}", own.find_map(|event| deploy(service, &event.kind))?))
}

//! Turns the beginnings and ends of problems into events. Start at [`Recorder::events`].
//!
//! The stored events say which problems are open, so a new leader repeats no beginning and misses no end.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use model::{
    Event, EventKind, FailingRoute, Millis, Problem, ProblemKind, ServiceKey, Severity, Subject, Timestamp,
    waiting::roughly,
};

use crate::Findings;

/// The time for which a problem has to last.
const SETTLE: Millis = Millis::from_secs(3);
/// The time for which it has to be absent. A new leader needs less to confirm that requests fail.
const QUIET: Millis = Millis::from_secs(30);
/// The same for a problem that has ended `FLAPS` times within `FLAP_WINDOW`, so that it does not displace all others.
const QUIET_IF_FLAPPING: Millis = Millis::from_secs(1_800);
const FLAPS: usize = 3;
const FLAP_WINDOW: Millis = Millis::from_secs(3_600);
/// The time after which a problem without an end is a new one.
const EXPIRY: Millis = Millis::from_secs(120);
const MAX_DETAIL_BYTES: usize = 300;
/// The most events of one call. The others follow with the next one.
const MAX_EVENTS: usize = 100;

/// The memory of a leader. Its loss only delays events.
#[derive(Debug, Default)]
pub struct Recorder {
    /// The time since which a problem has had a severity that is not recorded yet; `None` if it is absent.
    pending: BTreeMap<(String, Option<Severity>), Timestamp>,
}

/// A problem whose last event is not its end.
struct Open<'a> {
    since: Timestamp,
    severity: Severity,
    service: &'a Option<ServiceKey>,
    title: &'a str,
}

/// The stored events of one problem.
#[derive(Default)]
struct Recorded<'a> {
    open: Option<Open<'a>>,
    recent_ends: usize,
}

impl Recorder {
    /// Returns the events that are due. They are returned again until they are among the `stored` ones.
    pub fn events<'a>(
        &mut self,
        stored: impl Iterator<Item = &'a Event>,
        findings: &Findings,
        now: Timestamp,
    ) -> Vec<Event> {
        let recorded = recorded(stored, now);
        let present = BTreeMap::from_iter(findings.problems.iter().flat_map(entries).map(|it| (it.id(), it)));
        let earlier = std::mem::take(&mut self.pending);
        let mut pending_since = |id: &str, severity| {
            let key = (id.to_owned(), severity);
            let since = earlier.get(&key).map_or(now, |since| now.min(*since));
            self.pending.insert(key, since);
            since
        };
        let mut events = Vec::new();
        for (id, problem) in &present {
            let open = recorded.get(id.as_str()).and_then(|it| it.open.as_ref());
            if open.is_none_or(|open| problem.severity > open.severity)
                && now.since(pending_since(id, Some(problem.severity))) >= SETTLE
            {
                events.push(beginning(problem, now));
            }
        }
        for (id, Recorded { open, recent_ends }) in recorded {
            let Some(open) = open.filter(|open| {
                has_end(id) && !present.contains_key(id) && !may_be_hidden(id, open, findings)
            }) else {
                continue;
            };
            let ended_at = pending_since(id, None);
            if now.since(ended_at) >= if recent_ends < FLAPS { QUIET } else { QUIET_IF_FLAPPING } {
                let detail = format!("it lasted {}", roughly(ended_at.since(open.since)));
                let kind = EventKind::Problem {
                    id: id.to_owned(),
                    severity: None,
                    title: open.title.to_owned(),
                    detail,
                };
                events.push(Event { at: now, service: open.service.clone(), kind });
            }
        }
        events.truncate(MAX_EVENTS);
        events
    }
}

/// Whether a problem that is not listed may still exist. Other problems can hide those of a service, but no outage.
fn may_be_hidden(id: &str, open: &Open<'_>, findings: &Findings) -> bool {
    let is_affected = |key| findings.problems.iter().any(|problem| problem.affected.contains(key));
    let is_outage = id.starts_with(ProblemKind::RequestsFail.as_str());
    !findings.is_complete || !is_outage && open.service.as_ref().is_some_and(is_affected)
}

fn has_end(id: &str) -> bool {
    ProblemKind::named(id.split('/').next().unwrap_or(id)).has_end()
}

fn recorded<'a>(stored: impl Iterator<Item = &'a Event>, now: Timestamp) -> BTreeMap<&'a str, Recorded<'a>> {
    let mut all: BTreeMap<&str, Recorded<'_>> = BTreeMap::new();
    for Event { at, service, kind } in stored {
        let EventKind::Problem { id, severity, title, .. } = kind else { continue };
        if now.since(*at) >= EXPIRY && !has_end(id) {
            continue;
        }
        let known = all.entry(id).or_default();
        let since = known.open.as_ref().map_or(*at, |open| open.since);
        known.open = severity.map(|severity| Open { since, severity, service, title });
        known.recent_ends += usize::from(severity.is_none() && now.since(*at) < FLAP_WINDOW);
    }
    all
}

/// Returns a problem, and one for each of its failing routes. An outage can be much shorter than its cause, and the
/// users of a namespace see no events of nodes.
fn entries(problem: &Problem) -> impl Iterator<Item = Problem> {
    let of_route = |FailingRoute { service, name }| {
        let reason = format!("caused by {}", title(problem));
        let subject = Subject::Route { service, name };
        Problem::new(ProblemKind::RequestsFail, Severity::Critical, subject, reason, String::new())
    };
    // Viewers see events, and must not learn of tokens.
    let own = (!matches!(problem.subject, Subject::Token(_))).then(|| problem.clone());
    own.into_iter().chain(problem.failing_routes.iter().cloned().map(of_route))
}

fn title(problem: &Problem) -> String {
    format!("{}: {}", problem.subject, problem.kind.title().to_lowercase())
}

fn beginning(problem: &Problem, at: Timestamp) -> Event {
    let service = match &problem.subject {
        Subject::Volume(_) => problem.affected.first(),
        other => other.service(),
    };
    let detail = problem.reason[..problem.reason.floor_char_boundary(MAX_DETAIL_BYTES)].to_owned();
    let kind = EventKind::Problem {
        id: problem.id(),
        severity: Some(problem.severity),
        title: title(problem),
        detail,
    };
    Event { at, service: service.cloned(), kind }
}

//! The last rule: a lasting outage is a critical problem, also if no other rule knows its cause.

use manager::View;
use model::{Millis, Phase, Problem, ProblemKind, Service, Severity, Timestamp, listing::first_few};

use crate::{hosts::is_out, workloads::Workload};

/// The time beyond `healthyDeadline` for which a service may be without a working replica.
const GRACE: Millis = Millis::from_secs(60);

pub(super) fn outages(view: &View, known: &[&Problem], now: Timestamp) -> Vec<Problem> {
    // The loss of a node becomes critical with the outage of a service.
    let names = |problem: &Problem, service: &Service| {
        (problem.severity == Severity::Critical || problem.kind == ProblemKind::NodeLost)
            && problem.is_about(&service.key)
    };
    let out = view.state.services().filter(|service| is_out(view, &service.key, now));
    let unnamed = out.filter(|service| !known.iter().any(|problem| names(problem, service)));
    unnamed.filter_map(|service| outage(Workload { view, service, now })).collect()
}

fn outage(workload: Workload<'_>) -> Option<Problem> {
    let Workload { view, service, now } = workload;
    let mut seen = workload.replicas().filter_map(|replica| view.observed.replica(replica.id));
    // Programs without ports may be meant to end.
    let has_finished =
        seen.any(|seen| seen.phase == Phase::Completed) && service.spec.template.ports.is_empty();
    let since = view.observed.unready_since(&service.key)?;
    // The time that a replica may take begins with its start, and not with the download of its image.
    let starts =
        workload.replicas().filter_map(|replica| view.observed.replica(replica.id)?.timeline.started);
    let is_lasting = now.since(since.max(starts.min().unwrap_or_default()))
        >= service.spec.update.healthy_deadline + GRACE;
    if has_finished || !is_lasting || view.counts(&service.key, now).wanted == 0 {
        return None;
    }
    let reason = match view.waiting_on(&service.key) {
        [] => "it has no working replica".to_owned(),
        waiting => format!("it has no working replica, and waits: {}", first_few(waiting, 2)),
    };
    Some(Problem {
        since: Some(since),
        ..workload.problem(ProblemKind::NotReady, Severity::Critical, reason)
    })
}

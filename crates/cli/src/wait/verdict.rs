//! Decides from the status of a service whether a wait continues or has a result.
//!
//! Pure: the decision depends only on the given status. Start at [`evaluate`].

use client::{
    status::{NodeView, ServiceView, Waiting},
    text::count,
};
use model::{RevisionNumber, RolloutPhase, Service, Unplaceable, WaitingOn};

use super::{WaitTarget, leftovers};
use crate::{exit::Code, output::progress::Step};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The target is not reached yet. `unplaceable` is the reason why no node can run a replica, if the service waits
    /// for that.
    Open { step: Step, unplaceable: Option<Unplaceable> },
    /// The exit code, and a text that continues the name of the service.
    Ended(Code, String),
}

/// `found` is the service of the target, `None` if it does not exist. `nodes` are all nodes of the cluster.
pub fn evaluate(target: &WaitTarget, found: Option<&ServiceView>, nodes: &[NodeView]) -> Verdict {
    match (target, found) {
        (WaitTarget::Gone { .. }, None) => Verdict::Ended(Code::Done, "deleted".to_owned()),
        (WaitTarget::Gone { .. }, Some(found)) => evaluate_deletion(found),
        (WaitTarget::Runs { .. }, None) => {
            Verdict::Ended(Code::Superseded, "was deleted in the meantime".to_owned())
        }
        (WaitTarget::Runs { generation, revision, .. }, Some(found)) => {
            let service = &found.service;
            let rollout = &service.rollout;
            if service.deleting_since.is_some() {
                return Verdict::Ended(Code::Superseded, "is being deleted".to_owned());
            }
            // The target is the revision that a rollback returns to. So the failure is of another change.
            let is_way_back = service.revision == *revision && rollout.to != *revision;
            if rollout.generation > *generation && rollout.to != *revision {
                let text = format!("was superseded by another change (revision {})", rollout.to);
                return Verdict::Ended(Code::Superseded, text);
            }
            // The status is older than the change.
            if rollout.generation < *generation {
                return open(found);
            }
            match rollout_result(service) {
                Some((Code::Done, text)) => evaluate_completed(found, nodes, text),
                Some((Code::RolledBack, _)) if is_way_back => {
                    evaluate_completed(found, nodes, runs(service, *revision))
                }
                Some((code, text)) => Verdict::Ended(code, text),
                None => open(found),
            }
        }
    }
}

/// After a completed rollout, the wait continues until all replicas are available and the outdated ones have stopped.
fn evaluate_completed(found: &ServiceView, nodes: &[NodeView], text: String) -> Verdict {
    // Replicas may be restarting, for example after a reboot of their host.
    if found.available < found.service.spec.replicas {
        return open(found);
    }
    if !leftovers::outdated(found, nodes).is_empty() {
        return open(found);
    }
    match leftovers::surplus(found, nodes).len() {
        0 => Verdict::Ended(Code::Done, text),
        left => Verdict::Open { step: stopping(found, left), unplaceable: None },
    }
}

/// A service that exists and is not being deleted was applied again.
fn evaluate_deletion(found: &ServiceView) -> Verdict {
    if found.service.deleting_since.is_none() {
        return Verdict::Ended(Code::Superseded, "was applied again in the meantime".to_owned());
    }
    Verdict::Open { step: stopping(found, found.replicas.len()), unplaceable: None }
}

fn stopping(found: &ServiceView, left: usize) -> Step {
    let headline = format!("stopping, {} left", count(left as u64, "replica"));
    Step { headline, detail: first_waiting(&found.waiting_on) }
}

fn open(found: &ServiceView) -> Verdict {
    let unplaceable = found.waiting_on.iter().find_map(|waiting| match &waiting.on {
        WaitingOn::Placement { reason, .. } => Some(reason.clone()),
        WaitingOn::Preparation { .. }
        | WaitingOn::Readiness { .. }
        | WaitingOn::MinReady { .. }
        | WaitingOn::Stop { .. }
        | WaitingOn::Availability { .. }
        | WaitingOn::Node { .. }
        | WaitingOn::NodeReturn { .. }
        | WaitingOn::Lease { .. }
        | WaitingOn::Transfer { .. }
        | WaitingOn::Dependency { .. }
        | WaitingOn::Decision { .. } => None,
    });
    Verdict::Open { step: current_step(found), unplaceable }
}

/// Returns the exit code and a description of the last rollout; `None` while it is in progress.
pub fn rollout_result(service: &Service) -> Option<(Code, String)> {
    let rollout = &service.rollout;
    match &rollout.phase {
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => None,
        RolloutPhase::Completed { .. } => Some((Code::Done, runs(service, rollout.to))),
        RolloutPhase::RolledBack { back_to, reason, .. } => {
            let text = format!("revision {} failed: {reason}; rolled back to revision {back_to}", rollout.to);
            Some((Code::RolledBack, text))
        }
        RolloutPhase::Paused { reason, .. } => {
            let text = format!("revision {} failed and the rollout is paused: {reason}", rollout.to);
            Some((Code::FailedAndPaused, text))
        }
    }
}

fn runs(service: &Service, revision: RevisionNumber) -> String {
    format!("runs revision {revision} with {}", count(service.spec.replicas, "replica"))
}

/// Returns the progress of a service and the first condition that it waits for.
pub fn current_step(found: &ServiceView) -> Step {
    let wanted = found.service.spec.replicas;
    let action = match &found.service.rollout.phase {
        RolloutPhase::RollingBack { back_to, .. } => format!("rolling back to revision {back_to}"),
        RolloutPhase::Progressing
        | RolloutPhase::Completed { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Paused { .. } => format!("revision {}", found.service.revision),
    };
    let headline =
        format!("{action}: {}/{wanted} up to date, {}/{wanted} ready", found.up_to_date, found.ready);
    Step { headline, detail: first_waiting(&found.waiting_on) }
}

fn first_waiting(waiting_on: &[Waiting]) -> Option<String> {
    let first = waiting_on.first()?;
    Some(match waiting_on.len() - 1 {
        0 => first.text.clone(),
        more => format!("{} (and {more} more)", first.text),
    })
}

/// Returns the current step of a service in one line.
pub(super) fn summary(found: &ServiceView) -> String {
    let Step { headline, detail } = current_step(found);
    detail.map_or_else(|| headline.clone(), |detail| format!("{headline}; {detail}"))
}

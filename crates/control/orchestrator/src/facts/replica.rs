//! The history of one replica: its exits, its age and its deadline.

use model::{ContainerObserved, ContainerState, ExitCause, Millis, Observed, Phase, Slot, Timestamp};

use crate::facts::{
    Facts, SlotReplica,
    revisions::{ends_group, rollback_target},
};

/// A loss of readiness that is reported so soon after a start was the end of the previous process.
pub(crate) const REPORT_DELAY: Millis = Millis::from_secs(1);

/// Whether the rollout created the replica. Older ones are ignored, including those that seem to be created in the
/// future because the cluster's time was set back.
pub(crate) fn is_new(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> bool {
    (facts.rollout.started_at..=facts.now).contains(&replica.created_at)
}

/// Returns the start time and the deadline of a started replica that is not ready and was never available.
///
/// `None` on a silent node, where the replica may have become ready without a report.
pub(crate) fn healthy_due(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<(Timestamp, Timestamp)> {
    let seen = replica.observed?;
    let min_ready = facts.service.spec.update.min_ready;
    let is_settled = seen.ready_since.is_some() || seen.was_ever_ready_for(min_ready, facts.now);
    if seen.phase != Phase::Running || is_settled && replica.closed_port.is_none() || replica.is_node_silent {
        return None;
    }
    let started = seen.timeline.started?;
    Some((started, started + facts.service.spec.update.healthy_deadline))
}

/// Whether a member waits for a single replica to found the group, so that it has no data of its own yet.
pub(crate) fn awaits_founder(facts: &Facts<'_>, member: &SlotReplica<'_>) -> bool {
    let earlier = || rollback_target(facts.state, facts.service, facts.target);
    member.slot != Slot::FIRST && earlier().is_some_and(|revision| ends_group(facts, revision))
}

/// Returns the first container that ended at least twice.
pub(crate) fn ended_twice(seen: &Observed) -> Option<&ContainerObserved> {
    seen.containers.iter().find(|container| ends(container) >= 2)
}

/// Counts how often a container ended: once before each restart, and once more if it waits for the next one.
pub(crate) fn ends(container: &ContainerObserved) -> u32 {
    match container.state {
        ContainerState::BackingOff { .. } => container.restarts + 1,
        ContainerState::Waiting | ContainerState::Running { .. } | ContainerState::Ended => {
            container.restarts
        }
    }
}

/// Whether the command does not exist or cannot be executed: the node could not start it, or a shell returned 126 or
/// 127.
pub(crate) fn can_never_start(container: &ContainerObserved) -> bool {
    match container.last_exit.as_ref().map(|exit| &exit.cause) {
        Some(ExitCause::NotStarted { .. } | ExitCause::Code(126 | 127)) => true,
        Some(
            ExitCause::Code(_)
            | ExitCause::Signal(_)
            | ExitCause::OutOfMemory { .. }
            | ExitCause::StorageExceeded { .. }
            | ExitCause::ProbeFailed { .. }
            | ExitCause::Unknown,
        )
        | None => false,
    }
}

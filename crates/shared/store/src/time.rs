//! The time of the last command, and whether the state contains deadlines.
//!
//! A leader continues the cluster's time from the first. It may set the time to its own clock only without deadlines,
//! because that would make them longer or shorter.

use std::sync::Arc;

use model::{Event, EventKind, OnFailure, RolloutPhase, Scheduling, Service, Timestamp};

use crate::State;

impl State {
    /// Returns the time of the last command, by the cluster's clock.
    pub fn latest(&self) -> Timestamp {
        self.decided_at.unwrap_or_else(|| self.estimate_latest())
    }

    /// Estimates the time of the last command from events and rollouts, for snapshots of older builds. The result can
    /// be too late if the clock was set back. Times that agents have measured do not count.
    fn estimate_latest(&self) -> Timestamp {
        let is_from_server = |event: &&Arc<Event>| !matches!(event.kind, EventKind::ContainerExited { .. });
        let last_event = self.events.iter().rev().find(is_from_server).map(|event| event.at);
        let running = self.services.values().filter(|service| !service.rollout.phase.is_over());
        let progressed = running.map(|service| service.rollout.progressed_at);
        progressed.chain(last_event).max().unwrap_or_default()
    }

    /// Returns whether the state contains a deadline after `now`: of a rollout, a release, a lost node or a drain.
    pub fn counts_down(&self, now: Timestamp) -> bool {
        let waits = |service: &Service| {
            // A failover waits for its whole time, however soon a node counts as lost.
            let recovery = self.recover_after(service).max(self.service_failover(service).map(|it| it.after));
            service.spec.node_loss.replace_after.max(recovery.unwrap_or_default())
        };
        let replaces_later = self.services.values().map(|service| waits(service)).max();
        let may_return = |since: Timestamp| replaces_later.is_some_and(|after| since + after > now);
        let has_deadline = |scheduling: &Scheduling| match scheduling {
            Scheduling::Draining { deadline, .. } => deadline.is_some_and(|deadline| deadline > now),
            Scheduling::Open | Scheduling::Cordoned { .. } => false,
        };
        self.services.values().any(|service| may_fail(service, now) || pauses(service, now))
            || self.services.values().any(|service| self.awaits_attempt(service, now))
            || self.open_releases().any(|release| release.deadline() > Some(now))
            || self
                .nodes
                .values()
                .any(|node| has_deadline(&node.scheduling) || node.down_since.is_some_and(may_return))
            || self
                .nodes
                .values()
                .filter_map(|node| node.disk_failure)
                .any(|it| may_return(it.since + self.settings.node_lost_after))
    }

    /// Returns whether a rollout waits for a migration whose attempt may still be given up for not starting.
    fn awaits_attempt(&self, service: &Service, now: Timestamp) -> bool {
        let mut attempts = self.replicas_of(&service.key).filter(|replica| replica.run.is_some());
        service.rollout.awaited_run.is_some()
            && attempts
                .any(|it| it.placed_at.unwrap_or(it.created_at) + service.spec.update.progress_deadline > now)
    }
}

/// Returns whether the rollout of a service is in a stage whose pause ends after `now`.
fn pauses(service: &Service, now: Timestamp) -> bool {
    let end = service.stage().and_then(|(stage, progress)| Some(progress.since? + stage.pause?));
    end.is_some_and(|end| end > now)
}

/// Returns whether the service has a rollout whose progress deadline is after `now`.
fn may_fail(service: &Service, now: Timestamp) -> bool {
    let policy = &service.spec.update;
    match service.rollout.phase {
        RolloutPhase::Progressing if policy.on_failure == OnFailure::Continue => false,
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => {
            service.rollout.progress_due(policy.progress_deadline) > now
        }
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } | RolloutPhase::Paused { .. } => {
            false
        }
    }
}

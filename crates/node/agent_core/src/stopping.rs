//! The end of a replica: endpoint draining, `preStop`, stop signal, SIGKILL after the grace period, cleanup.
//!
//! The main container is stopped first. The sidecars follow one by one in reverse order, because the containers after
//! them may use them. All share one grace period, which starts with the first signal.

use std::{collections::BTreeSet, net::Ipv4Addr};

use model::{Desired, Millis, Phase, Timestamp};

use crate::{
    action::{Action, Volumes},
    attempts::Attempts,
    event::ShutdownReason,
    lease::RunPermission,
    record::ContainerStage,
    replica::{Drain, Effects, Ending, EndingReason, Live, Replica, Sandbox},
};

/// The pause between the removal from the load balancer and the stop signal. The last connections may still be in the
/// kernel's accept queue, and a program that closes its listener on SIGTERM would reset them.
const DRAIN_PAUSE: Millis = Millis(100);

/// The pause between the removal from this host's load balancer and the stop signal, if the host shuts down or wharf is
/// removed from it. The load balancers of other nodes learn of these stops from the leader, which waits for them only
/// before stops that it orders itself. It takes them less than 50 ms if no machine is busy.
const SHUTDOWN_PAUSE: Millis = Millis(2_000);

/// The time after which a replica is stopped even if the load balancer has not confirmed its removal.
pub(super) const BALANCER_TIMEOUT: Millis = Millis(5_000);

impl Replica {
    pub(super) fn begin_stop(&mut self, now: Timestamp) {
        self.drain = self.begin_drain();
        self.record.phase = Phase::Stopping;
        self.record.end_readiness(now);
    }

    /// Returns the initial drain state. A replica that is not ready also has to be drained, because its removal may not
    /// be in effect yet. Without a running or starting container there is nothing to protect.
    pub(super) fn begin_drain(&self) -> Drain {
        let runs = self.has_processes();
        if self.takes_connections() && runs && self.address().is_some() {
            Drain::Requested
        } else {
            Drain::Complete
        }
    }

    /// Handles the confirmation of an order: starts the drain pause if it removed this replica.
    pub(super) fn removal_confirmed(&mut self, now: Timestamp, serial: u64) {
        match self.drain {
            Drain::Ordered { serial: ordered, .. } if ordered <= serial => {
                let pause = match self.permission {
                    RunPermission::ShuttingDown(reason) if reason.is_reported() => SHUTDOWN_PAUSE,
                    RunPermission::Allowed
                    | RunPermission::ShuttingDown(_)
                    | RunPermission::LeaseExpired { .. } => DRAIN_PAUSE,
                };
                self.drain = Drain::Settling { until: now + pause };
            }
            Drain::Ordered { .. }
            | Drain::NotRequested
            | Drain::Requested
            | Drain::Settling { .. }
            | Drain::AwaitsProxy
            | Drain::Complete => {}
        }
    }

    /// Notes the replicas to which the proxy still has requests. Returns whether that is a change for this one.
    pub(super) fn proxy_drains(&mut self, addresses: &BTreeSet<Ipv4Addr>) -> bool {
        let has_requests = self.address().is_some_and(|address| addresses.contains(&address));
        std::mem::replace(&mut self.has_proxy_requests, has_requests) != has_requests
    }

    pub(super) fn is_drained(&mut self, now: Timestamp) -> bool {
        match self.drain {
            // The lease has expired: the replica is killed now, and its connections are lost in any case.
            _ if self.permission.kill_at().is_some_and(|at| at <= now) => {}
            _ if self.is_being_killed() => {}
            Drain::NotRequested => return true,
            Drain::Requested => return false,
            Drain::Ordered { deadline: until, .. } | Drain::Settling { until } if now < until => {
                return false;
            }
            // Without a lease, the program needs the remaining time for its own shutdown.
            Drain::Ordered { .. } | Drain::Settling { .. } | Drain::AwaitsProxy
                if self.has_proxy_requests && self.permission.kill_at().is_none() =>
            {
                self.drain = Drain::AwaitsProxy;
                return false;
            }
            Drain::Ordered { .. } | Drain::Settling { .. } | Drain::AwaitsProxy | Drain::Complete => {}
        }
        self.drain = Drain::Complete;
        true
    }

    pub(super) fn remove(&mut self, now: Timestamp, out: &mut Effects) {
        if !self.is_drained(now)
            || !self.has_answered(out)
            || !self.has_run_pre_stop(out)
            || !self.end_containers(now, out)
        {
            return;
        }
        if let Sandbox::Missing(attempts) = &self.sandbox
            && attempts.is_underway()
        {
            return; // The sandbox that is being created must exist before it can be cleaned.
        }
        if self.stops_in_place()
            && !self.permission.requires_stop()
            && matches!(self.cleaning, Attempts::Idle)
        {
            return self.begin_again();
        }
        let ended_by_itself = matches!(self.record.phase, Phase::Completed | Phase::Failed);
        if self.permission.requires_stop() && ended_by_itself && self.is_clean() {
            return; // Keep the exit status for users.
        }
        if self.cleaning.begin(now) {
            let service = Some(self.record.assignment.service.clone());
            let (volumes, has_failed) = (self.volumes(), self.record.failure.is_some());
            self.cleaning_keeps_volumes = volumes == Volumes::Kept;
            out.actions.push(Action::Clean { replica: self.id(), service, volumes, has_failed });
        }
    }

    /// Returns whether to keep the volumes. Their data is deleted with the replica, and if the agent must leave nothing
    /// behind, unless the replica keeps its files.
    fn volumes(&self) -> Volumes {
        let assignment = &self.record.assignment;
        match (assignment.desired, self.permission) {
            _ if assignment.inheriting_volumes().next().is_some() => {
                Volumes::HandedOver(Box::new(assignment.clone()))
            }
            (Desired::Stopped, _) => Volumes::Removed,
            (_, RunPermission::ShuttingDown(ShutdownReason::Agent)) if !self.keeps_files() => {
                Volumes::Removed
            }
            (Desired::Prepared | Desired::Running, _) => Volumes::Kept,
        }
    }

    /// Stops all containers, the last started first. Returns whether none is left.
    pub(super) fn end_containers(&mut self, now: Timestamp, out: &mut Effects) -> bool {
        for container in &mut self.record.containers {
            match container.stage {
                ContainerStage::Waiting | ContainerStage::BackingOff { .. } => {
                    container.stage = ContainerStage::Ended
                }
                ContainerStage::Starting | ContainerStage::Running { .. } | ContainerStage::Ended => {}
            }
        }
        self.end_running_containers(now, out)
    }

    /// Like [`Replica::end_containers`], but leaves those as they are that wait for a start.
    pub(super) fn end_running_containers(&mut self, now: Timestamp, out: &mut Effects) -> bool {
        let is_left = |index: &usize| {
            matches!(
                self.record.containers[*index].stage,
                ContainerStage::Starting | ContainerStage::Running { .. }
            )
        };
        let Some(last) = (0..self.record.containers.len()).rev().find(is_left) else { return true };
        if self.record.ending_since.is_none() || self.is_being_killed() {
            self.record.added_grace = Millis::ZERO;
        }
        let since = *self.record.ending_since.get_or_insert(now);
        // An earlier agent has withheld the signal, so the main program may get it only now.
        let is_main = last + 1 == self.live.len();
        if is_main && self.live[last].ending.is_none() && self.record.added_grace > Millis::ZERO {
            self.record.added_grace = self.record.added_grace.max(now.since(since));
        }
        let grace_ends = since + self.stop_grace() + self.record.added_grace;
        let deadline = self.permission.kill_at().map_or(grace_ends, |at| at.min(grace_ends));
        let runs =
            |index: usize| matches!(self.record.containers[index].stage, ContainerStage::Running { .. });
        // A container that is still starting gets the signal when it runs.
        if runs(last) && self.live[last].ending.is_none() && !self.is_being_killed() {
            self.end(last, now, EndingReason::Stop, out);
        }
        for index in 0..=last {
            self.kill_by(index, deadline, now, out);
        }
        false
    }

    /// Limits the time of SIGKILL to `deadline`, because the grace period starts with the first signal of the replica.
    /// This also applies to containers that have not received a signal yet.
    fn kill_by(&mut self, index: usize, deadline: Timestamp, now: Timestamp, out: &mut Effects) {
        let runs = matches!(self.record.containers[index].stage, ContainerStage::Running { .. });
        match &mut self.live[index].ending {
            Some(ending) if !ending.killed => ending.kill_at = ending.kill_at.min(deadline),
            ending @ None if runs && deadline <= now => {
                *ending = Some(Ending::new(deadline, EndingReason::Stop));
            }
            Some(_) | None => {}
        }
        self.kill_if_due(index, now, out);
    }

    /// Whether nothing of a completed or failed replica remains on the host, according to the known state.
    pub(super) fn is_clean(&self) -> bool {
        let ended = |stage: ContainerStage| {
            matches!(
                stage,
                ContainerStage::Ended | ContainerStage::Waiting | ContainerStage::BackingOff { .. }
            )
        };
        let containers_ended = self.record.containers.iter().all(|container| ended(container.stage));
        containers_ended && self.address().is_none() && matches!(self.cleaning, Attempts::Idle)
    }

    pub(super) fn cleaned(&mut self, now: Timestamp, result: Result<(), String>) {
        if !self.cleaning.is_underway() {
            return;
        }
        if let Err(reason) = result {
            self.cleaning.failed(now, reason);
            return;
        }
        self.cleaning = Attempts::Idle;
        self.sandbox = Sandbox::Missing(Attempts::Idle);
        self.sleeper.forget_gate();
        (self.record.address, self.record.is_gated) = (None, false);
        self.record.ending_since = None;
        self.drain = Drain::NotRequested;
        match (self.record.phase, self.record.assignment.desired) {
            // The stop came during the cleanup. Another one hands the kept files over, or deletes them.
            (_, Desired::Stopped) if self.cleaning_keeps_volumes => {}
            (_, Desired::Stopped) => self.record.phase = Phase::Removed,
            (Phase::Completed | Phase::Failed, Desired::Prepared | Desired::Running) => {}
            (_, Desired::Prepared | Desired::Running) => {
                self.record.reset();
                self.live.fill_with(Live::default);
            }
        }
    }
}

//! Heartbeats, the leases that they extend, and the keepers that stop containers without a valid lease.
//!
//! Checked invariant: of the replicas in a slot with `onPartition: stop`, at most one has running processes at any
//! time, on any node.

use std::collections::BTreeSet;

use agent_core::{ContainerId, ContainerStatus, Event as AgentEvent};
use manager::SessionId;
use model::{Assignment, ExitCause, HeartbeatReply, Millis, OnPartition, Settings, Timestamp};

use crate::{
    bug::Bug,
    host::{Host, Process},
    world::{AgentMessage, SimEvent, World},
};

/// The heartbeat interval until a server specifies another one.
const FIRST_INTERVAL: Millis = Millis(3_000);

/// The maximum duration of a start. A container whose start was in progress when the lease expired may begin after the
/// next lease was received. It is then stopped.
const MAX_START_DURATION: Millis = Millis(100);

/// The heartbeats of one session.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    session: SessionId,
    last: u64,
    sent: Vec<(u64, Timestamp)>,
    interval: Millis,
}

impl Heartbeats {
    pub(crate) fn of(session: SessionId) -> Heartbeats {
        Heartbeats { session, last: 0, sent: Vec::new(), interval: FIRST_INTERVAL }
    }
}

impl Host {
    /// Returns the time at which the keeper of a process kills it. `None` if it needs no lease.
    fn kills_at(&self, process: &Process) -> Option<Timestamp> {
        Some(self.leased_until + process.template.lease_extension()? + Settings::LEASE_GRACE)
    }
}

impl World {
    pub(crate) fn agent_sends_heartbeat(&mut self, node: usize, incarnation: u32, session: SessionId) {
        let now = self.cx.now;
        let Some(agent) =
            self.nodes[node].agent_of(incarnation).filter(|agent| agent.session == Some(session))
        else {
            return;
        };
        let beats = &mut agent.heartbeats;
        if beats.session != session {
            *beats = Heartbeats::of(session);
        }
        beats.last += 1;
        beats.sent.push((beats.last, now));
        let (number, interval) = (beats.last, beats.interval);
        let usage = self.disk_report(node);
        self.send_to_server(session, AgentMessage::Heartbeat { number, usage });
        self.cx.after(interval, SimEvent::AgentBeats { node, incarnation, session });
    }

    /// Processes the reply to a heartbeat. The agent stores the expiry of the lease for the keepers before it uses the
    /// lease.
    pub(crate) fn heartbeat_is_answered(&mut self, node: usize, incarnation: u32, heard: HeartbeatReply) {
        let now = self.cx.now;
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        agent.heartbeats.interval = heard.next;
        let sent = &agent.heartbeats.sent;
        let Some((_, sent_at)) = sent.iter().find(|(number, _)| *number == heard.number) else { return };
        let lease = if self.cx.has(Bug::EndlessLease) { Millis(heard.lease.0 * 10) } else { heard.lease };
        let until = *sent_at + lease;
        let host = &mut self.nodes[node].host;
        if host.leased_until <= now {
            host.lapses.push(host.leased_until..now);
        }
        host.leased_until = host.leased_until.max(until);
        self.plan_end_of_lease(node);
        let until = self.nodes[node].clock.shows(until);
        self.agent_receives(node, incarnation, AgentEvent::LeaseRenewed { until });
    }

    fn plan_end_of_lease(&mut self, node: usize) {
        let host = &self.nodes[node].host;
        let mut times = BTreeSet::from_iter(host.running().filter_map(|(_, process)| host.kills_at(process)));
        times.insert(host.leased_until + Settings::LEASE_GRACE);
        times.into_iter().for_each(|at| self.cx.at(at, SimEvent::LeaseIsOver { node }));
    }

    /// Stops containers whose lease has expired, like the keepers do with or without an agent.
    pub(crate) fn lease_is_over(&mut self, node: usize) {
        let host = &self.nodes[node].host;
        if self.cx.has(Bug::IdleKeepers) {
            return;
        }
        let over = host.running().filter(|(id, _)| self.is_killed_for_lease(node, id));
        let over: Vec<ContainerId> = over.map(|(id, _)| id.clone()).collect();
        for id in over {
            self.cx
                .log(format_args!("node {node}: the keeper of {id} stops it because the lease has expired"));
            let event = SimEvent::ProcessEnds { node, id, cause: ExitCause::Signal(9), by_itself: false };
            self.cx.after_between(1, 10, event);
        }
    }

    /// Checks that a started container is the only one in its slot. Its keeper also watches the lease.
    pub(crate) fn check_start(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        if assignment.template.lease_extension().is_some() {
            self.plan_end_of_lease(node);
        }
        if assignment.template.on_partition != OnPartition::Stop {
            return;
        }
        let is_other = |other: &Process| {
            // Each run has slots of its own.
            other.template.on_partition == OnPartition::Stop
                && other.slot == (assignment.service.clone(), assignment.slot)
                && other.template.main.env.get("WHARF_RUN") == assignment.template.main.env.get("WHARF_RUN")
        };
        let is_rival = |at, other: &ContainerId| {
            other.replica != id.replica
                && !self.is_lost_in_restore(at, other.replica)
                && !self.precedes_adoption(id.replica, other.replica)
        };
        let rival = self.nodes.iter().enumerate().find_map(|(at, node)| {
            let (other, _) =
                node.host.running().find(|(other, process)| is_other(process) && is_rival(at, other))?;
            Some(format!("{other} runs on node {at}"))
        });
        if let Some(rival) = rival {
            let detail = format!("{id} starts on node {node} while {rival}");
            self.cx.violate("at most one replica with onPartition=stop runs per slot", detail);
        }
    }

    /// Whether the keeper stops the container now because of its lease.
    pub(crate) fn is_killed_for_lease(&self, node: usize, id: &ContainerId) -> bool {
        let host = &self.nodes[node].host;
        host.processes.get(id).and_then(|process| host.kills_at(process)).is_some_and(|at| at <= self.cx.now)
    }

    /// Whether the container may be stopped because the node has no lease, or was without one since the container
    /// started. A stop that has begun is always completed.
    pub(crate) fn was_without_lease(&self, node: usize, id: &ContainerId) -> bool {
        let host = &self.nodes[node].host;
        let Some(process) = host.processes.get(id) else { return false };
        let Some(extension) = process.template.lease_extension() else { return false };
        let lapsed = |since: Timestamp| {
            let mut lapses = host.lapses.iter().cloned().chain([host.leased_until..self.cx.now]);
            lapses
                .any(|lapse| lapse.start + extension <= lapse.end && since <= lapse.end + MAX_START_DURATION)
        };
        matches!(process.state, ContainerStatus::Running { since, .. } if lapsed(since))
    }
}

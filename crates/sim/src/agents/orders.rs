//! The execution of actions on a host: their duration, their effects, and the resulting events for the agent.

use std::net::Ipv4Addr;

use agent_core::{Action, ActionError, ContainerId, Event, Prepared, ProbeFailure, ProbeKind, Started};
use model::{Assignment, Desired, Exit, ExitCause, Millis, Phase, ReplicaId};

use super::{BalancerUpdate, Node};

use crate::{
    Exemption,
    behaviour::{Behaviour, Lifecycle},
    bug::Bug,
    host::Process,
    task::Task,
    world::{SimEvent, World},
};

/// Longer than the control plane waits for silent nodes.
const SESSION_FOR: Millis = Millis(10_000);

impl World {
    pub(super) fn order(&mut self, node: usize, action: Action) {
        let replica = match &action {
            Action::Await { id, .. } | Action::Measure { id, .. } | Action::RunHooks { id, .. } => id.replica,
            Action::Prepare { assignment, .. } => assignment.replica,
            Action::StartContainer { id, .. }
            | Action::Signal { id, .. }
            | Action::Kill { id }
            | Action::Probe { id, .. }
            | Action::Notify { id, .. }
            | Action::Discard { id, .. } => id.replica,
            Action::Freeze { replica, .. }
            | Action::Sample { replica, .. }
            | Action::Gate { replica, .. } => *replica,
            Action::Clean { replica, .. } | Action::Restrict { replica, .. } => *replica,
            Action::Save(_)
            | Action::Balance { .. }
            | Action::Report(_)
            | Action::Exits(_)
            | Action::ConfirmDirectory { .. }
            | Action::ReportLoad(_)
            | Action::ReopenSession => unreachable!("{action} is not an action on the host"),
        };
        if let Action::Signal { id, .. }
        | Action::Kill { id }
        | Action::RunHooks { id, kind: model::HookKind::PreStop, .. } = &action
        {
            self.attempts.note_signal(id);
        }
        let Some(agent) = self.nodes[node].agent.as_mut() else { return };
        agent.replica_actions.entry(replica).or_default().orders.push_back(action);
        self.next_order(node, replica);
    }

    fn next_order(&mut self, node: usize, replica: ReplicaId) {
        let incarnation = self.nodes[node].incarnation;
        loop {
            let Some(agent) = self.nodes[node].agent.as_mut() else { return };
            let Some(queue) = agent.replica_actions.get_mut(&replica).filter(|queue| !queue.is_busy) else {
                return;
            };
            let (low, high) = match queue.orders.front() {
                None => return,
                Some(Action::Probe { id, kind, timeout, .. }) => {
                    let (id, kind, timeout) = (id.clone(), *kind, *timeout);
                    queue.orders.pop_front();
                    let hangs = self.hangs(node, &id);
                    let span = if hangs { timeout } else { self.cx.random.millis(1, 20) };
                    self.cx.after(span, SimEvent::Probed { node, incarnation, id, kind });
                    continue;
                }
                Some(Action::Prepare { .. }) => (20, 1_500),
                Some(Action::StartContainer { .. }) => (5, 80),
                Some(Action::Clean { .. }) => (5, 200),
                Some(_) => (1, 5),
            };
            queue.is_busy = true;
            return self.cx.after_between(low, high, SimEvent::OrderDone { node, incarnation, replica });
        }
    }

    pub(crate) fn order_done(&mut self, node: usize, incarnation: u32, replica: ReplicaId) {
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        let Some(queue) = agent.replica_actions.get_mut(&replica) else { return };
        queue.is_busy = false;
        let Some(order) = queue.orders.pop_front() else { return };
        // The programs of every third revision upgrade their data, and so do some databases of teams.
        if let Action::StartContainer { assignment, .. } = &order
            && !assignment.revision.0.is_multiple_of(3)
            && !assignment.template.main.env.contains_key(crate::plan::team::UPGRADES)
            && !assignment.volumes.is_empty()
        {
            let unchanged = assignment.volumes.keys().cloned().collect();
            self.agent_receives(
                node,
                incarnation,
                Event::VolumesCompared { replica, unchanged, until_stop: Vec::new() },
            );
        }
        if let Some(event) = self.take_effect(node, order) {
            self.agent_receives(node, incarnation, event);
        }
        self.next_order(node, replica);
    }

    /// Executes an action, and returns the event for the agent, if it still runs.
    pub(super) fn take_effect(&mut self, node: usize, order: Action) -> Option<Event> {
        match order {
            Action::Prepare { assignment, address } => Some(self.prepare(node, &assignment, address)),
            Action::StartContainer { id, assignment, .. } => Some(self.start(node, id, &assignment)),
            Action::Signal { id, .. } => {
                if !self.check_falls_asleep(node, id.replica) {
                    self.check_drained_before_stop(node, &id);
                }
                self.signal(node, &id);
                None
            }
            Action::Kill { id } => {
                self.check_may_end(node, &id);
                let event = SimEvent::ProcessEnds { node, id, cause: ExitCause::Signal(9), by_itself: false };
                self.cx.after_between(1, 10, event);
                None
            }
            Action::Freeze { replica, is_frozen, .. } => {
                Some(Event::Frozen { replica, result: Ok(is_frozen) })
            }
            Action::RunHooks { id, kind, .. } => Some(Event::HooksEnded { id, kind, result: Ok(()) }),
            // SIGTERM ends the simulated programs, and they ignore other signals.
            Action::Notify { id, signal } => {
                if signal == agent_core::SIGTERM {
                    self.signal(node, &id);
                }
                None
            }
            Action::Discard { id, .. } => {
                if self.nodes[node].host.processes.get(&id).is_some_and(|process| process.runs()) {
                    self.cx.violate("running containers are not discarded", id.to_string());
                }
                self.nodes[node].host.processes.remove(&id);
                None
            }
            Action::Clean { replica, .. } => Some(self.clean(node, replica)),
            Action::Gate { replica, order } => Some(self.set_gate(node, replica, order)),
            Action::Sample { replica, .. } => Some(self.sample(node, replica)),
            Action::Measure { id, .. } => {
                Some(Event::Measured { replica: id.replica, result: Ok(self.reported_load()) })
            }
            Action::Await { id, condition } => {
                self.await_condition(node, id, condition);
                None
            }
            Action::Probe { .. }
            | Action::Restrict { .. }
            | Action::ReportLoad(_)
            | Action::Save(_)
            | Action::Balance { .. }
            | Action::Report(_)
            | Action::Exits(_)
            | Action::ConfirmDirectory { .. }
            | Action::ReopenSession => None,
        }
    }

    fn prepare(&mut self, node: usize, assignment: &Assignment, address: Option<Ipv4Addr>) -> Event {
        let (replica, host) = (assignment.replica, &mut self.nodes[node].host);
        if host.reported_ended.contains(&replica) {
            host.revived.insert((assignment.service.clone(), assignment.slot));
        }
        if !self.cx.calm && self.cx.random.one_in(15) {
            return Event::Prepared { replica, result: Err(ActionError::of_node("no luck")) };
        }
        if let Err(error) = self.values_fetch(node, assignment) {
            return Event::Prepared { replica, result: Err(error) };
        }
        // A restored cluster assigns replicas again that the node has forgotten, with their attempts.
        if self.backups.was_restored() {
            self.nodes[node].host.forget_starts(replica);
        }
        if assignment.attempt.is_some() {
            self.attempt_is_prepared(node);
        }
        self.volumes_prepare(node, assignment);
        let address = self.nodes[node].host.prepare(replica, address);
        let prepared = Prepared { address, image_probes: Vec::new(), stop_signal: agent_core::SIGTERM };
        Event::Prepared { replica, result: Ok(prepared) }
    }

    fn start(&mut self, node: usize, id: ContainerId, assignment: &Assignment) -> Event {
        // A failed start may be the fault of the replica, or of a node without free resources.
        if !self.cx.calm && !self.plan.gentle && self.cx.random.one_in(25) {
            let error =
                if id.attempt.is_multiple_of(2) { ActionError::of_node } else { ActionError::of_replica };
            return Event::Started { id, result: Err(error("no luck".to_owned())) };
        }
        let host = &self.nodes[node].host;
        let is_accounted = host.running().all(|(other, _)| !self.is_lost_in_restore(node, other.replica));
        let own_slot = (assignment.service.clone(), assignment.slot);
        let has_returned = host.reported_ended.contains(&id.replica)
            || host.revived.contains(&own_slot)
            || host.running().any(|(other, process)| {
                host.reported_ended.contains(&other.replica) || host.revived.contains(&process.slot)
            });
        let has_cleared = host.running().any(|(other, _)| host.cleared.contains(&other.replica));
        let has_room = || match host.has_room(&id, &assignment.template) {
            Err(_) if !is_accounted || self.cx.exempts(Exemption::StartedInPlace, has_returned) => Ok(()),
            Err(_) if self.cx.exempts(Exemption::ClearedOnLostNode, has_cleared) => Ok(()),
            result => result,
        };
        if let Err(detail) = host.may_start(&id).and_then(|()| has_room()) {
            self.cx.violate("containers start only once, alone and with enough resources", detail);
        }
        let host = &mut self.nodes[node].host;
        if !host.reported_ended.contains(&id.replica) && host.has_room(&id, &assignment.template).is_ok() {
            host.revived.remove(&own_slot);
        }
        let (now, calm) = (self.cx.now, self.cx.calm);
        if id.container.as_str() == "main" {
            self.primary.note_start(id.replica, now);
        }
        let mut lifecycle = match id.container.as_str() {
            "main" => match Task::of(&assignment.template.main) {
                Some(task) => task.lifecycle(now, &mut self.cx.random),
                None => {
                    Lifecycle::draw(Behaviour::of(&assignment.template.main), calm, now, &mut self.cx.random)
                }
            },
            "fetch" => Lifecycle::draw_init(calm, now, &mut self.cx.random),
            _ => Lifecycle::draw(Behaviour::Healthy, calm, now, &mut self.cx.random),
        };
        // In the first slot, the cause of a hang is in the files that a restart keeps.
        if assignment.keeps_files
            && assignment.slot.get() == 1
            && id.attempt > 1
            && assignment.template.main.health.liveness.is_none()
        {
            lifecycle.hangs_from = lifecycle.hangs_from.map(|_| now);
        }
        let by_itself = id.container.as_str() == "main";
        if let Some((at, cause)) = lifecycle.ends.clone() {
            self.cx.at(at, SimEvent::ProcessEnds { node, id: id.clone(), cause, by_itself });
        }
        let pid = self.nodes[node].host.start(now, &id, assignment, lifecycle);
        self.runs_start(node, &id, assignment);
        self.check_start(node, &id, assignment);
        self.check_script_start(&id, assignment);
        self.volumes_open(node, &id, assignment);
        self.values_open(node, &id, assignment);
        self.record_start(node, &id);
        self.open_port(node, &id);
        Event::Started { id, result: Ok(Started { pid, at: None }) }
    }

    fn signal(&mut self, node: usize, id: &ContainerId) {
        let (now, calm) = (self.cx.now, self.cx.calm);
        let Some(process) = self.nodes[node].host.processes.get_mut(id) else { return };
        let Some(delay) = process.lifecycle.exits_after_stop.filter(|_| !process.lifecycle.hangs(calm, now))
        else {
            return;
        };
        process.is_ending = true;
        let event =
            SimEvent::ProcessEnds { node, id: id.clone(), cause: ExitCause::Code(0), by_itself: false };
        self.cx.after(delay, event);
    }

    pub(crate) fn process_ends(&mut self, node: usize, id: &ContainerId, cause: ExitCause, by_itself: bool) {
        let (now, calm, incarnation) = (self.cx.now, self.cx.calm, self.nodes[node].incarnation);
        let host = &mut self.nodes[node].host;
        let spared = by_itself && calm && host.processes.get(id).is_some_and(Process::recovers);
        if spared {
            return;
        }
        let Some(exit) = host.end(now, id, cause) else { return };
        self.volumes_close(node, id);
        self.runs_end(node, id, &exit.cause, by_itself);
        let exit = Exit { at: self.nodes[node].clock.shows(exit.at), ..exit };
        self.record_end(node, id, &exit.cause);
        self.cx.log(format_args!("node {node}: {id} ends: {}", exit.cause));
        let swallowed = self.cx.has(Bug::SwallowExit) && self.cx.random.one_in(4);
        let has_adopted = self.nodes[node].agent.as_ref().is_some_and(|agent| agent.has_adopted);
        if has_adopted && !swallowed {
            let event = Box::new(Event::Exited { id: id.clone(), exit });
            self.cx.after_between(0, 30, SimEvent::ExitTold { node, incarnation, event });
        }
    }

    fn clean(&mut self, node: usize, replica: ReplicaId) -> Event {
        if !self.cx.calm && self.cx.random.one_in(20) {
            return Event::Cleaned { replica, result: Err("busy".to_owned()) };
        }
        let host = &mut self.nodes[node].host;
        if let Some((id, _)) = host.running().find(|(id, _)| id.replica == replica) {
            let detail = format!("{id} runs");
            self.cx.violate("running containers are not cleaned up", detail);
        }
        let host = &mut self.nodes[node].host;
        host.processes.retain(|id, _| id.replica != replica);
        host.sandboxes.remove(&replica);
        host.doors.remove(&replica);
        self.values_collect(node);
        Event::Cleaned { replica, result: Ok(()) }
    }

    fn hangs(&self, node: usize, id: &ContainerId) -> bool {
        let process = self.nodes[node].host.processes.get(id);
        process.is_some_and(|process| process.lifecycle.hangs(self.cx.calm, self.cx.now))
    }

    pub(crate) fn probed(&mut self, node: usize, incarnation: u32, id: ContainerId, kind: ProbeKind) {
        let (now, calm) = (self.cx.now, self.cx.calm);
        let is_primary = kind == ProbeKind::Primary && self.claims_role(id.replica);
        let process = self.nodes[node].host.processes.get(&id).filter(|process| process.runs());
        let result = match (process.map(|process| &process.lifecycle), kind) {
            (None, _) => Err("nothing listens"),
            (Some(lifecycle), _) if lifecycle.hangs(calm, now) => Err("timeout"),
            (Some(_), ProbeKind::Liveness) => Ok(()),
            (Some(lifecycle), ProbeKind::Readiness)
                if self.cx.has(Bug::FalseAlarm)
                    && lifecycle.ready_from.is_some_and(|from| from + Millis(10_000) < now) =>
            {
                Err("timeout")
            }
            (Some(_), ProbeKind::Primary) if is_primary => Ok(()),
            (Some(lifecycle), ProbeKind::Startup | ProbeKind::Readiness) if lifecycle.is_ready(calm, now) => {
                Ok(())
            }
            (Some(_), ProbeKind::Startup | ProbeKind::Readiness | ProbeKind::Primary) => Err("refused"),
        };
        let result = result.map_err(ActionError::of_replica);
        if let Err(reason) = &result {
            self.cx.log(format_args!("node {node}: {} probe of {id} fails: {reason}", kind.as_str()));
        }
        let result =
            result.map_err(|error| ProbeFailure { is_late: error.reason == "timeout", ..error.into() });
        self.agent_receives(node, incarnation, Event::Probed { id, kind, result });
    }

    /// Updates the load balancer. A newer update replaces one that is still waiting.
    pub(super) fn balance(&mut self, node: usize, order: BalancerUpdate) {
        let incarnation = self.nodes[node].incarnation;
        let lies = self.cx.has(Bug::BalancedTooEarly);
        let serial = order.serial;
        let Some(agent) = self.nodes[node].agent.as_mut() else { return };
        if agent.balancing.is_some() {
            agent.next_balancer_update = Some(order);
        } else {
            agent.balancing = Some(order);
            let (low, high) = if lies { (500, 3_000) } else { (1, 60) };
            self.cx.after_between(low, high, SimEvent::Balanced { node, incarnation });
        }
        if lies {
            let event = Box::new(Event::Balanced { serial });
            self.cx.after_between(0, 1, SimEvent::ExitTold { node, incarnation, event });
        }
    }

    pub(crate) fn balanced(&mut self, node: usize, incarnation: u32) {
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        let Some(BalancerUpdate { serial, ports, directory, policies }) = agent.balancing.take() else {
            return;
        };
        let next = agent.next_balancer_update.take();
        let is_stuck = self.cx.has(Bug::StuckBalancer) && !self.nodes[node].host.in_force.is_empty();
        if !is_stuck {
            self.nodes[node].host.in_force = ports;
            self.nodes[node].host.directory = directory;
            if let Some(policies) = policies.filter(|_| !self.cx.has(Bug::IgnorePolicies)) {
                self.nodes[node].host.policies = policies;
            }
            self.check_shares(node);
        }
        self.agent_receives(node, incarnation, Event::Balanced { serial });
        if let Some(order) = next {
            self.balance(node, order);
        }
    }

    /// Checks that a container receives its stop signal only after it has left the load balancer, unless its lease has
    /// expired.
    fn check_drained_before_stop(&mut self, node: usize, id: &ContainerId) {
        self.check_may_end(node, id);
        let is_killed = self.is_killed_for_lease(node, id);
        let node_state = &self.nodes[node];
        // A container whose main process has exited has already lost its connections.
        let stops = node_state
            .ledger
            .get(id.replica)
            .is_some_and(|record| matches!(record.phase, Phase::Running | Phase::Stopping));
        let runs = node_state.host.processes.get(id).is_some_and(|process| process.runs());
        if stops && runs && !is_killed && node_state.host.balances(id.replica) {
            let detail =
                format!("{id} on node {node} is asked to stop while the load balancer sends it connections");
            self.cx.violate("endpoints are drained before the stop signal", detail);
        }
        if runs && !self.is_ended_by_its_node(node, id) {
            self.check_left_elsewhere(node, id.replica);
        }
    }

    /// Whether the node stops the container on its own, without waiting for other nodes: because the agent shuts down,
    /// the lease has expired, or the replica's main container has exited.
    fn is_ended_by_its_node(&self, node: usize, id: &ContainerId) -> bool {
        let Node { agent, host, .. } = &self.nodes[node];
        agent.as_ref().is_some_and(|agent| agent.is_closing)
            || self.was_without_lease(node, id)
            || host.main_of(id.replica).is_none()
    }

    /// Checks that a replica that the control plane stops has left the load balancers of all nodes that have had a
    /// session with the same server for a while. Until the node has received the order, it may still stop a container
    /// because of a failed probe.
    fn check_left_elsewhere(&mut self, node: usize, replica: ReplicaId) {
        let told = self.nodes[node].ledger.get(replica).map(|record| record.assignment.desired);
        let is_ordered = told == Some(Desired::Stopped);
        let Some(address) = self.nodes[node].host.sandboxes.get(&replica).copied() else { return };
        let Some(server) = self.connected_server(node, SESSION_FOR).filter(|_| is_ordered) else { return };
        let has_same_server =
            |other: &usize| *other != node && self.connected_server(*other, SESSION_FOR) == Some(server);
        let sender = (0..self.nodes.len())
            .filter(has_same_server)
            .find(|other| self.nodes[*other].host.sends_to(address));
        if let Some(other) = sender {
            let detail = format!("{replica} on node {node} is asked to stop while node {other} sends to it");
            self.cx.violate("endpoints are drained on all nodes before the stop signal", detail);
        }
    }

    /// Whether a replica should be running or prepared according to the committed state.
    pub(crate) fn is_wanted(&self, id: ReplicaId) -> bool {
        let state = self.logs.state_at(self.agreement.newest());
        let replica = state.and_then(|state| state.replica(id));
        replica.is_some_and(|replica| replica.desired != Desired::Stopped)
    }

    /// Checks that no replica is stopped that should run, in plans whose replicas have no faults of their own.
    fn check_may_end(&mut self, node: usize, id: &ContainerId) {
        let runs = self.nodes[node].host.processes.get(id).is_some_and(|process| process.runs());
        let has_reason = self.was_without_lease(node, id)
            || self.attempt_is_over(node, id.replica)
            || self.holds_clients(node, id.replica);
        if self.plan.gentle && runs && self.is_wanted(id.replica) && !has_reason {
            let detail = format!("{id} on node {node} is stopped without a reason");
            self.cx.violate("desired replicas continue to run", detail);
        }
    }
}

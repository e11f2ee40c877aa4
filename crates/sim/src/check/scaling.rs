//! Scaling keeps the number of replicas within its range, and neither scaling nor sleep fails a request.
//!
//! Clients connect to the service [`ELASTIC`] through the load balancers: often during a rush, and rarely otherwise.
//! This module also plays the gates of sandboxes, and the measurements of nodes.

use std::collections::BTreeMap;

use agent_core::{Condition, ContainerId, Event, GateOrder, GateState, Ports, Record, Sample};
use manager::View;
use model::{Desired, Millis, ReplicaId, Service, Sleep, Timestamp};
use store::Step;

use crate::{
    Exemption,
    bug::Bug,
    plan::{ELASTIC, key},
    world::{SimEvent, World},
};

const NO_FAILED_REQUEST: &str = "sleep fails no request";

/// The longest wait of a client on a node with an agent: the stop and the start of the slowest program, with retries.
const MAX_WAIT: Millis = Millis(45_000);

/// The time after which the leader cannot have a measurement from before a rush.
const NOTICED: Millis = Millis(65_000);

/// The connections of one sandbox.
#[derive(Debug, Default)]
pub(crate) struct Door {
    is_closed: bool,
    /// Since when a client waits at the closed gate.
    waiting_since: Option<Timestamp>,
    connected_until: Timestamp,
    has_new_client: bool,
    cpu_us: u64,
    sampled_at: Option<Timestamp>,
}

pub(crate) type Doors = BTreeMap<ReplicaId, Door>;

impl World {
    fn need(&self) -> u32 {
        self.plan.rushes.iter().find(|(time, _)| time.contains(&self.cx.now)).map_or(0, |(_, need)| *need)
    }

    fn door(&mut self, node: usize, replica: ReplicaId) -> &mut Door {
        self.nodes[node].host.doors.entry(replica).or_default()
    }

    fn record(&self, node: usize, replica: ReplicaId) -> Option<&Record> {
        self.nodes[node].ledger.get(replica).filter(|record| record.assignment.service == key(ELASTIC))
    }

    /// Whether a replica's connections wait for a wake.
    pub(crate) fn holds_clients(&self, node: usize, replica: ReplicaId) -> bool {
        self.nodes[node].host.doors.get(&replica).is_some_and(|door| door.is_closed)
    }

    /// Plans the connections of the next second, and repeats the packets of those that wait.
    pub(crate) fn clients_arrive(&mut self) {
        if self.plan.first_visit.is_none_or(|first| self.cx.now < first) {
            return;
        }
        let is_visited = !self.cx.calm && self.cx.random.one_in(5);
        for _ in 0..u32::from(is_visited) + 3 * self.need() {
            self.cx.after_between(0, 999, SimEvent::ClientConnects);
        }
        for node in 0..self.nodes.len() {
            let doors = self.nodes[node].host.doors.iter();
            for (replica, since) in
                Vec::from_iter(doors.filter_map(|(id, door)| Some((*id, door.waiting_since?))))
            {
                let now = self.cx.now;
                if !self.nodes[node].agent.as_ref().is_some_and(|agent| agent.has_adopted) {
                    self.door(node, replica).waiting_since = Some(now);
                } else if now.since(since) > MAX_WAIT {
                    self.cx.violate(
                        NO_FAILED_REQUEST,
                        format!("a client of {replica} has waited for {MAX_WAIT}"),
                    );
                }
                self.knock(node, replica);
            }
        }
    }

    fn knock(&mut self, node: usize, replica: ReplicaId) {
        if !self.cx.has(Bug::LoseKnocks)
            && self.nodes[node].agent.as_ref().is_some_and(|agent| agent.has_adopted)
        {
            self.agent_receives(node, self.nodes[node].incarnation, Event::Knocked { replica });
        }
    }

    pub(crate) fn client_connects(&mut self) {
        let entry = &self.nodes[self.cx.random.between(0, self.nodes.len() as u64 - 1) as usize];
        let port = entry.host.in_force.iter().find(|port| port.port == 8_000 + ELASTIC as u16);
        let Some(backends) = port.map(|port| &port.backends).filter(|all| !all.is_empty()) else { return };
        let address = *self.cx.random.pick(backends).ip();
        let Some(node) = self.nodes.iter().position(|node| node.host.is_local(address)) else { return };
        let Some((&replica, _)) = self.nodes[node].host.sandboxes.iter().find(|(_, at)| **at == address)
        else {
            return;
        };
        if self.holds_clients(node, replica) && !self.cx.has(Bug::LeakyGate) {
            let now = self.cx.now;
            self.door(node, replica).waiting_since.get_or_insert(now);
            self.knock(node, replica);
        } else {
            self.deliver(node, replica, false);
        }
    }

    /// A refusal is the fault of the sleep if the replica has invited the client: it has held it, or is ready in its sleep.
    fn deliver(&mut self, node: usize, replica: ReplicaId, was_held: bool) {
        let serves = self.nodes[node].host.main_of(replica).is_some_and(|main| !main.is_ending);
        let is_invited = self.record(node, replica).is_some_and(|record| {
            (was_held || record.sleep == Sleep::Asleep && record.ready_since.is_some())
                && record.address.is_some()
        });
        if !serves && is_invited {
            self.cx.violate(NO_FAILED_REQUEST, format!("{replica} refuses a client"));
        }
        let until = self.cx.now + self.cx.random.millis(0, 3_000);
        let door = self.door(node, replica);
        (door.has_new_client, door.connected_until) = (true, door.connected_until.max(until));
    }

    fn has_clients(&mut self, node: usize, replica: ReplicaId) -> bool {
        let (now, is_blind) = (self.cx.now, self.cx.has(Bug::OverlookClients));
        let door = self.door(node, replica);
        (std::mem::take(&mut door.has_new_client) || now < door.connected_until) && !is_blind
    }

    pub(crate) fn set_gate(&mut self, node: usize, replica: ReplicaId, order: GateOrder) -> Event {
        let is_closed = match order {
            GateOrder::Close => true,
            GateOrder::CloseIfUnused => !self.has_clients(node, replica),
            GateOrder::Open => false,
        };
        self.door(node, replica).is_closed = is_closed;
        if !is_closed && self.door(node, replica).waiting_since.take().is_some() {
            self.deliver(node, replica, true);
        }
        Event::Gated { replica, result: Ok(if is_closed { GateState::Closed } else { GateState::Open }) }
    }

    /// Returns whether a stop signal is that of a sleep, which has to leave no client behind.
    pub(crate) fn check_falls_asleep(&mut self, node: usize, replica: ReplicaId) -> bool {
        let sleeps = self.record(node, replica).is_some_and(|record| record.sleep == Sleep::Asleep);
        let now = self.cx.now;
        if sleeps && (!self.holds_clients(node, replica) || now < self.door(node, replica).connected_until) {
            self.cx.violate(NO_FAILED_REQUEST, format!("{replica} falls asleep and cuts off a client"));
        }
        sleeps
    }

    /// The running replicas share the work of a rush equally.
    pub(crate) fn sample(&mut self, node: usize, replica: ReplicaId) -> Event {
        let is_elastic = |(id, process): &(&ContainerId, &crate::host::Process)| {
            id.container.as_str() == "main" && process.slot.0 == key(ELASTIC)
        };
        let running = self.nodes.iter().flat_map(|node| node.host.running()).filter(is_elastic).count();
        let (now, millicores) = (self.cx.now, self.reported_load() / running.max(1) as u64);
        let has_clients = self.has_clients(node, replica);
        let door = self.door(node, replica);
        door.cpu_us += door.sampled_at.replace(now).map_or(0, |at| now.since(at).0 * millicores);
        Event::Sampled {
            replica,
            sample: Some(Sample { cpu_us: door.cpu_us, work_us: door.cpu_us, has_clients }),
        }
    }

    /// Returns thousandths of the load of one replica, with room for rounding.
    pub(crate) fn reported_load(&self) -> u64 {
        if self.cx.has(Bug::HideLoad) { 0 } else { (u64::from(self.need()) * 1_000).saturating_sub(200) }
    }

    /// Only the programs of [`ELASTIC`] open a port.
    pub(crate) fn open_port(&mut self, node: usize, id: &ContainerId) {
        if id.container.as_str() == "main" && self.record(node, id.replica).is_some() {
            let ports = Ports { is_any_open: true, ..Ports::default() };
            let (incarnation, event) =
                (self.nodes[node].incarnation, Event::PortsObserved { id: id.clone(), ports });
            self.cx.after(Millis(400), SimEvent::ExitTold { node, incarnation, event: Box::new(event) });
        }
    }

    pub(crate) fn await_condition(&mut self, node: usize, id: ContainerId, condition: Condition) {
        let now = self.cx.now;
        let until = match condition {
            Condition::Answered => self.door(node, id.replica).connected_until,
            Condition::Listening | Condition::Reopened | Condition::Settled => now,
        };
        let (incarnation, event) = (self.nodes[node].incarnation, Box::new(Event::Awaited { id }));
        self.cx.at(until.max(now + Millis(5)), SimEvent::ExitTold { node, incarnation, event });
    }

    pub(crate) fn check_scaling(&mut self, service: &Service, steps: &[Step]) {
        for step in steps {
            let Step::Scale(scaled) = step else { continue };
            let (key, replicas, now) = (&service.key, scaled.replicas, self.cx.now);
            if service.spec.scale.as_ref().is_none_or(|scale| scale.clamp(replicas) != replicas) {
                self.cx.violate("scaling stays within its range", format!("{key} scales to {replicas}"));
            }
            let is_recent = |time: &std::ops::Range<Timestamp>| {
                time.start + NOTICED < time.end.min(now) && now.since(time.end) < Millis(290_000)
            };
            let needed =
                self.plan.rushes.iter().filter(|(time, _)| is_recent(time)).map(|(_, need)| *need).max();
            if replicas < service.replicas().min(needed.unwrap_or_default()) {
                self.cx.violate(
                    "services follow their load",
                    format!("{key} shrinks to {replicas} of {needed:?}"),
                );
            }
        }
    }

    /// At the end, a service in a rush has the replicas that it needs, and an idle one sleeps.
    pub(super) fn unfollowed_load(&self, view: &View) -> Option<String> {
        let service = view.state.service(&key(ELASTIC))?;
        let mut replicas = view.state.replicas_of(&service.key).filter(|it| it.desired == Desired::Running);
        if self.cx.exempts(
            Exemption::PausedRollout,
            matches!(service.rollout.phase, model::RolloutPhase::Paused { .. }),
        ) {
            None
        } else if self.need() > 0 {
            (service.replicas() < self.need())
                .then(|| format!("it has {} of {} replicas", service.replicas(), self.need()))
        } else {
            let is_awake = |id| view.observed.replica(id).is_some_and(|seen| seen.sleep != Sleep::Asleep);
            let awake = service.spec.sleep_after.and(replicas.find(|it| is_awake(it.id)))?;
            let is_exempt = self.cx.exempts(Exemption::WorkerWithoutSite, service.spec.measures());
            (!is_exempt).then(|| format!("{} is awake", awake.id))
        }
    }
}

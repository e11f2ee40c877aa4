//! A simulated server process: the real manager and the real log, on a disk that is slow and can lose power. `writing`
//! handles writes to this disk, and `peers` the messages between servers.

mod lifecycle;
mod peers;
mod writing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consensus::{MemberId, Persist, Recovered, Role, Snapshot, Status};
use error_chain::chain;
use manager::{Effect, Event, Manager, PeerMembership, View};
use model::{FeatureLevel, Millis, NodeId, Observed, ReplicaId, Timestamp};
use raft_log::Log;
use store::State;

use crate::{
    bug::Bug,
    clocks::HostClock,
    codec::SimCodec,
    disk::SimDisk,
    random::Random,
    world::{ServerMessage, SimEvent, World},
};

/// The factor by which late timers are slower.
const LATE_TIMER_FACTOR: u64 = 5;

pub(crate) use peers::PeerNetwork;

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) member: MemberId,
    /// The initial contents of its data directory.
    begins: Recovered,
    /// The members that it was told of when it joined.
    contacts: BTreeSet<MemberId>,
    pub(crate) disk: SimDisk,
    /// The number of its starts.
    pub(crate) incarnation: u32,
    /// The feature level of the version that is running.
    pub(crate) level: FeatureLevel,
    pub(crate) slow_until: Timestamp,
    /// The time until which its timers are late.
    pub(crate) late_until: Timestamp,
    /// The wall clock of its host. A process reads it when it starts, and checks it with each tick.
    pub(crate) wall: HostClock,
    /// The number of effects after which the process crashes.
    pub(crate) crash_after: Option<u32>,
    /// The last published state since its start.
    pub(crate) published: Option<View>,
    led: bool,
    /// Whether it never starts again, because it was removed or lost its disk.
    pub(crate) is_gone: bool,
    /// The readiness of each replica according to the last report since the server's start.
    pub(crate) reported_ready: BTreeMap<ReplicaId, bool>,
    /// The time of the last message from each node since the server's start.
    heard: BTreeMap<NodeId, Timestamp>,
    /// The time since which the server is the leader. Only valid for leaders.
    pub(crate) leads_since: Timestamp,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    clock: HostClock,
    manager: Manager<SimCodec>,
    log: Log<SimDisk>,
    inbox: Vec<Event>,
    steps_soon: bool,
    /// Writes that are not durable yet, in order.
    waiting: VecDeque<Persist>,
    /// The number of those that are being written.
    writing: usize,
    snapshot: Option<Snapshot>,
    /// The state of the previous snapshot, for a deliberate bug.
    stale: State,
    wakes_at: Option<Timestamp>,
}

impl Server {
    pub(crate) fn new(begins: Recovered, mut random: Random, disk_lies: bool) -> Server {
        Server {
            wall: HostClock::draw(&mut random.fork()),
            member: begins.id,
            begins,
            contacts: BTreeSet::new(),
            disk: SimDisk::new(random, disk_lies),
            incarnation: 0,
            level: FeatureLevel::NEWEST,
            slow_until: Timestamp(0),
            late_until: Timestamp(0),
            crash_after: None,
            published: None,
            led: false,
            is_gone: false,
            reported_ready: BTreeMap::new(),
            heard: BTreeMap::new(),
            leads_since: Timestamp(0),
            running: None,
        }
    }

    /// Creates a server with an empty disk that knows only the given members.
    pub(crate) fn joining(
        id: MemberId,
        contacts: BTreeSet<MemberId>,
        random: Random,
        disk_lies: bool,
    ) -> Server {
        Server { contacts, ..Server::new(Recovered::joining(id), random, disk_lies) }
    }

    /// Returns the time that the running process sees.
    pub(crate) fn own_time(&self, now: Timestamp) -> Option<Timestamp> {
        self.running.as_ref().map(|running| running.clock.shows(now))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// The status of the running process.
    pub(crate) fn status(&self) -> Option<Status> {
        self.running.as_ref().map(|running| running.manager.status())
    }

    pub(crate) fn record_contact(&mut self, node: NodeId, now: Timestamp) {
        self.heard.insert(node, now);
    }

    /// The time of the last message from a node; 0 if there was none.
    pub(crate) fn heard_at(&self, node: NodeId) -> Timestamp {
        self.heard.get(&node).copied().unwrap_or_default()
    }

    /// Whether the server knows the address of a member, from the state or from its own join.
    fn knows(&self, member: MemberId) -> bool {
        let Some(view) = &self.published else { return false };
        let is_joining_contact = || view.state.members().next().is_none() && self.contacts.contains(&member);
        view.peer_membership(member) != PeerMembership::Unknown || is_joining_contact()
    }

    pub(crate) fn record_readiness(&mut self, observed: &[Observed]) {
        self.reported_ready.extend(observed.iter().map(|seen| (seen.replica, seen.ready_since.is_some())));
    }

    fn running_of(&mut self, incarnation: u32) -> Option<&mut Running> {
        self.running.as_mut().filter(|_| self.incarnation == incarnation)
    }

    fn may_execute_effect(&mut self) -> bool {
        match &mut self.crash_after {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }
}

impl World {
    pub(crate) fn server_ticks(&mut self, server: usize, incarnation: u32) {
        let wall = self.servers[server].wall.shows(self.cx.now);
        if let Some(running) = self.servers[server].running_of(incarnation) {
            running.manager.set_wall_clock(wall);
            self.server_receives(server, Event::Tick);
            let is_late = self.servers[server].late_until > self.cx.now;
            let span = if is_late { Millis(self.plan.tick.0 * LATE_TIMER_FACTOR) } else { self.plan.tick };
            self.cx.after(span, SimEvent::ServerTick { server, incarnation });
        }
    }

    /// Queues an event. Events that arrive at about the same time are processed together.
    pub(crate) fn server_receives(&mut self, server: usize, event: Event) {
        let incarnation = self.servers[server].incarnation;
        let Some(running) = self.servers[server].running_of(incarnation) else { return };
        running.inbox.push(event);
        if !std::mem::replace(&mut running.steps_soon, true) {
            self.cx.after_between(0, 1, SimEvent::ServerSteps { server, incarnation });
        }
    }

    pub(crate) fn server_wakes(&mut self, server: usize, incarnation: u32) {
        let now = self.cx.now;
        let woken =
            self.servers[server].running_of(incarnation).filter(|running| running.wakes_at == Some(now));
        if let Some(running) = woken {
            running.wakes_at = None;
            self.server_steps(server, incarnation);
        }
    }

    pub(crate) fn server_steps(&mut self, server: usize, incarnation: u32) {
        let now = self.cx.now;
        let (wall, by_the_wall) = (self.servers[server].wall, self.cx.has(Bug::ServerByTheWall));
        let Some(running) = self.servers[server].running_of(incarnation) else { return };
        if by_the_wall {
            running.clock = wall;
        }
        running.steps_soon = false;
        let events = std::mem::take(&mut running.inbox);
        let effects = running.manager.step(running.clock.shows(now), events);
        let status = running.manager.status();
        self.plan_server_wake(server, incarnation);
        self.agreement.check(&mut self.cx, &self.logs, server, incarnation, &status);
        self.follow_commits();
        self.note_role(server, &status);
        for effect in effects {
            if !self.servers[server].may_execute_effect() {
                return self.server_crashes(server);
            }
            self.execute(server, effect);
        }
    }

    fn plan_server_wake(&mut self, server: usize, incarnation: u32) {
        let now = self.cx.now;
        let Some(running) = self.servers[server].running_of(incarnation) else { return };
        let planned = running.wakes_at;
        let Some(wake) = running.manager.next_wake() else { return };
        let at = running.clock.in_world(wake).max(now + Millis(1));
        if planned.is_none_or(|planned| at < planned || planned <= now)
            && let Some(running) = self.servers[server].running_of(incarnation)
        {
            running.wakes_at = Some(at);
            self.cx.at(at, SimEvent::ServerWakes { server, incarnation });
        }
    }

    /// Records changes of the role. A server that is no longer the leader forgets the reports of agents.
    fn note_role(&mut self, server: usize, status: &Status) {
        let leads = status.role == Role::Leader;
        if leads != std::mem::replace(&mut self.servers[server].led, leads) {
            let word = if leads { "becomes the leader" } else { "is no longer the leader" };
            self.cx.log(format_args!("server {server}: {word}, term {}", status.term));
            self.servers[server].reported_ready.clear();
            self.servers[server].leads_since = self.cx.now;
        }
    }

    fn execute(&mut self, server: usize, effect: Effect) {
        match effect {
            Effect::Persist(persist) => self.persist(server, persist),
            Effect::Send(messages) => self.send_to_peers(server, messages),
            Effect::Reply { id, result } => self.user_is_answered(id, result),
            Effect::ReadReady { id, view } => self.user_reads(id, &view),
            Effect::Dispatch { session, dispatch } => {
                self.cx.log(format_args!(
                    "server {server}: to session {}: {}",
                    session.0,
                    DispatchSummary(&dispatch)
                ));
                self.send_to_agent(session, ServerMessage::Dispatch(dispatch));
            }
            Effect::Directory { session, update } => {
                self.send_to_agent(session, ServerMessage::Directory(update))
            }
            Effect::VolumeOrders { session, orders } => {
                self.send_to_agent(session, ServerMessage::Volumes(orders));
            }
            Effect::Trial { .. } => unreachable!("simulated hosts report no open ports"),
            Effect::HeartbeatReply { session, reply } => {
                self.send_to_agent(session, ServerMessage::Heard(reply))
            }
            Effect::CloseSession { session, reason } => {
                self.cx.log(format_args!("server {server}: closes session {}: {reason}", session.0));
                self.close(session);
            }
            Effect::Snapshot { meta, state } => self.begin_snapshot(server, meta, state),
            Effect::Publish(view) => {
                if let Some(status) = self.servers[server].status() {
                    let applied = status.applied;
                    self.agreement.published(&mut self.cx, &self.logs, server, applied, &view.state);
                }
                self.servers[server].published = Some(view);
            }
            Effect::MembersReply { id, result } => self.members_are_answered(id, result),
            Effect::Removed { reason } => self.server_is_removed(server, &reason),
            Effect::Fatal { reason } => self.cx.violate("servers do not fail", format!("{server}: {reason}")),
        }
    }

    /// The current leader. If several servers believe that they lead, the one with the highest term.
    pub(crate) fn leading(&self) -> Option<usize> {
        let leads = |(_, server): &(usize, &Server)| {
            server.is_up() && server.published.as_ref().is_some_and(|view| view.is_leader)
        };
        let leaders = self.servers.iter().enumerate().filter(leads);
        leaders.max_by_key(|(_, server)| server.status().map(|status| status.term)).map(|(at, _)| at)
    }
}

/// Displays a dispatch in one line.
struct DispatchSummary<'a>(&'a model::Dispatch);

impl std::fmt::Display for DispatchSummary<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (assignments, removed) = match self.0 {
            model::Dispatch::Full { sequence, assignments } => {
                write!(f, "full #{sequence}")?;
                (assignments, &[][..])
            }
            model::Dispatch::Increment { follows, sequence, changed, removed } => {
                write!(f, "#{follows} -> #{sequence}")?;
                (changed, &removed[..])
            }
        };
        assignments.iter().try_for_each(|a| write!(f, " {}={}", a.replica, a.desired.as_str()))?;
        removed.iter().try_for_each(|id| write!(f, " -{id}"))
    }
}

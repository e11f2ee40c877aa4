//! A cluster of simulated servers and agents, driven one event at a time. It prints and checks their effects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consensus::{Membership, PeerMessage, Snapshot, SnapshotMeta};
use manager::{
    Codec, Effect, Event, ReadId, Request, RequestId, SessionId, force_new_cluster::single_member_snapshot,
};
use model::{DirectoryUpdate, FeatureLevel, MemberId, Millis, NodeId, Timestamp, Version};
use store::{Command, State};

use crate::{agent::Agent, checks::Checks, codec::Table, member::Member, print::Printer};

/// The number of rounds after which a cluster that does not settle fails its test.
const ROUNDS: u32 = 1_000;

pub(crate) struct Cluster {
    pub(crate) now: Timestamp,
    /// How far each server's clock is ahead, in milliseconds.
    pub(crate) clocks: BTreeMap<u64, i64>,
    /// How far the wall clock of each server's host is ahead, in milliseconds, if it differs from the server's clock.
    pub(crate) walls: BTreeMap<u64, i64>,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) agents: BTreeMap<NodeId, Agent>,
    pub(crate) printer: Printer,
    pub(crate) checks: Checks,
    pub(crate) entries_per_snapshot: u64,
    progress_delay: Millis,
    /// Servers that are partitioned from all others.
    pub(crate) cut: BTreeSet<u64>,
    /// The messages that partitions have dropped.
    pub(crate) dropped: Vec<PeerMessage>,
    /// Servers run different builds, so some may stop because they cannot read an entry.
    is_mixed: bool,
    table: Table,
    wire: VecDeque<PeerMessage>,
    /// The versions of the directory that agents are about to confirm, with their servers and sessions.
    confirmations: VecDeque<(u64, SessionId, u64)>,
    /// The sessions whose versions of the directory only the script confirms.
    pub(crate) confirmed_by_script: BTreeSet<SessionId>,
    last_session: u64,
}

fn shows(ahead_ms: Option<&i64>, now: Timestamp) -> Timestamp {
    Timestamp(now.0.saturating_add_signed(*ahead_ms.unwrap_or(&0)))
}

impl Cluster {
    pub(crate) fn new(members: u64, entries_per_snapshot: u64, progress_delay: Millis) -> Cluster {
        Cluster::at_level(FeatureLevel::NEWEST, members, entries_per_snapshot, progress_delay)
    }

    /// Returns a cluster whose empty state has a level. The servers have that level too, unless it is too old for them.
    pub(crate) fn at_level(
        stored: FeatureLevel,
        members: u64,
        entries_per_snapshot: u64,
        progress_delay: Millis,
    ) -> Cluster {
        let table = Table::default();
        let mut state = State::default();
        state.apply(Version(1), Command::Raise { to: stored }).unwrap();
        let meta = SnapshotMeta { index: 1, term: 1, membership: Membership::of_voters(1..=members) };
        let first = Snapshot { meta, data: table.encode_snapshot(&state).into() };
        let level = if stored < FeatureLevel::PREVIOUS { FeatureLevel::NEWEST } else { stored };
        let mut cluster = Cluster {
            now: Timestamp(1_000_000),
            clocks: BTreeMap::new(),
            walls: BTreeMap::new(),
            members: (1..=members).map(|id| (id, Member::new(id, first.clone(), level))).collect(),
            agents: BTreeMap::new(),
            printer: Printer::new(table.clone()),
            checks: Checks::after(table.clone(), &first),
            entries_per_snapshot,
            progress_delay,
            cut: BTreeSet::new(),
            dropped: Vec::new(),
            is_mixed: stored != FeatureLevel::NEWEST,
            table,
            wire: VecDeque::new(),
            confirmations: VecDeque::new(),
            confirmed_by_script: BTreeSet::new(),
            last_session: 0,
        };
        (1..=members).for_each(|id| cluster.start(id));
        cluster
    }

    /// Replaces all servers by one with the state of a backup, as `wharf cluster restore` does.
    pub(crate) fn restore(&mut self, backup: State) {
        self.members.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.crash(id, 0));
        let last = (backup.version().0 + 1_000_000, 1);
        let snapshot = single_member_snapshot(&self.table, backup, last, MemberId(1), None, self.now);
        self.checks = Checks::after(self.table.clone(), &snapshot);
        self.members = BTreeMap::from([(1, Member::restored(snapshot))]);
        self.start(1);
        self.settle();
    }

    pub(crate) fn join(&mut self, id: u64) {
        let contacts = self.members.keys().copied().collect();
        self.members.insert(id, Member::joining(id, contacts));
        self.start(id);
    }

    /// Returns the difference between the cluster's time, as one server knows it, and the true time.
    pub(crate) fn deviation(&self, server: u64) -> Option<String> {
        let view = self.members.get(&server)?.manager.as_ref()?.view();
        let time = view.clock.cluster_time(shows(self.clocks.get(&server), self.now));
        Some(match time < self.now {
            true => format!("{} behind", self.now.since(time)),
            false => format!("{} ahead", time.since(self.now)),
        })
    }

    pub(crate) fn show_problems(&mut self) {
        let leader = self.leader().unwrap();
        let view = self.members[&leader].manager.as_ref().unwrap().view();
        let now = view.clock.cluster_time(shows(self.clocks.get(&leader), self.now));
        let found = problems::find(&view, problems::Facts { now, wall: self.now, ..Default::default() });
        self.printer.take();
        for problem in &found.problems {
            let (id, kind, severity) = (problem.id(), problem.kind.as_str(), problem.severity.as_str());
            let affected: String = problem.affected.iter().map(|key| format!(" [{key}]")).collect();
            self.printer.say(format!("{id}: {severity} {kind}: {}{affected}", problem.summary()));
            problem.check_output.iter().for_each(|line| self.printer.say(format!("  prints: {line}")));
        }
        if !found.is_complete {
            self.printer.say("(incomplete)".to_owned());
        }
    }

    pub(crate) fn show_members(&mut self) {
        let leader = self.leader().unwrap();
        let view = self.members[&leader].manager.as_ref().unwrap().view();
        let (voters, learners) = (&view.membership.voters, &view.membership.learners);
        self.printer.say(format!("{voters:?} vote, {learners:?} learn"));
        for (member, waiting) in &view.members_waiting {
            self.printer.say(format!("{} waits: {waiting}", member.0));
        }
        if self.is_mixed {
            let known: Vec<String> =
                view.levels.iter().map(|(id, level)| format!("{} level {}", id.0, level.0)).collect();
            self.printer.say(format!(
                "level {} is in use; known: {}",
                view.state.level().0,
                known.join(", ")
            ));
        }
    }

    /// Stops a server, and starts a build with another feature level in its place.
    pub(crate) fn install(&mut self, id: u64, level: FeatureLevel) {
        self.is_mixed = true;
        self.sync(id);
        self.crash(id, 0);
        self.members.get_mut(&id).unwrap().level = level;
        self.start(id);
    }

    /// Returns the feature level of a server's build; the newest one for servers that do not exist.
    pub(crate) fn level_of(&self, id: MemberId) -> FeatureLevel {
        self.members.get(&id.0).map_or(FeatureLevel::NEWEST, |member| member.level)
    }

    pub(crate) fn start(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        if member.manager.is_none() {
            if let Err(error) = member.start(&self.table, self.entries_per_snapshot, self.progress_delay) {
                assert!(self.is_mixed, "server {id} does not start: {error}");
                return self.printer.say(format!("{id} does not start: {error}"));
            }
            self.deliver(id, Vec::new());
        }
    }

    /// Crashes a server, which ends all its connections.
    pub(crate) fn crash(&mut self, id: u64, kept: usize) {
        self.members.get_mut(&id).unwrap().crash(kept);
        self.checks.member_died(id);
        for other in self.members.keys().copied().collect::<Vec<_>>() {
            self.deliver(other, vec![Event::PeerDisconnected { peer: id }]);
        }
        for agent in self.agents.values_mut().filter(|agent| agent.session.is_some_and(|(at, _)| at == id)) {
            agent.session = None;
        }
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.members.values().find(|member| member.leads()).map(|member| member.id)
    }

    /// The term of the current leader.
    pub(crate) fn term(&self) -> u64 {
        let leader = self.leader().and_then(|id| self.members[&id].manager.as_ref());
        leader.expect("a leader").status().term
    }

    /// Passes events to one step of one server.
    pub(crate) fn deliver(&mut self, id: u64, events: Vec<Event>) {
        let Some(manager) = self.members.get_mut(&id).and_then(|member| member.manager.as_mut()) else {
            return;
        };
        let own = shows(self.clocks.get(&id), self.now);
        let effects = manager.step(own, events);
        let leader = manager.view().leader;
        for effect in effects {
            self.printer.effect(id, leader, &effect, &self.agents);
            self.execute(id, effect);
        }
        self.print_leadership_change(id);
    }

    fn print_leadership_change(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        let leads = member.leads();
        if leads != member.led {
            member.led = leads;
            self.printer.say(format!("{id} {}", if leads { "leads" } else { "does not lead any more" }));
        }
    }

    fn execute(&mut self, id: u64, effect: Effect) {
        match effect {
            Effect::Persist(persist) => self.members.get_mut(&id).unwrap().unsynced.push_back(persist),
            Effect::Send(messages) => self.wire.extend(messages),
            Effect::Reply { id: request, result } => self.checks.answered(id, request, &result),
            Effect::ReadReady { id: read, view } => self.checks.read(read, &view),
            Effect::Dispatch { session, dispatch } => {
                let to = self.agents.values_mut().find(|agent| agent.session == Some((id, session)));
                if let Some(agent) = to {
                    agent.hear(dispatch);
                    self.checks.told(id, agent);
                }
            }
            Effect::CloseSession { session, .. } => {
                let of = self.agents.values_mut().find(|agent| agent.session == Some((id, session)));
                if let Some(agent) = of {
                    agent.session = None;
                }
            }
            Effect::Snapshot { meta, state } => {
                self.members.get_mut(&id).unwrap().snapshot = Some((meta, state));
            }
            Effect::Publish(view) => self.checks.published(id, view, &self.members),
            Effect::VolumeOrders { session, orders } => {
                let to = self.agents.values_mut().find(|agent| agent.session == Some((id, session)));
                to.into_iter().for_each(|agent| agent.volumes.hear(orders.clone()));
            }
            Effect::Directory { session, update } => {
                let answers = |agent: &Agent| agent.session == Some((id, session)) && !agent.hangs;
                if self.agents.values().any(answers) && !self.confirmed_by_script.contains(&session) {
                    let (DirectoryUpdate::Full { version, .. } | DirectoryUpdate::Change { version, .. }) =
                        *update;
                    self.confirmations.push_back((id, session, version));
                }
            }
            Effect::MembersReply { .. } | Effect::HeartbeatReply { .. } | Effect::Trial { .. } => {}
            Effect::Removed { .. } => self.members.get_mut(&id).unwrap().manager = None,
            Effect::Fatal { reason } => {
                assert!(self.is_mixed, "server {id} gives up: {reason}");
                self.members.get_mut(&id).unwrap().manager = None;
            }
        }
    }

    /// Completes writes and delivers messages until nothing more happens. Slow disks do not write.
    pub(crate) fn settle(&mut self) {
        for _ in 0..ROUNDS {
            let (writes, snapshots) = (self.having(Member::writes_soon), self.having(Member::snapshots_soon));
            let is_delivered = self.wire.is_empty() && self.confirmations.is_empty();
            let is_quiet = writes.is_empty() && snapshots.is_empty() && is_delivered;
            while let Some((at, session, version)) = self.confirmations.pop_front() {
                self.deliver(at, vec![Event::SessionDirectoryApplied { session, version }]);
            }
            writes.into_iter().for_each(|id| self.sync(id));
            snapshots.into_iter().for_each(|id| self.save_snapshot(id));
            while let Some(message) = self.wire.pop_front() {
                if !self.cut.contains(&message.from) && !self.cut.contains(&message.to) {
                    let to = message.to;
                    let level = Some(self.members[&message.from].level);
                    self.deliver(to, vec![Event::Peer { message, level }]);
                } else {
                    self.dropped.push(message);
                }
            }
            if is_quiet {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    fn having(&self, is: impl Fn(&Member) -> bool) -> Vec<u64> {
        self.members.values().filter(|member| is(member)).map(|member| member.id).collect()
    }

    pub(crate) fn sync(&mut self, id: u64) {
        let written = self.members.get_mut(&id).unwrap().sync();
        self.deliver(id, written.into_iter().collect());
    }

    pub(crate) fn save_snapshot(&mut self, id: u64) {
        let written = self.members.get_mut(&id).unwrap().save_snapshot(&self.table);
        self.deliver(id, written.into_iter().collect());
    }

    pub(crate) fn tick(&mut self) {
        self.advance(Millis(100));
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            let wall = shows(self.walls.get(&id).or(self.clocks.get(&id)), self.now);
            if let Some(manager) = self.members.get_mut(&id).and_then(|member| member.manager.as_mut()) {
                manager.set_wall_clock(wall);
            }
            self.deliver(id, vec![Event::Tick]);
        }
        self.settle();
    }

    /// Lets time pass. Servers take a step at least every second, and whenever they asked to be woken.
    pub(crate) fn advance(&mut self, span: Millis) {
        let mut left = span;
        while left > Millis::ZERO {
            let step = left.min(Millis::from_secs(1));
            self.advance_at_once(step);
            self.send_heartbeats();
            for id in self.members.keys().copied().collect::<Vec<_>>() {
                self.deliver(id, Vec::new());
            }
            left = left - step;
        }
        self.settle();
    }

    fn send_heartbeats(&mut self) {
        let beats: Vec<(u64, SessionId)> =
            self.agents.values().filter(|agent| !agent.hangs).filter_map(|agent| agent.session).collect();
        for (at, session) in beats {
            self.deliver(at, vec![Event::SessionHeartbeat { session, number: 0, usage: None }]);
        }
    }

    /// Lets time pass without running any server, and then wakes those that asked for it.
    pub(crate) fn advance_at_once(&mut self, span: Millis) {
        self.now = self.now + span;
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            let now = shows(self.clocks.get(&id), self.now);
            let is_due = move |member: &Member| {
                let wake = member.manager.as_ref().and_then(|manager| manager.next_wake());
                wake.is_some_and(|at| at <= now)
            };
            if is_due(&self.members[&id]) {
                self.deliver(id, Vec::new());
                assert!(!is_due(&self.members[&id]), "server {id} asks to be woken again and again");
            }
        }
        self.settle();
    }

    pub(crate) fn request(&mut self, at: u64, id: RequestId, request: Request) -> Event {
        self.checks.asked(at, id, &request);
        Event::Request { id, request, requester: None }
    }

    pub(crate) fn read(&mut self, at: u64, id: ReadId) -> Event {
        self.checks.asked_to_read(at, id);
        Event::Read { id }
    }

    /// Opens a session of a node with a server. Its earlier session is not closed.
    pub(crate) fn open_session(&mut self, node: NodeId, at: u64) -> Event {
        self.last_session += 1;
        let session = SessionId(self.last_session);
        let agent = self.agents.entry(node).or_insert_with(|| Agent::new(node));
        agent.session = Some((at, session));
        self.printer.name_session(session, node);
        Event::SessionOpened { session, hello: agent.hello(self.now) }
    }

    pub(crate) fn introduce(&mut self, node: NodeId) -> Event {
        self.last_session += 1;
        let session = SessionId(self.last_session);
        self.printer.name_session(session, node);
        Event::SubnetRequested { session, info: self.agents[&node].info() }
    }

    /// Lets every agent carry out its assignments and report, until nothing more changes.
    pub(crate) fn obey(&mut self) {
        for _ in 0..ROUNDS {
            let mut is_quiet = true;
            for node in self.agents.keys().copied().collect::<Vec<_>>() {
                let agent = self.agents.get_mut(&node).unwrap();
                let sent_at = agent.clock(self.now);
                let observed = agent.obey(sent_at);
                let Some((at, session)) = agent.session else { continue };
                if let Some(report) = agent.volumes.obey() {
                    is_quiet = false;
                    self.deliver(at, vec![Event::SessionVolumes { session, report }]);
                    self.settle();
                }
                if observed.is_empty() {
                    continue;
                }
                is_quiet = false;
                let report =
                    manager::Report { observed, sent_at: Some(sent_at), ..manager::Report::default() };
                self.deliver(at, vec![Event::SessionReport { session, report }]);
                self.settle();
            }
            if is_quiet {
                return;
            }
        }
        panic!("agents have something to do again and again");
    }
}

//! A simulated host for the core: containers, sandboxes, load balancer, ledger, and actions that take time. Each change
//! checks the invariants.

mod attempts;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::Ipv4Addr,
    sync::Arc,
};

use agent_core::{
    Action, ActionError, Change, ContainerId, ContainerStatus, Core, Event, Inventory, Prepared, Published,
    Record, Started,
};
use model::{
    Assignment, AttemptRules, Backoff, Bytes, ContainerSpec, Desired, Dispatch, Exit, ExitCause, Health,
    ImageRef, Millis, Name, OnPartition, Phase, Port, Probe, ProbeAction, ReplicaId, ReplicaTemplate,
    Resources, RestartPolicy, RevisionNumber, ServiceKey, Settings, Slot, Timestamp, probe::ProbePort,
};

#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// Changes the desired state: 0 removes the replica, 1 prepares it, 2 and 3 run it, 4 stops it.
    Desire {
        replica: u8,
        desired: u8,
    },
    Dispatch,
    DispatchGap,
    /// Executes one of the waiting actions.
    Execute(u8),
    ExecuteBadly(u8),
    ContainerExits(u8),
    Pass(u16),
    Crash,
    /// The agent dies with its waiting actions, and before its last save.
    CrashBeforeSave,
    /// Extends the lease by this number of milliseconds.
    Lease(u16),
    /// All containers and sandboxes disappear.
    HostRestart,
    BeginBatch,
    EndBatch,
}

#[derive(Debug)]
pub(crate) struct World {
    core: Core,
    now: Timestamp,
    /// Keepers and later agents know the lease until the host restarts.
    leased_until: Timestamp,
    wanted: BTreeMap<ReplicaId, Assignment>,
    /// Ids are never reused.
    next_id: u64,
    names: [ReplicaId; 6],
    /// The templates of all replicas, including removed ones.
    templates: BTreeMap<ReplicaId, Arc<ReplicaTemplate>>,
    sequence: u64,
    ledger: BTreeMap<ReplicaId, Record>,
    /// Changes that no action waits for, and that are not durable yet.
    lazy: Vec<Change>,
    containers: BTreeMap<ContainerId, ContainerStatus>,
    sandboxes: BTreeSet<ReplicaId>,
    in_force: Vec<Published>,
    /// The waiting actions of each replica, in order. `None` is the queue of the load balancer.
    orders: BTreeMap<Option<ReplicaId>, VecDeque<Action>>,
    /// Whether init containers complete when they are started.
    init_containers_complete: bool,
    attempts: attempts::History,
}

impl World {
    pub(crate) fn new() -> World {
        let mut world = World {
            core: Core::new(),
            now: Timestamp(1_000_000),
            leased_until: Timestamp(0),
            wanted: BTreeMap::new(),
            next_id: 7,
            names: [1, 2, 3, 4, 5, 6].map(ReplicaId),
            templates: BTreeMap::new(),
            sequence: 1,
            ledger: BTreeMap::new(),
            lazy: vec![],
            containers: BTreeMap::new(),
            sandboxes: BTreeSet::new(),
            in_force: vec![],
            orders: BTreeMap::new(),
            init_containers_complete: false,
            attempts: attempts::History::default(),
        };
        world.start_agent();
        world
    }

    pub(crate) fn perform(&mut self, op: Op) {
        match op {
            Op::Desire { replica, desired } => self.desire(usize::from(replica), desired),
            Op::Dispatch => self.dispatch_full(),
            Op::DispatchGap => {
                let (follows, sequence) = (self.sequence + 5, self.sequence + 6);
                self.send(Event::Assigned(Dispatch::Increment {
                    follows,
                    sequence,
                    changed: vec![],
                    removed: vec![],
                }));
            }
            Op::Execute(which) => self.execute(usize::from(which), true),
            Op::ExecuteBadly(which) => self.execute(usize::from(which), false),
            Op::ContainerExits(which) => {
                let running = self.running();
                if !running.is_empty() {
                    let id = running[usize::from(which) % running.len()].clone();
                    self.exits(&id, ExitCause::Code(which % 3));
                }
            }
            Op::Pass(ms) => self.pass(Millis(u64::from(ms))),
            Op::Crash => {
                self.orders.clear();
                self.start_agent();
            }
            Op::CrashBeforeSave => {
                // All actions of this event are lost, including the save.
                self.core.handle(self.now, Event::Wake);
                let lost = self.full();
                self.core.handle(self.now, Event::Assigned(lost));
                self.orders.clear();
                self.start_agent();
            }
            Op::BeginBatch => self.core.begin_batch(),
            Op::EndBatch => {
                let actions = self.core.end_batch(self.now);
                self.queue(actions);
            }
            Op::Lease(ms) => self.lease(Millis(u64::from(ms))),
            Op::HostRestart => {
                self.leased_until = Timestamp(0);
                self.orders.clear();
                self.containers.clear();
                self.sandboxes.clear();
                self.in_force.clear();
                self.start_agent();
            }
        }
    }

    fn start_agent(&mut self) {
        self.core = Core::new();
        self.lazy.clear();
        self.send(Event::LeaseRenewed { until: self.leased_until });
        self.send(Event::LedgerRestored(self.ledger.values().cloned().collect()));
        let containers = self.containers.iter().map(|(id, state)| (id.clone(), state.clone())).collect();
        self.send(Event::HostInspected(Inventory {
            containers,
            sandboxes: self.sandboxes.clone(),
            ..Inventory::default()
        }));
    }

    fn lease(&mut self, span: Millis) {
        self.leased_until = self.leased_until.max(self.now + span);
        self.send(Event::LeaseRenewed { until: self.leased_until });
    }

    fn kills_at(&self) -> Timestamp {
        self.leased_until + Settings::LEASE_GRACE
    }

    fn needs_lease(&self, id: ReplicaId) -> bool {
        self.templates.get(&id).is_some_and(|template| template.on_partition == OnPartition::Stop)
    }

    /// Kills replicas whose lease has expired, like their keepers.
    fn run_keepers(&mut self) {
        if self.kills_at() <= self.now {
            let mut over = self.running();
            over.retain(|id| self.needs_lease(id.replica));
            over.iter().for_each(|id| self.exits(id, ExitCause::Signal(9)));
        }
    }

    fn desire(&mut self, index: usize, desired: u8) {
        let desired = match desired {
            0 => {
                // The next replica at this index gets a new id, as in the control plane.
                self.wanted.remove(&self.names[index]);
                self.names[index] = ReplicaId(self.next_id);
                self.next_id += 1;
                return;
            }
            1 => Desired::Prepared,
            2 | 3 => Desired::Running,
            _ => Desired::Stopped,
        };
        let id = self.names[index];
        let assignment = self.wanted.entry(id).or_insert_with(|| assignment(id, index, desired));
        self.templates.insert(id, Arc::clone(&assignment.template));
        self.attempts.assigned(assignment);
        if assignment.desired.may_become(desired) {
            assignment.desired = desired;
        }
        let changed = vec![assignment.clone()];
        let (follows, sequence) = (self.sequence, self.sequence + 1);
        self.sequence = sequence;
        self.send(Event::Assigned(Dispatch::Increment { follows, sequence, changed, removed: vec![] }));
    }

    fn full(&self) -> Dispatch {
        let assignments = self.wanted.values().cloned().collect();
        Dispatch::Full { sequence: self.sequence, assignments }
    }

    fn dispatch_full(&mut self) {
        let full = self.full();
        self.send(Event::Assigned(full));
    }

    fn send(&mut self, event: Event) {
        let is_dispatch = matches!(event, Event::Assigned(_));
        let actions = self.core.handle(self.now, event);
        self.queue(actions);
        // The agent acknowledges an accepted dispatch after a commit, and all later actions wait for that.
        if is_dispatch && self.core.sequence() == Some(self.sequence) {
            self.commit();
        }
    }

    fn queue(&mut self, actions: Vec<Action>) {
        let waited_for =
            actions.iter().any(|action| !matches!(action, Action::Save(_)) && action.waits_for_save());
        if waited_for {
            self.commit();
        }
        for action in actions {
            if let Action::StartContainer { id, .. } = &action {
                let is_leased = self.now < self.leased_until || !self.needs_lease(id.replica);
                assert!(is_leased, "{id} is started without a lease");
            }
            match &action {
                Action::Notify { .. } | Action::Freeze { .. } => {
                    unreachable!("this world gives no instructions")
                }
                Action::RunHooks { .. } => unreachable!("no replica of this world has hooks"),
                Action::Sample { .. }
                | Action::Measure { .. }
                | Action::ReportLoad(_)
                | Action::Gate { .. } => {
                    unreachable!("no replica of this world scales or sleeps")
                }
                Action::Await { .. } => unreachable!("no replica of this world listens"),
                Action::Save(changes) => {
                    self.lazy.extend(changes.iter().cloned());
                    if waited_for {
                        self.commit();
                    }
                }
                Action::Report(all) => all.iter().for_each(|observed| self.attempts.reported(observed)),
                Action::Exits(_) | Action::ConfirmDirectory { .. } | Action::ReopenSession => {}
                Action::Balance { .. } => self.orders.entry(None).or_default().push_back(action),
                Action::Prepare { assignment, .. } => self.order(assignment.replica, action),
                Action::StartContainer { id, .. }
                | Action::Signal { id, .. }
                | Action::Kill { id }
                | Action::Probe { id, .. }
                | Action::Discard { id, .. } => self.order(id.replica, action),
                Action::Clean { replica, .. } | Action::Restrict { replica, .. } => {
                    self.order(*replica, action)
                }
            }
        }
    }

    fn commit(&mut self) {
        for change in std::mem::take(&mut self.lazy) {
            match change {
                Change::Put(record) => self.ledger.insert(record.id(), *record),
                Change::Forget(id) => self.ledger.remove(&id),
            };
        }
    }

    fn order(&mut self, replica: ReplicaId, action: Action) {
        self.orders.entry(Some(replica)).or_default().push_back(action);
    }

    fn execute(&mut self, which: usize, well: bool) {
        self.orders.retain(|_, queue| !queue.is_empty());
        if self.orders.is_empty() {
            return;
        }
        let key = *self.orders.keys().nth(which % self.orders.len()).unwrap();
        let action = self.orders.get_mut(&key).and_then(VecDeque::pop_front).unwrap();
        match action {
            Action::Balance { serial, ports, .. } => {
                self.in_force = ports;
                self.send(Event::Balanced { serial });
            }
            Action::Prepare { assignment, address } => {
                let replica = assignment.replica;
                let result = if well {
                    self.sandboxes.insert(replica);
                    let address = address.unwrap_or(address_of(replica));
                    Ok(Prepared { address, image_probes: Vec::new(), stop_signal: 15 })
                } else {
                    Err(ActionError::of_node("no luck"))
                };
                self.send(Event::Prepared { replica, result });
            }
            Action::StartContainer { id, .. } => self.start(id, well),
            Action::Signal { id, .. } => {
                self.assert_out_of_balancer(&id);
                self.attempts.signalled(&id);
                if well {
                    let is_graceful = self.attempts.contains(id.replica);
                    self.exits(&id, if is_graceful { ExitCause::Code(0) } else { ExitCause::Signal(15) });
                }
            }
            Action::Kill { id } => {
                if well {
                    self.exits(&id, ExitCause::Signal(9));
                }
            }
            Action::Probe { id, kind, .. } => {
                // Alternates between failures of the container and of the node.
                let bad = if self.now.0.is_multiple_of(2) {
                    ActionError::of_replica("refused")
                } else {
                    ActionError::of_node("no descriptors")
                };
                let result = if well { Ok(()) } else { Err(bad.into()) };
                self.send(Event::Probed { id, kind, result });
            }
            Action::Discard { id, .. } => {
                assert!(
                    !matches!(self.containers.get(&id), Some(ContainerStatus::Running { .. })),
                    "{id} still runs"
                );
                self.containers.remove(&id);
            }
            Action::Clean { replica, .. } => self.clean(replica, well),
            Action::Restrict { .. }
            | Action::Notify { .. }
            | Action::Freeze { .. }
            | Action::Await { .. }
            | Action::Sample { .. }
            | Action::Measure { .. }
            | Action::ReportLoad(_)
            | Action::Gate { .. }
            | Action::RunHooks { .. }
            | Action::Save(_)
            | Action::Report(_)
            | Action::Exits(_)
            | Action::ConfirmDirectory { .. }
            | Action::ReopenSession => unreachable!(),
        }
    }

    fn start(&mut self, id: ContainerId, well: bool) {
        assert!(self.sandboxes.contains(&id.replica), "{id} starts without a sandbox");
        assert!(!self.containers.contains_key(&id), "{id} was there before");
        let twin =
            self.running().into_iter().find(|r| r.replica == id.replica && r.container == id.container);
        assert_eq!(twin, None, "{id} starts beside it");
        if well {
            self.attempts.started(&id);
            self.containers.insert(id.clone(), ContainerStatus::Running { pid: 1, since: self.now });
        }
        let outlives_lease = well && self.needs_lease(id.replica) && self.kills_at() <= self.now;
        let bad = if id.attempt.is_multiple_of(2) {
            ActionError::of_replica("no luck")
        } else {
            ActionError::of_node("no room")
        };
        let result = if well { Ok(Started { pid: 1, at: Some(self.now) }) } else { Err(bad) };
        self.send(Event::Started { id: id.clone(), result });
        if outlives_lease {
            self.run_keepers();
        } else if self.init_containers_complete && id.container.as_str() == "fetch" {
            self.exits(&id, ExitCause::Code(0));
        }
    }

    fn clean(&mut self, replica: ReplicaId, well: bool) {
        let left = self.running().into_iter().find(|id| id.replica == replica);
        assert_eq!(left, None, "cleaned while it runs");
        let result = if well {
            self.containers.retain(|id, _| id.replica != replica);
            self.sandboxes.remove(&replica);
            Ok(())
        } else {
            Err("busy".to_owned())
        };
        self.send(Event::Cleaned { replica, result });
    }

    /// Checks that the load balancer sends no connections to a container that is stopped with its replica.
    fn assert_out_of_balancer(&self, id: &ContainerId) {
        if self.needs_lease(id.replica) && self.kills_at() <= self.now {
            return; // The lease has expired, so the replica stops in any case.
        }
        // A replica that ended by itself has already lost its connections.
        let ended = |record: &Record| matches!(record.phase, Phase::Completed | Phase::Failed);
        let stops = !self.ledger.get(&id.replica).is_some_and(ended);
        let address = address_of(id.replica);
        let serves = self.in_force.iter().flat_map(|port| &port.backends).any(|b| *b.ip() == address);
        assert!(!(stops && serves), "{id} is told to end while the balancer sends it connections");
    }

    fn exits(&mut self, id: &ContainerId, cause: ExitCause) {
        if let Some(state @ ContainerStatus::Running { .. }) = self.containers.get_mut(id) {
            self.attempts.exited(id, &cause);
            let exit = Exit { cause, at: self.now, ran_for: Millis(1) };
            *state = ContainerStatus::Exited(exit.clone());
            self.send(Event::Exited { id: id.clone(), exit });
        }
    }

    fn running(&self) -> Vec<ContainerId> {
        let running =
            |(_, state): &(&ContainerId, &ContainerStatus)| matches!(state, ContainerStatus::Running { .. });
        self.containers.iter().filter(running).map(|(id, _)| id.clone()).collect()
    }

    /// Lets time pass. First applies all load balancer orders, so that no stop reaches the load balancer timeout.
    fn pass(&mut self, span: Millis) {
        while let Some(Action::Balance { serial, ports, .. }) =
            self.orders.entry(None).or_default().pop_front()
        {
            self.in_force = ports;
            self.send(Event::Balanced { serial });
        }
        // Lazy changes are saved as time passes.
        self.commit();
        let end = self.now + span;
        while let Some(at) = self.core.next_wake().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.run_keepers();
            self.send(Event::Wake);
            assert!(self.core.next_wake().is_none_or(|next| next > self.now), "woken for nothing");
        }
        self.now = end;
        self.run_keepers();
    }

    /// Executes all actions successfully, until nothing changes any more.
    pub(crate) fn settle(&mut self) {
        self.init_containers_complete = true;
        for id in self.running().into_iter().filter(|id| id.container.as_str() == "fetch") {
            self.exits(&id, ExitCause::Code(0));
        }
        self.dispatch_full();
        self.lease(Millis(60_000));
        for _ in 0..300 {
            self.execute_all();
            self.pass(Millis(100));
        }
        self.commit();
    }

    fn execute_all(&mut self) {
        while self.orders.values().any(|queue| !queue.is_empty()) {
            self.execute(0, true);
        }
    }

    /// Lets the lease expire, and checks that exactly the replicas that need it stop.
    pub(crate) fn assert_lease_ends(&mut self) {
        let others = |world: &World| {
            let running = world.running().into_iter();
            running.filter(|id| !world.needs_lease(id.replica)).collect::<Vec<_>>()
        };
        let before = others(self);
        while self.now < self.kills_at() {
            self.pass(Millis(100));
            self.execute_all();
        }
        assert_eq!(self.running(), before, "{:#?}", self.core);
        assert_eq!(others(self), before);
    }

    pub(crate) fn assert_converged(&self) {
        let mut expected = BTreeSet::new();
        let is_over = |a: &Assignment| self.attempts.has_result(a.replica);
        for assignment in self.wanted.values().filter(|a| a.desired == Desired::Running && !is_over(a)) {
            for spec in assignment.template.sidecars.iter().chain([&assignment.template.main]) {
                expected.insert((assignment.replica, spec.name.clone()));
            }
        }
        let running: Vec<_> = self.running().into_iter().map(|id| (id.replica, id.container)).collect();
        assert_eq!(running, expected.into_iter().collect::<Vec<_>>(), "{:#?}", self.core);
        // An attempt with a result does not get its sandbox back after a reboot.
        let needs_none = |a: &Assignment| is_over(a) && !self.sandboxes.contains(&a.replica);
        let with_sandbox = self.wanted.values().filter(|a| a.desired != Desired::Stopped && !needs_none(a));
        let with_sandbox: BTreeSet<ReplicaId> = with_sandbox.map(|a| a.replica).collect();
        assert_eq!(self.sandboxes, with_sandbox);
        assert_eq!(self.containers.len(), running.len(), "exits are discarded: {:?}", self.containers);
        let known: BTreeSet<ReplicaId> = self.ledger.keys().copied().collect();
        assert_eq!(known, self.wanted.keys().copied().collect(), "the ledger forgets what is gone");
        self.assert_balanced();
    }

    fn assert_balanced(&self) {
        let serving: BTreeSet<Ipv4Addr> =
            self.in_force.iter().flat_map(|port| &port.backends).map(|backend| *backend.ip()).collect();
        let publishing = |a: &&Assignment| {
            a.desired == Desired::Running && !a.template.ports.is_empty() && a.attempt.is_none()
        };
        let expected = self.wanted.values().filter(publishing).map(|a| address_of(a.replica)).collect();
        assert_eq!(serving, expected);
    }
}

fn address_of(replica: ReplicaId) -> Ipv4Addr {
    Ipv4Addr::from(0x0a00_0000 + replica.0 as u32)
}

/// Returns one of six kinds of replicas: published, with probes, with init container and sidecar, plain, and attempts
/// like the first and the third. The second and third need a lease.
fn assignment(replica: ReplicaId, kind: usize, desired: Desired) -> Assignment {
    if let Some((like, timeout)) =
        kind.checked_sub(4).map(|index| [(0, Some(Millis(5_000))), (2, None)][index])
    {
        let attempt = Some(AttemptRules { timeout, ..AttemptRules::default() });
        return Assignment { attempt, ..assignment(replica, like, desired) };
    }
    let mut main = container("main");
    let http = |failures| {
        let action = ProbeAction::Http { port: ProbePort::Number(80), path: "/".into() };
        Some(Probe { action, interval: Millis(500), timeout: Millis(100), successes: 1, failures })
    };
    if kind == 1 {
        main.health = Health { startup: http(3), readiness: http(1), liveness: http(2), ..Health::default() };
    }
    let publish = [Some(8080), Some(8081), None, None][kind];
    let port = |publish| Port { publish: Some(publish), ..Port::new(name("http"), 80) };
    let backoff = Backoff { base: Millis(100), max: Millis(1_000), reset_after: Millis(2_000) };
    let template = ReplicaTemplate {
        sidecars: if kind == 2 { vec![container("proxy")] } else { vec![] },
        init: if kind == 2 { vec![container("fetch")] } else { vec![] },
        ports: publish.map(port).into_iter().collect(),
        restart: RestartPolicy { backoff, ..RestartPolicy::default() },
        stop_grace: Millis(1_000),
        on_partition: if kind == 1 || kind == 2 { OnPartition::Stop } else { OnPartition::Continue },
        ..ReplicaTemplate::new(main)
    };
    Assignment {
        replica,
        service: ServiceKey { namespace: name("default"), name: name("web") },
        slot: Slot::new(kind as u32 + 1).unwrap(),
        revision: RevisionNumber(1),
        desired,
        template: Arc::new(template),
        volumes: Default::default(),
        is_stop_first: false,
        restriction: None,
        attempt: None,
        skips_scripts: false,
        is_finishing: false,
        keeps_files: false,
        guarded_volumes: Vec::new(),
        allows_socketcall: false,
        instruction: Default::default(),
        check_timing: Default::default(),
        initializes: false,
        initializes_until_listening: false,
    }
}

fn container(container_name: &str) -> ContainerSpec {
    ContainerSpec {
        resources: Resources { memory: Some(Bytes(64 << 20)), pids: Some(10), ..Resources::default() },
        ..ContainerSpec::new(name(container_name), ImageRef::named("x"))
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}
